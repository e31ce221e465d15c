//! The memory of the queues of all watch streams.
//!
//! Streams share encoded events, so their memory belongs to no single connection. It is charged
//! once, from the encoding until the last stream has sent them. Events can be evicted while they
//! are queued, and are then read from the history again. Queued and unsent events may each hold the
//! pool's margin even while memory is short, so that watches go on.

use crate::{
    error::ApiError,
    memory::{ConnectionMemory, MemoryPool, MemoryReservation, ResponseMemory, Use},
};
use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};
use sternpost_metrics::AdmissionEvent;

/// Responses up to this size are always sent. A stream is charged as much for its call.
const SMALL_RESPONSE_BYTES: usize = 4 << 10;
/// Likewise for a connection that has sent all earlier events.
const PROMPT_RESPONSE_BYTES: usize = 32 << 10;
/// While memory is short, the unsent events of a connection may hold one part in this many of the
/// free memory.
const FREE_PER_UNSENT: usize = 16;

/// The memory of the queues of all hubs. Clones share it.
#[derive(Clone)]
pub struct QueueMemory {
    pool: Arc<MemoryPool>,
    account: ConnectionMemory,
    queued: Arc<AtomicU64>,
}

impl QueueMemory {
    /// Starts without any charge.
    pub fn new(pool: &Arc<MemoryPool>) -> Self {
        Self {
            pool: pool.clone(),
            account: pool.account(),
            queued: Arc::default(),
        }
    }

    /// Reserves memory of the queues until the returned value is dropped.
    pub fn charge(&self, bytes: usize) -> QueueCharge {
        self.queued.fetch_add(bytes as u64, Relaxed);
        QueueCharge {
            queued: self.queued.clone(),
            bytes: bytes as u64,
            reservation: self.account.charge(Use::Unsent, bytes),
        }
    }

    /// Charges `encoded` to the pool until its last clone is dropped, and to the queues until the
    /// charge is dropped. The charge also covers `overhead` more bytes.
    pub fn charge_events(&self, encoded: Bytes, overhead: usize) -> (Bytes, QueueCharge) {
        let charge = self.charge_attached(encoded.len(), overhead);
        (self.account.attach(encoded), charge)
    }

    /// Like [`Self::charge_events`], for bytes that the pool counts already.
    pub fn charge_attached(&self, bytes: usize, overhead: usize) -> QueueCharge {
        let mut charge = self.charge(overhead);
        charge.bytes += bytes as u64;
        self.queued.fetch_add(bytes as u64, Relaxed);
        charge
    }

    /// The size of the largest response that the pool can hold.
    pub fn response_max(&self) -> usize {
        self.account.response_max()
    }

    /// Begins a reservation for a large response, which can grow without waiting.
    pub fn response(&self) -> ResponseMemory {
        self.account.response(0)
    }

    /// See [`ConnectionMemory::spare`].
    pub fn spare(&self, bytes: usize) -> Option<ResponseMemory> {
        self.account.spare(bytes)
    }

    /// Waits until the pool has room for a large response.
    pub async fn reserve(&self, bytes: usize) -> Result<ResponseMemory, ApiError> {
        let delay = AdmissionEvent::MemoryAwaited;
        self.account.reserve(bytes, delay).await
    }

    /// The bytes that the queues hold.
    pub fn bytes(&self) -> u64 {
        self.queued.load(Relaxed)
    }

    /// The largest response that may leave a queue for a connection, after which it can't be evicted.
    pub fn response_bytes_max(&self, connection: &ConnectionMemory) -> usize {
        let unsent = || {
            self.account
                .bytes(Use::Unsent)
                .saturating_sub(self.bytes() as usize)
        };
        if !self.pool.is_short() || unsent() < self.pool.margin() {
            return usize::MAX;
        }
        let allowance = self.pool.free() / FREE_PER_UNSENT;
        match connection.bytes(Use::Pinned) {
            0 => PROMPT_RESPONSE_BYTES.max(allowance),
            own => SMALL_RESPONSE_BYTES.max(allowance.saturating_sub(own)),
        }
    }

    /// Whether the queues may hold this many more bytes.
    pub fn fits(&self, bytes: u64) -> bool {
        self.bytes() + bytes < self.pool.margin() as u64 || self.pool.fits(bytes as usize)
    }
}

/// Memory of the queues, released when dropped.
pub struct QueueCharge {
    queued: Arc<AtomicU64>,
    bytes: u64,
    reservation: MemoryReservation,
}

impl QueueCharge {
    /// Changes the size of the charge.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes as u64);
        if before != self.bytes {
            self.queued
                .fetch_add(self.bytes.wrapping_sub(before), Relaxed);
            self.reservation.set(bytes);
        }
    }
}

impl Drop for QueueCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn events_that_have_left_the_queues_stay_in_the_pool_until_they_are_sent() {
        let memory = QueueMemory::new(&MemoryPool::new(100_000));
        let (encoded, charge) = memory.charge_events(vec![0; 150_000].into(), 10);
        assert!(memory.bytes() == 150_010 && !memory.fits(0));
        let prompt = ConnectionMemory::default();
        assert_eq!(memory.response_bytes_max(&prompt), usize::MAX);
        drop(charge);
        assert_eq!(memory.response_bytes_max(&prompt), PROMPT_RESPONSE_BYTES);
        assert!(memory.fits(0) && memory.pool.is_short());
        drop(encoded);
        assert!(!memory.pool.is_short());
    }

    #[test]
    fn a_connection_that_does_not_read_is_stopped_before_it_stops_others() {
        for (unsent, own, requests, expected) in [
            (96, 96, 0, usize::MAX),
            (7, 7, 128, usize::MAX),
            (112, 0, 0, MIB),
            (112, 1, 0, SMALL_RESPONSE_BYTES),
            (8, 0, 128, PROMPT_RESPONSE_BYTES),
        ] {
            let pool = MemoryPool::new(128 << 20);
            let (memory, connection) = (QueueMemory::new(&pool), pool.account());
            let _unsent = memory.account.charge(Use::Unsent, unsent * MIB);
            let _own = connection.charge(Use::Pinned, own * MIB);
            let _requests = pool.account().charge(Use::Request, requests * MIB);
            let found = memory.response_bytes_max(&connection);
            assert_eq!(found, expected, "{unsent}, {own}, {requests}");
        }
    }
}
