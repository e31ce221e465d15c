//! Each listener has an accept thread. It hands new connections to the RPC thread with the fewest
//! connections, and it enforces the file descriptor limits.

use super::{
    socket::Listener,
    worker::{Accepted, Worker},
};
use crate::listener_service::ListenerService;
use socket2::Socket;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use sternpost_process::descriptors::{self, ConnectionSlot, ConnectionSlots, ListenerClass};

/// The pause after a failed `accept` and between checks for a free descriptor. The thread also
/// pauses this long after closing a connection, because the socket takes a moment to be released.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How often an idle listener checks whether enough descriptors are left for opening files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two warnings about the descriptor limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

struct AcceptLoop {
    listener: Arc<Listener>,
    slots: ConnectionSlots,
    workers: Arc<[Worker]>,
    stopping: Arc<AtomicBool>,
    /// Time of the last warning about the descriptor limit.
    warned_at: Option<Instant>,
}

impl AcceptLoop {
    /// Accepts connections until `stopping` is set and the listener is closed.
    fn run(mut self, service: &ListenerService) {
        let mut first = 0;
        while !self.is_closed() {
            match self.listener.socket.accept() {
                Ok((socket, address)) => {
                    let Some((socket, slot)) = self.admit(socket) else {
                        continue;
                    };
                    first = (first + 1) % self.workers.len();
                    least_loaded(&self.workers, first).serve(Accepted {
                        socket,
                        remote: address.as_socket(),
                        protocols: self.listener.protocols.clone(),
                        service: service.clone(),
                        slot,
                    });
                }
                Err(error) => self.failed(&error),
            }
        }
    }

    fn is_closed(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    fn admit(&mut self, socket: Socket) -> Option<(Socket, ConnectionSlot)> {
        match self.slots.take(&socket) {
            Some(slot) => Some((socket, slot)),
            None => self.wait_for_slot(&socket),
        }
    }

    fn failed(&mut self, error: &io::Error) {
        let address = &self.listener.address;
        if self.is_closed() {
            tracing::debug!(%error, address, "listener closed");
            return;
        }
        match error.kind() {
            // The client closed the connection before it was accepted.
            io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted => {}
            io::ErrorKind::WouldBlock => self.close_newest_clients(),
            _ if descriptors::are_exhausted(error) => {
                let listener = self.listener.clone();
                self.wait_for_slot(&listener.socket);
            }
            _ => {
                tracing::warn!(%error, address, "accept failed");
                thread::sleep(RETRY_DELAY);
            }
        }
    }

    /// Waits for a free connection slot. New clients wait in the backlog meanwhile: as with etcd,
    /// they are connected but not served. Returns `None` if the listener is closed before a slot is
    /// free.
    ///
    /// The slot belongs to the returned duplicate of `socket`, which has taken the freed descriptor.
    /// The original's descriptor is part of a reserve.
    fn wait_for_slot(&mut self, socket: &Socket) -> Option<(Socket, ConnectionSlot)> {
        if self
            .warned_at
            .is_none_or(|warned_at| warned_at.elapsed() > WARNING_INTERVAL)
        {
            let address = &self.listener.address;
            tracing::warn!(
                address,
                "file descriptor limit reached; new connections wait until others close"
            );
            self.warned_at = Some(Instant::now());
        }
        while !self.is_closed() {
            if let Ok(duplicate) = socket.try_clone()
                && let Some(slot) = self.slots.take(&duplicate)
            {
                return Some((duplicate, slot));
            }
            self.close_newest_clients();
            thread::sleep(RETRY_DELAY);
        }
        None
    }

    /// Closes the newest client connections until the descriptors reserved for files are free.
    fn close_newest_clients(&self) {
        if self.slots.share() != ListenerClass::Clients {
            return;
        }
        let mut cut = 0;
        while !descriptors::has_reserve(&self.listener.socket) {
            let busiest = self
                .workers
                .iter()
                .max_by_key(|worker| worker.connections());
            if !busiest.is_some_and(Worker::close_newest) {
                break;
            }
            cut += 1;
            thread::sleep(RETRY_DELAY);
        }
        if cut > 0 {
            tracing::warn!(
                connections = cut,
                "file descriptor limit reached; closed the newest client connections"
            );
        }
    }
}

/// The RPC thread with the fewest connections. Ties are resolved in round-robin order.
fn least_loaded(workers: &[Worker], first: usize) -> &Worker {
    let turn = workers[first..].iter().chain(&workers[..first]);
    turn.min_by_key(|worker| worker.connections())
        .expect("there is a worker")
}

/// A running accept thread.
pub struct AcceptThread {
    listener: Arc<Listener>,
    stopping: Arc<AtomicBool>,
    thread: thread::JoinHandle<()>,
}

impl AcceptThread {
    /// Starts the thread.
    pub fn start(
        listener: Listener,
        service: ListenerService,
        workers: Arc<[Worker]>,
        share: ListenerClass,
    ) -> io::Result<Self> {
        listener.socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let listener = Arc::new(listener);
        let stopping = Arc::new(AtomicBool::new(false));
        let acceptor = AcceptLoop {
            listener: listener.clone(),
            slots: ConnectionSlots::of(share),
            workers,
            stopping: stopping.clone(),
            warned_at: None,
        };
        let thread = thread::Builder::new()
            .name("accept".to_owned())
            .spawn(move || acceptor.run(&service))?;
        Ok(Self {
            listener,
            stopping,
            thread,
        })
    }

    /// Closes the listener and waits for the thread to end.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Release);
        self.listener.close();
        let _ = self.thread.join();
    }
}
