//! Network layer of the server: listeners, RPC threads, and the path from a socket to the HTTP
//! library.
//!
//! Each listener has an accept thread, which hands every new connection to the RPC thread with the
//! fewest connections. There is one RPC thread per core, each with a single-threaded Tokio runtime,
//! so a request normally stays on one core. A connection and its streams share one task
//! (`connection`). hyper serves HTTP/1 (`http1`), and h2 serves HTTP/2 (`http2`).
//!
//! These layers sit between a socket and the HTTP library:
//!
//! - `handshakes`: the TLS handshake, if the listener uses TLS.
//! - `io`: collects written data and sends it once for each poll of the connection.
//! - `filter`: repairs `:authority` values that h2 rejects (`authority`), holds back the
//!   bandwidth probes of Go clients (`probe`), drops empty frames (`empty_data`), and stops reading
//!   from a client that doesn't read (`backpressure`).
//! - `linger`: discards data that a client still sends after the last response.
//!
//! `kept` counts the memory that the HTTP libraries retain, and `watchdog` takes memory back.
//!
//! This module doesn't depend on what is served: the listener service (`ListenerService`) handles
//! the requests.

mod accept;
mod authority;
mod backpressure;
mod connection;
mod empty_data;
mod filter;
mod frame;
#[cfg(test)]
pub mod fuzz;
mod handshakes;
mod hpack;
mod http1;
mod http2;
mod huffman;
mod io;
mod kept;
mod limits;
mod linger;
mod probe;
mod socket;
mod watchdog;
mod worker;

pub use limits::Limits;
pub use socket::{Listener, default_host};

use crate::{cluster::Callbacks, listener_service::ListenerService, memory::MemoryPool};
use accept::AcceptThread;
use socket::Protocols;
use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};
use sternpost_process::descriptors::{self, ConnectionSlots, ListenerClass};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use watchdog::MemoryWatchdog;
use worker::{Accepted, Worker};

/// Minimum number of RPC threads, even on one core: a slow connection must not block all others.
const WORKERS_MIN: usize = 2;
/// A small memory limit allows fewer RPC threads than there are cores, because the allocator keeps
/// about a megabyte for each of them.
const POOL_BYTES_PER_WORKER: usize = 16 << 20;

/// How often `drain` checks whether all connections are closed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Running listeners and RPC threads.
pub struct Transport {
    acceptors: Vec<AcceptThread>,
    workers: Arc<[Worker]>,
    threads: Vec<thread::JoinHandle<()>>,
    stopping: CancellationToken,
    killed: CancellationToken,
    _watchdog: MemoryWatchdog,
}

impl Transport {
    /// Starts the RPC threads. Listeners are added with `listen`.
    pub fn start(limits: Limits, pool: Arc<MemoryPool>) -> std::io::Result<Self> {
        let (stopping, killed) = (CancellationToken::new(), CancellationToken::new());
        let cores = thread::available_parallelism().map_or(WORKERS_MIN, usize::from);
        let count_max = descriptors::threads_max().min(pool.size() / POOL_BYTES_PER_WORKER);
        let count = cores.min(count_max).max(WORKERS_MIN);
        let (mut workers, mut threads) = (Vec::new(), Vec::new());
        for number in 0..count {
            let ends = (stopping.clone(), killed.clone());
            let (worker, thread) = Worker::start(number, limits, &pool, ends)?;
            workers.push(worker);
            threads.push(thread);
        }
        let workers: Arc<[Worker]> = workers.into();
        Ok(Self {
            acceptors: Vec::new(),
            _watchdog: MemoryWatchdog::start(pool, workers.clone())?,
            workers,
            threads,
            stopping,
            killed,
        })
    }

    /// Starts to accept connections. `share` is the class of the listener, which determines how
    /// many file descriptors its connections may use.
    pub fn listen(
        &mut self,
        listener: Listener,
        service: ListenerService,
        share: ListenerClass,
    ) -> std::io::Result<()> {
        let workers = self.workers.clone();
        self.acceptors
            .push(AcceptThread::start(listener, service, workers, share)?);
        Ok(())
    }

    /// Cancelled when the transport stops accepting requests.
    pub fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// Closes the listeners and tells all clients to send no more requests (HTTP/2 `GOAWAY`).
    pub fn stop(&mut self) {
        for acceptor in self.acceptors.drain(..) {
            acceptor.stop();
        }
        self.stopping.cancel();
    }

    /// Calls `stop`, waits at most `grace` for running requests, then closes the remaining
    /// connections. Returns the number of connections that it had to close.
    pub fn drain(mut self, grace: Duration) -> usize {
        self.stop();
        let deadline = Instant::now() + grace;
        while Instant::now() < deadline && !self.threads.iter().all(thread::JoinHandle::is_finished)
        {
            thread::park_timeout(POLL_INTERVAL);
        }
        let cut = self.workers.iter().map(Worker::connections).sum();
        self.killed.cancel();
        for thread in self.threads {
            let _ = thread.join();
        }
        cut
    }
}

/// A member writes each frame with one system call. With its head, such a frame fills four TLS records,
/// which is all that rustls takes at once.
const PEER_FRAME_BYTES_MAX: u32 = (64 << 10) - 256;

/// Listeners that are served on an existing runtime instead of the RPC threads.
pub struct PeerListeners {
    acceptors: Vec<AcceptThread>,
    workers: Arc<[Worker]>,
    stopping: CancellationToken,
}

impl PeerListeners {
    /// Prepares to serve connections on `runtime`. Listeners are added with `listen`.
    pub fn on(runtime: &Handle, mut limits: Limits) -> Self {
        // As in etcd, `--max-concurrent-streams` and `--grpc-keepalive-*` apply only to clients.
        (limits.streams_max, limits.keepalive_interval) = (u32::MAX, None);
        limits.frame_bytes_max = PEER_FRAME_BYTES_MAX;
        let stopping = CancellationToken::new();
        Self {
            acceptors: Vec::new(),
            workers: [Worker::on(runtime, limits, stopping.clone())].into(),
            stopping,
        }
    }

    /// Starts to accept connections.
    pub fn listen(&mut self, listener: Listener, service: ListenerService) -> std::io::Result<()> {
        let workers = self.workers.clone();
        self.acceptors.push(AcceptThread::start(
            listener,
            service,
            workers,
            ListenerClass::Peers,
        )?);
        Ok(())
    }

    /// Like [`Self::listen`] for each of a member's listeners. Also serves the callbacks that this
    /// member makes, and receives those of the others.
    pub fn listen_with_callbacks(
        &mut self,
        listeners: Vec<Listener>,
        service: ListenerService,
        callbacks: &Arc<Callbacks>,
    ) -> std::io::Result<()> {
        let mut protocols = Protocols::default();
        for mut listener in listeners {
            let own = listener.protocols.clone();
            protocols.plain |= own.plain;
            protocols.rollout = own.rollout;
            protocols.tls = protocols.tls.or(own.tls);
            listener.protocols.callbacks = Some(callbacks.clone());
            self.listen(listener, service.clone())?;
        }
        let (workers, slots) = (
            self.workers.clone(),
            ConnectionSlots::of(ListenerClass::Peers),
        );
        callbacks.serve_with(move |socket| {
            let remote = socket.peer_addr().ok().and_then(|it| it.as_socket());
            if let Some(slot) = slots.take(&socket) {
                workers[0].serve(Accepted {
                    socket,
                    remote,
                    protocols: protocols.clone(),
                    service: service.clone(),
                    slot,
                });
            }
        });
        Ok(())
    }

    /// Closes the listeners. Open connections may stay open until the runtime shuts down.
    pub fn stop(self) {
        for acceptor in self.acceptors {
            acceptor.stop();
        }
        self.stopping.cancel();
    }
}

#[cfg(test)]
mod tests;
