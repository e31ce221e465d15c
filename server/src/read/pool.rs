//! The thread pool for long reads.

use crate::error::ApiError;
use std::{sync::Arc, thread::available_parallelism};
use sternpost_telemetry::traces;
use tokio::{
    sync::{Semaphore, oneshot},
    task::spawn_blocking,
};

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
    classes: [Arc<Semaphore>; 6],
}

impl ReadPool {
    /// A pool with one thread per core for each class of reads.
    pub fn new() -> Self {
        let threads = available_parallelism().map_or(1, usize::from);
        Self {
            threads,
            classes: [(); 6].map(|()| Arc::new(Semaphore::new(threads))),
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

    /// Runs a read. The caller accounts for the memory of the result.
    pub async fn run<T: Send + 'static>(
        &self,
        class: ReadClass,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let thread = self.classes[class as usize].clone().acquire_owned();
        let queued = traces::enter("queue");
        let thread = thread.await.expect("the semaphore is never closed");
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
