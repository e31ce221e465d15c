//! Runs a read within the limits of its thread, and within the memory pool.

use super::{ReadClass, Reader, Weight, response_too_large, throttle::Throttle};
use crate::{
    actor::Actor,
    admission::Flow,
    error::ApiError,
    memory::{ConnectionMemory, ResponseMemory, SHORT_RESPONSE_BYTES},
};
use bytes::Bytes;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_metrics::{AdmissionEvent, Metrics};
use sternpost_storage::{Grow, Growth, ReadBudget, ReadView};
use sternpost_telemetry::traces;

/// Limit for a short read on the pool. A read that exceeds it is repeated as a long one.
const SHORT_READ: ReadBudget = ReadBudget {
    rows: 16 << 10,
    bytes: SHORT_RESPONSE_BYTES as u64,
};
/// A read is throttled only once its response is larger than this.
const UNTHROTTLED_BYTES: usize = 1 << 20;

/// The result of a read, and its size in bytes.
pub type Read<T> = Result<(T, usize), ApiError>;
/// The result of a read. Unless it is small, it comes with its memory.
pub type Reserved<T> = Result<(T, Option<ResponseMemory>), ApiError>;
/// Records the duration of a read, and whether it succeeded.
pub type Observe = fn(&Metrics, bool, Duration);

/// A read that can be repeated after it has exceeded a limit.
pub struct Task<F> {
    pub(super) reader: Arc<Reader>,
    pub(super) read: F,
    pub(super) observe: Observe,
}

/// The result of one attempt to read.
enum Attempt<T> {
    Done(Reserved<T>),
    /// The read is too long for this thread.
    TooLong,
    /// The response needs at least this much memory, which is not free.
    Needs(usize),
}

impl<T, F> Task<F>
where
    T: Send + 'static,
    F: Fn(&ReadView, &mut Grow<'_>) -> Read<T> + Send + 'static,
{
    /// Runs the read on this thread if it is short, otherwise on the pool.
    pub(super) async fn run(
        self,
        (actor, key): (&Actor, Bytes),
        view: Arc<ReadView>,
        weight: Weight,
    ) -> Reserved<T> {
        let _span = traces::enter("read");
        let account = actor.account();
        let (keys, attempt) = match weight {
            Weight::Point => (1, self.point(&view, &account)),
            Weight::TryInline(keys, budget) => (keys, self.bounded(&view, budget, &account)),
            Weight::Long(keys) => (keys, Attempt::TooLong),
        };
        if let Attempt::Done(result) = attempt {
            return result;
        }
        // A read on the pool takes a new view when it starts, so don't pin this view while waiting.
        drop(view);
        let flow = Flow::of(&self.reader.member, actor, &key);
        Box::pin(self.on_pool(account, (flow, keys), attempt)).await
    }

    async fn on_pool(
        mut self,
        account: ConnectionMemory,
        (flow, keys): (Flow, u64),
        mut attempt: Attempt<T>,
    ) -> Reserved<T> {
        let reader = self.reader.clone();
        if matches!(attempt, Attempt::TooLong) && keys <= SHORT_READ.rows {
            let account = account.clone();
            let short = move || (self.bounded(&self.view(), SHORT_READ, &account), self);
            (attempt, self) = reader
                .pool
                .run_for((flow, keys), ReadClass::Short, short)
                .await?;
        }
        let class = match attempt {
            Attempt::TooLong => ReadClass::Long,
            _ => ReadClass::Short,
        };
        let (mut reserved, bytes_max) = (0, account.response_max());
        loop {
            let reservation = match attempt {
                Attempt::Done(result) => {
                    if let Ok((_, Some(memory))) = &result {
                        reader.pool.charge(flow, class, memory.bytes());
                    }
                    return result;
                }
                Attempt::TooLong => account.response(0),
                Attempt::Needs(bytes) if bytes > bytes_max => {
                    return Err(response_too_large());
                }
                Attempt::Needs(bytes) => {
                    // The range may grow meanwhile. Doubling bounds the number of attempts.
                    reserved = (bytes + bytes / 16).max(2 * reserved).min(bytes_max);
                    account
                        .reserve(reserved, AdmissionEvent::MemoryAwaited)
                        .await?
                }
            };
            let read = move || (self.growing(reservation, bytes_max), self);
            (attempt, self) = reader.pool.run_for((flow, keys), class, read).await?;
        }
    }

    fn view(&self) -> Arc<ReadView> {
        self.reader.member.node.reads().view()
    }

    fn point(&self, view: &ReadView, account: &ConnectionMemory) -> Attempt<T> {
        let started = Instant::now();
        let read = (self.read)(view, &mut |_| Growth::Keep);
        self.finish(read, started, account.response(0))
    }

    /// Reads within `budget`, which also bounds the memory until it is reserved at the end.
    fn bounded(
        &self,
        view: &ReadView,
        budget: ReadBudget,
        account: &ConnectionMemory,
    ) -> Attempt<T> {
        let started = Instant::now();
        let bounded = view.with_budget(budget);
        let read = (self.read)(&bounded, &mut |_| Growth::Keep);
        if bounded.budget_exceeded() {
            return Attempt::TooLong;
        }
        self.finish(read, started, account.response(0))
    }

    /// Reserves memory while the response grows. If there is no more, the rest is only measured.
    fn growing(&self, mut reservation: ResponseMemory, bytes_max: usize) -> Attempt<T> {
        let (started, mut throttle) = (Instant::now(), Throttle::new(&self.reader));
        let mut needed = None;
        let read = (self.read)(&self.view(), &mut |bytes| {
            if bytes > UNTHROTTLED_BYTES {
                throttle.pause_if_saturated();
            }
            if needed.is_none() && reservation.try_grow(bytes) {
                return Growth::Keep;
            }
            needed = needed.max(Some(bytes));
            Growth::measure_up_to(bytes_max, bytes)
        });
        match (needed, read) {
            (Some(needed), Ok((_incomplete, bytes))) => Attempt::Needs(needed.max(bytes)),
            (_, read) => self.finish(read, started, reservation),
        }
    }

    fn finish(&self, read: Read<T>, started: Instant, reservation: ResponseMemory) -> Attempt<T> {
        let mut reserved = None;
        if let Ok((_, bytes)) = read
            && reservation.account().needs_reservation(bytes)
            && !reserved.insert(reservation).try_grow(bytes)
        {
            return Attempt::Needs(bytes);
        }
        (self.observe)(&self.reader.member.metrics, read.is_ok(), started.elapsed());
        Attempt::Done(read.map(|(result, _)| (result, reserved)))
    }
}
