//! Dedicated threads for TLS handshakes. Computing a handshake's signature takes up to a
//! millisecond. On a shared thread, that would delay replication and the requests of other
//! connections.

use super::settings::Side;
use std::{
    future::Future,
    io,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};
use sternpost_process::batching;
use tokio::runtime::Handle;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

/// A pool of handshake threads. They start with the first handshake and end when the pool is
/// dropped.
pub struct HandshakeThreads {
    side: Side,
    running: OnceLock<Vec<Worker>>,
    next: AtomicUsize,
}

struct Worker {
    runtime: Handle,
    _end: DropGuard,
}

impl HandshakeThreads {
    /// Connections from members get one thread, because their handshakes are few and urgent.
    /// Connections from clients get half as many threads as there are cores, which leaves CPU time
    /// for established connections.
    pub fn of(side: Side) -> Self {
        Self {
            side,
            running: OnceLock::new(),
            next: AtomicUsize::new(0),
        }
    }

    /// Runs `work` on one of the threads, or on the current one if no thread could be started.
    /// Dropping the future cancels the work.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let running = self.running.get_or_init(|| start(self.side));
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        match running.get(turn % running.len().max(1)) {
            Some(running) => {
                let work = AbortOnDropHandle::new(running.runtime.spawn(work));
                work.await.map_err(io::Error::other)?
            }
            None => work.await,
        }
    }
}

/// Starts the threads. The result is empty if the system can't create them.
fn start(side: Side) -> Vec<Worker> {
    let count = match side {
        Side::Members => 1,
        Side::Clients => thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2)),
    };
    let started: io::Result<Vec<_>> = (0..count).map(|_| Worker::start()).collect();
    started.unwrap_or_else(|error| {
        tracing::warn!(%error, "can't start threads for TLS handshakes; handshakes may delay other requests");
        Vec::new()
    })
}

impl Worker {
    fn start() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let end = CancellationToken::new();
        let ended = end.clone();
        thread::Builder::new()
            .name("handshakes".to_owned())
            .spawn(move || {
                batching::reset_this_thread();
                runtime.block_on(ended.cancelled());
            })?;
        Ok(Self {
            runtime: handle,
            _end: end.drop_guard(),
        })
    }
}
