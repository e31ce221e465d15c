//! The memory for responses to reads.
//!
//! A read reserves memory while its response grows, without waiting. If there is none, it only
//! measures the response, gives back what it has, waits in a queue for the whole amount, and starts
//! again. So no read waits while it holds memory, and reads can't deadlock. Each buffer of the
//! finished response releases its part of the reservation once it is sent.

use super::{ConnectionMemory, UnsentKind, holding};
use crate::error::ApiError;
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use sternpost_config::MemoryShares;
use sternpost_metrics::AdmissionEvent;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// A response of at most this size is short, and may use the share for short reads.
pub const SHORT_RESPONSE_BYTES: usize = 4 << 20;
/// How long a read waits for memory before it fails. The time is long, because if many clients list
/// everything at once, the last one has to wait for all others.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Reads that wait in separate queues.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadKind {
    Short,
    Long,
    Chunk,
}

/// The free memory for reads, with a permit for each byte.
pub(super) struct ReadMemory {
    any: Arc<Semaphore>,
    any_bytes: usize,
    short: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    response_max: usize,
}

impl ReadMemory {
    pub(super) fn new(shares: MemoryShares) -> Self {
        Self {
            any: Arc::new(Semaphore::new(shares.reads as usize)),
            any_bytes: shares.reads as usize,
            short: Arc::new(Semaphore::new(shares.short_reads as usize)),
            streams: Arc::new(Semaphore::new(shares.streams as usize)),
            response_max: shares.response_max as usize,
        }
    }

    /// Whether reads have to wait. A semaphore hands all its permits to the first waiter.
    pub(super) fn is_used_up(&self) -> bool {
        self.any.available_permits() == 0 || self.streams.available_permits() == 0
    }

    /// A response that is larger than the share needs all permits.
    fn permits(&self, bytes: usize) -> u32 {
        bytes.min(self.any_bytes) as u32
    }

    fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let take = |free: &Arc<Semaphore>| {
            free.clone()
                .try_acquire_many_owned(self.permits(bytes))
                .ok()
        };
        take(&self.any).or_else(|| (bytes <= SHORT_RESPONSE_BYTES).then(|| take(&self.short))?)
    }

    async fn take(&self, kind: ReadKind, bytes: usize) -> OwnedSemaphorePermit {
        let take = |free: &Arc<Semaphore>| free.clone().acquire_many_owned(self.permits(bytes));
        let taken = tokio::select! {
            biased;
            taken = take(&self.streams), if kind == ReadKind::Chunk => taken,
            taken = take(&self.any), if kind != ReadKind::Chunk => taken,
            taken = take(&self.short), if kind == ReadKind::Short => taken,
        };
        taken.expect("the semaphores are never closed")
    }
}

impl ConnectionMemory {
    /// The size of the largest response that can ever get its memory.
    pub fn response_max(&self) -> usize {
        let entry = self.0.as_ref();
        entry.map_or(u32::MAX as usize, |entry| entry.budget.reads.response_max)
    }

    /// A reservation of no bytes, which can grow.
    pub fn begin_read(&self) -> ReadReservation {
        ReadReservation {
            account: self.clone(),
            permit: None,
        }
    }

    /// Waits for the memory of a response. Connections take turns, so one with many reads doesn't
    /// delay the others.
    pub async fn reserve_read(&self, bytes: usize) -> Result<ReadReservation, ApiError> {
        match bytes {
            ..=SHORT_RESPONSE_BYTES => self.reserve(ReadKind::Short, bytes).await,
            _ => self.reserve(ReadKind::Long, bytes).await,
        }
    }

    /// Like [`Self::reserve_read`], for the next chunk of a range stream. A chunk must be short.
    pub async fn reserve_chunk(&self, bytes: usize) -> Result<ReadReservation, ApiError> {
        self.reserve(ReadKind::Chunk, bytes).await
    }

    async fn reserve(&self, kind: ReadKind, bytes: usize) -> Result<ReadReservation, ApiError> {
        let mut reservation = self.begin_read();
        if let Some(entry) = &self.0 {
            let waiting = async {
                let _turn = entry.read_turns[kind as usize].lock().await;
                let mut take = std::pin::pin!(entry.budget.reads.take(kind, bytes));
                // The watchdog is woken after the poll, so that it sees this waiter.
                std::future::poll_fn(|cx| {
                    let taken = take.as_mut().poll(cx);
                    if taken.is_pending() {
                        entry.budget.pressure.notify_one();
                    }
                    taken
                })
                .await
            };
            let mut waiting = std::pin::pin!(waiting);
            let taken = match futures_util::poll!(&mut waiting) {
                std::task::Poll::Ready(taken) => Ok(taken),
                std::task::Poll::Pending => {
                    AdmissionEvent::MemoryAwaited.count();
                    timeout(WAIT_MAX, waiting).await
                }
            };
            reservation.permit = Some(taken.map_err(|_elapsed| ApiError::RequestTooManyRequests)?);
        }
        Ok(reservation)
    }
}

/// The memory of a response that is being built, released when dropped.
pub struct ReadReservation {
    account: ConnectionMemory,
    permit: Option<OwnedSemaphorePermit>,
}

impl ReadReservation {
    /// Makes the reservation cover a response of `bytes` bytes. Returns false if the memory isn't
    /// free now.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        if bytes > self.account.response_max() {
            return false;
        }
        let Some(entry) = &self.account.0 else {
            return true;
        };
        let reads = &entry.budget.reads;
        let Some(held) = &mut self.permit else {
            self.permit = reads.try_take(bytes);
            return self.permit.is_some();
        };
        if bytes > SHORT_RESPONSE_BYTES && Arc::ptr_eq(held.semaphore(), &reads.short) {
            return false;
        }
        let missing = reads
            .permits(bytes)
            .saturating_sub(held.num_permits() as u32);
        let more = held.semaphore().clone().try_acquire_many_owned(missing);
        more.map(|more| held.merge(more)).is_ok()
    }

    /// The size of the reservation.
    pub fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, |it| it.num_permits())
    }

    /// Divides the reservation among the buffers of the response, and releases the rest. If the
    /// response is larger than the share for reads, only its last buffers get a part.
    pub fn attach(self, buffers: &mut [Bytes]) {
        let Some(mut held) = self.permit else {
            return;
        };
        for buffer in buffers.iter_mut().rev() {
            let mark = self.account.mark_unsent(UnsentKind::Read, buffer.len());
            let permit = held.split(buffer.len().min(held.num_permits()));
            *buffer = holding(std::mem::take(buffer), (mark, permit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryBudget;
    use futures_util::{FutureExt as _, poll};
    use std::pin::pin;

    const MIB: usize = 1 << 20;

    /// Has 64 MiB for reads. A response may have 80 MiB.
    fn budget() -> Arc<MemoryBudget> {
        MemoryBudget::new(MemoryShares::of(256 << 20))
    }

    fn response(account: &ConnectionMemory, mib: usize) -> Vec<Bytes> {
        let mut reservation = account.begin_read();
        assert!((1..=mib).all(|size| reservation.try_grow(size * MIB)));
        let mut buffers = vec![Bytes::from(vec![0; MIB]); mib];
        reservation.attach(&mut buffers);
        buffers
    }

    #[tokio::test]
    async fn memory_is_released_as_the_buffers_are_sent() {
        let (budget, wanted) = (budget(), 10);
        let account = budget.account();
        for mib in [60, 80] {
            let mut buffers = response(&account, mib);
            let mut next = pin!(account.reserve_read(wanted * MIB));
            while buffers.len() + wanted > 64 {
                assert!(poll!(&mut next).is_pending() && budget.do_reads_wait());
                assert_eq!(account.load().reads as usize, buffers.len() * MIB);
                buffers.remove(0);
            }
            assert!(poll!(&mut next).is_ready());
        }
        assert_eq!(budget.reads.any.available_permits(), 64 * MIB);
        assert!(!account.begin_read().try_grow(80 * MIB + 1));
    }

    #[tokio::test]
    async fn short_reads_do_not_wait_for_long_ones() {
        let account = budget().account();
        let _unread = response(&account, 64);
        let mut long = pin!(account.reserve_read(10 * MIB));
        assert!(poll!(&mut long).is_pending());
        let mut short = account.reserve_read(MIB).now_or_never().unwrap().unwrap();
        assert!(short.try_grow(4 * MIB) && !short.try_grow(5 * MIB));
        assert!(!account.is_over_limit() && !account.is_budget_exceeded());
    }

    #[tokio::test]
    async fn connections_take_turns() {
        let budget = budget();
        let (busy, other) = (budget.account(), budget.account());
        let unread = response(&busy, 64);
        let mut reads = [&busy, &busy, &other].map(|it| Box::pin(it.reserve_read(64 * MIB)));
        for read in &mut reads {
            assert!(poll!(read).is_pending());
        }
        drop(unread);
        assert!(poll!(&mut reads[0]).is_ready());
        assert!(poll!(&mut reads[1]).is_pending());
        assert!(poll!(&mut reads[2]).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_does_not_wait_forever() {
        let account = budget().account();
        let _unread = response(&account, 64);
        let refusal = account.reserve_read(10 * MIB).await.err();
        assert_eq!(refusal, Some(ApiError::RequestTooManyRequests));
    }
}
