//! The thread pool for long reads.

use crate::{
    admission::{CALL_COST, FairQueue, Flow, ROW_COST, Window},
    error::ApiError,
};
use std::{sync::Arc, thread::available_parallelism};
use sternpost_metrics::AdmissionEvent;
use sternpost_telemetry::traces;
use tokio::{sync::oneshot, task::spawn_blocking};

/// A running read takes several MiB outside of the memory pool, for RocksDB's buffers and its thread.
/// Each class may run one read for each of these bytes of the memory limit.
const LIMIT_BYTES_PER_READ: u64 = 64 << 20;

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
    /// Measurements of the responses to writes.
    Writes,
}

/// Limits the number of concurrent reads outside of the RPC threads.
pub struct ReadPool {
    threads: usize,
    classes: [Arc<FairQueue>; 6],
}

impl ReadPool {
    /// A pool with one thread per core for each class of reads.
    pub fn new() -> Self {
        let threads = available_parallelism().map_or(1, usize::from);
        Self {
            threads,
            classes: [(); 6].map(|()| FairQueue::new(Window::fixed(threads as u64))),
        }
    }

    /// Runs fewer reads than there are cores, if the memory limit requires that.
    pub fn fit_into(&self, limit_bytes: u64) {
        let reads = (self.threads as u64).min(limit_bytes / LIMIT_BYTES_PER_READ);
        self.classes.iter().for_each(|class| class.resize(reads));
    }

    /// Whether reads use at least as many threads as there are cores.
    pub fn is_saturated(&self) -> bool {
        self.classes.iter().map(|class| class.used()).sum::<u64>() >= self.threads as u64
    }

    /// Charges the bytes that a read has returned to its flow.
    pub fn charge(&self, flow: Flow, class: ReadClass, bytes: usize) {
        self.classes[class as usize].charge(flow, bytes as u64);
    }

    /// Runs a read. The caller accounts for the memory of the result.
    pub async fn run<T: Send + 'static>(
        &self,
        class: ReadClass,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.run_for((Flow::default(), 0), class, read).await
    }

    /// Like [`Self::run`], for a client's flow and at most this many keys.
    pub async fn run_for<T: Send + 'static>(
        &self,
        (flow, keys): (Flow, u64),
        class: ReadClass,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (threads, queued) = (&self.classes[class as usize], traces::enter("queue"));
        let thread = match threads.try_enter(1) {
            Some(thread) => thread,
            None => {
                AdmissionEvent::ReadQueued.count();
                let cost = CALL_COST + keys.min(u32::MAX.into()) * ROW_COST;
                threads.enter(flow, 1, cost).await
            }
        };
        drop(queued);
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
}

#[cfg(test)]
mod tests;
