//! The thread pool for long reads, and the memory budget for their responses.
//!
//! Before a read starts, it reserves memory for its response. If the budget is used up, the read
//! waits, and fails after [`BUDGET_WAIT_MAX`]. Short and long reads have separate budgets. A single
//! response may be larger than the whole budget.
//!
//! The reservation lasts until the client has received the response, but a slow client must not
//! block other reads. So the reservation is released after [`SLOW_CLIENT_AFTER`]. From then on,
//! only the shared connection budget (`memory.rs`) limits the responses of slow clients. While the
//! connection budget is exceeded, reservations aren't released early, and further reads wait.
//!
//! The connection budget can't replace this pool's budgets, because it only counts responses that
//! are already built. At that point, the server can only reject calls and close connections. The
//! pool instead makes reads wait before they allocate. So even if many clients list everything at
//! once, all of them are served.

use crate::{error::ApiError, memory::ConnectionMemory};
use parking_lot::Mutex;
use std::{
    sync::{Arc, Weak},
    thread::available_parallelism,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::spawn_blocking,
    time::{Instant, sleep},
};

/// The memory budget for responses of long reads.
const LONG_BYTES_MAX: u64 = 256 << 20;
/// The memory budget for responses of short reads.
const SHORT_BYTES_MAX: u64 = 64 << 20;
/// The granularity of the budgets.
const UNIT_BYTES: u64 = 4 << 10;
/// How long sending a response may take before the client counts as slow.
const SLOW_CLIENT_AFTER: Duration = Duration::from_secs(1);
/// How often a waiting read checks for slow clients whose reservations can be released.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a read waits for memory before it fails. The time is long, because if many clients list
/// everything at once, the last one has to wait for all others.
const BUDGET_WAIT_MAX: Duration = Duration::from_secs(300);

/// The class of a read. Each class has its own threads, so that the classes don't delay each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadClass {
    /// Client reads that take at most a few milliseconds.
    Short,
    /// All other client reads.
    Long,
    /// HashKV and scrubs, which read the whole store.
    Hashes,
    /// Reads of snapshot chunks.
    Snapshots,
    /// Reads of all leases. A new leader must load them before it can renew any lease.
    Leases,
}

/// Limits the number of concurrent reads outside of the RPC threads, and the memory of their
/// responses.
pub struct ReadPool {
    threads: usize,
    classes: [Arc<Semaphore>; 5],
    short: ResponseBudget,
    long: ResponseBudget,
}

/// A memory reservation for a response. It is released when this is dropped, or earlier for a slow
/// client.
pub struct ResponseReservation {
    _permit: Arc<Permit>,
}

/// The reserved memory; `None` once it is released.
type Permit = Mutex<Option<OwnedSemaphorePermit>>;

impl ReadPool {
    /// A pool with one thread per core for each class of reads.
    pub fn new() -> Self {
        let threads = available_parallelism().map_or(1, usize::from);
        Self {
            threads,
            classes: [(); 5].map(|()| Arc::new(Semaphore::new(threads))),
            short: ResponseBudget::new(SHORT_BYTES_MAX),
            long: ResponseBudget::new(LONG_BYTES_MAX),
        }
    }

    /// Whether reads use at least as many threads as there are cores.
    pub fn is_saturated(&self) -> bool {
        let free: usize = self
            .classes
            .iter()
            .map(|class| class.available_permits())
            .sum();
        self.classes.len() * self.threads - free >= self.threads
    }

    /// Runs a read with a small result.
    pub async fn run<T: Send + 'static>(
        &self,
        class: ReadClass,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let thread = self.classes[class as usize].clone().acquire_owned();
        let thread = thread.await.expect(NEVER_CLOSED);
        // If the caller is dropped, the read continues, and counts toward the limit on concurrent
        // reads until it ends.
        let (sender, done) = oneshot::channel();
        // Boxed, so that Tokio's task code isn't compiled once for each kind of read.
        let task: Box<dyn FnOnce() + Send> = Box::new(move || {
            let result = read();
            drop(thread);
            let _ = sender.send(result);
        });
        spawn_blocking(task);
        done.await.map_err(|_| {
            tracing::error!("read task panicked or was cancelled; the request fails");
            ApiError::Stopped
        })
    }

    /// Runs a read for the connection that `memory` tracks. `bytes` is the estimated size of the
    /// result. The read returns the actual size, and that much memory stays reserved until the
    /// returned reservation is dropped.
    pub async fn run_reserved<T: Send + 'static>(
        &self,
        memory: &ConnectionMemory,
        class: ReadClass,
        bytes: u64,
        read: impl FnOnce() -> (T, u64) + Send + 'static,
    ) -> Result<(T, ResponseReservation), ApiError> {
        // Reserve memory first, so that a waiting read doesn't occupy a thread.
        let charge = self.budget(class).charge(bytes, memory).await?;
        let (result, bytes) = self.run(class, read).await?;
        Ok((result, self.budget(class).sending(charge, bytes)))
    }

    /// Reserves memory for a response that already exists, or returns `None` if the budget is used
    /// up.
    pub fn try_reserve(&self, bytes: u64) -> Option<ResponseReservation> {
        let charge = self.short.free.clone();
        let charge = charge.try_acquire_many_owned(units(bytes, SHORT_BYTES_MAX));
        Some(self.short.sending(charge.ok()?, bytes))
    }

    fn budget(&self, class: ReadClass) -> &ResponseBudget {
        match class {
            ReadClass::Short => &self.short,
            ReadClass::Long | ReadClass::Hashes | ReadClass::Snapshots | ReadClass::Leases => {
                &self.long
            }
        }
    }
}

const NEVER_CLOSED: &str = "the pool's semaphores are never closed";

/// The memory budget for the responses of one class.
struct ResponseBudget {
    bytes_max: u64,
    free: Arc<Semaphore>,
    /// The reservations of the responses that are being sent, each with its start time.
    sending: Mutex<Vec<(Instant, Weak<Permit>)>>,
}

impl ResponseBudget {
    fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            free: Arc::new(Semaphore::new(units(bytes_max, u64::MAX) as usize)),
            sending: Mutex::default(),
        }
    }

    /// Reserves this many bytes, but at most the whole budget. Requests are served in order.
    async fn charge(
        &self,
        bytes: u64,
        memory: &ConnectionMemory,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let charge = self.free.clone();
        let mut charge = std::pin::pin!(charge.acquire_many_owned(units(bytes, self.bytes_max)));
        let deadline = Instant::now() + BUDGET_WAIT_MAX;
        loop {
            tokio::select! {
                biased;
                charged = &mut charge => return Ok(charged.expect(NEVER_CLOSED)),
                () = sleep(SLOW_POLL_INTERVAL) => {}
            }
            if !memory.is_budget_exceeded() {
                self.release_slow();
            }
            if deadline <= Instant::now() {
                return Err(ApiError::RequestTooManyRequests);
            }
        }
    }

    /// Adjusts a reservation to the actual size of the response. If the response is larger than
    /// estimated and the free budget doesn't cover the difference, only the available part is
    /// reserved.
    fn sending(&self, mut charge: OwnedSemaphorePermit, bytes: u64) -> ResponseReservation {
        let taken = units(bytes, self.bytes_max) as usize;
        match charge.num_permits().checked_sub(taken) {
            Some(less) => drop(charge.split(less)),
            None => {
                let more = (taken - charge.num_permits()).min(self.free.available_permits());
                let more = u32::try_from(more).unwrap_or(u32::MAX);
                if let Ok(more) = self.free.clone().try_acquire_many_owned(more) {
                    charge.merge(more);
                }
            }
        }
        let permit = Arc::new(Mutex::new(Some(charge)));
        let mut sending = self.sending.lock();
        sending.retain(|(_, sent)| sent.strong_count() > 0);
        sending.push((Instant::now(), Arc::downgrade(&permit)));
        ResponseReservation { _permit: permit }
    }

    /// Releases the reservations of slow clients.
    fn release_slow(&self) {
        self.sending.lock().retain(|(since, sent)| {
            let is_slow = since.elapsed() >= SLOW_CLIENT_AFTER;
            if is_slow && let Some(permit) = sent.upgrade() {
                permit.lock().take();
            }
            !is_slow
        });
    }
}

/// Caps `bytes` at `bytes_max` and converts the result to units of the budget.
fn units(bytes: u64, bytes_max: u64) -> u32 {
    let units = bytes.min(bytes_max).div_ceil(UNIT_BYTES);
    u32::try_from(units).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
