//! RPC threads: each runs a single-threaded Tokio runtime and serves its own connections.

use super::{
    connection::{StopTokens, serve},
    handshakes::TlsHandshakes,
    limits::Limits,
    socket::{Protocols, Stream},
};
use crate::{
    actor::Connection,
    cluster::Callbacks,
    listener_service::ListenerService,
    memory::{ConnectionMemory, CountedConnection, MemoryPool, MemoryReservation},
};
use parking_lot::Mutex;
use socket2::Socket;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};
use sternpost_process::batching::{self, WRITE_LOAD};
use sternpost_process::descriptors::ConnectionSlot;
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The period of the timer in `keep_short_timer_armed`. Most request timeouts are longer.
const TIMER_PERIOD: Duration = Duration::from_secs(1);
/// Number of task polls before the runtime checks its sockets again. The number is low, because
/// each poll may write twice `BUFFERED_MAX` bytes (see `io.rs`) of a long response. Meanwhile, a
/// short request on another socket waits to be read.
const EVENT_INTERVAL: u32 = 7;

/// An accepted socket with the service for its requests.
pub struct Accepted {
    pub(super) socket: Socket,
    /// Address of the client; `None` for a Unix socket.
    pub(super) remote: Option<SocketAddr>,
    pub(super) protocols: Protocols,
    pub(super) service: ListenerService,
    pub(super) slot: ConnectionSlot,
}

/// A handle for inspecting and closing an open connection.
pub struct OpenConnection {
    /// The memory that the server holds for the connection.
    pub account: ConnectionMemory,
    /// Closes the connection.
    pub cut: CancellationToken,
    slot: ConnectionSlot,
}

/// The connections of an RPC thread.
struct Connections {
    /// The number of connections, including those that still wait in the thread's queue.
    count: AtomicUsize,
    /// Keyed by connection number, which is the order of arrival.
    open: Mutex<BTreeMap<u64, OpenConnection>>,
    pool: Arc<MemoryPool>,
}

impl Connections {
    fn new(pool: &Arc<MemoryPool>) -> Arc<Self> {
        Arc::new(Self {
            count: AtomicUsize::new(0),
            open: Mutex::default(),
            pool: pool.clone(),
        })
    }
}

/// Handle of an RPC thread.
pub struct Worker {
    // The queue needs no limit: every item is an open socket, and their number is bounded by the
    // file descriptor limit.
    queue: mpsc::UnboundedSender<Accepted>,
    live: Arc<Connections>,
}

impl Worker {
    /// Starts a thread. It ends when `stopping` is cancelled and all its connections are closed, or
    /// when `killed` is cancelled.
    pub fn start(
        number: usize,
        limits: Limits,
        pool: &Arc<MemoryPool>,
        (stopping, killed): (CancellationToken, CancellationToken),
    ) -> io::Result<(Self, thread::JoinHandle<()>)> {
        let (queue, incoming) = mpsc::unbounded_channel();
        let live = Connections::new(pool);
        // `on_thread_start` applies only to the runtime's blocking pool.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .event_interval(EVENT_INTERVAL)
            .on_thread_park(|| WRITE_LOAD.adapt_this_thread())
            .on_thread_start(batching::reset_this_thread)
            .build()?;
        let connections = live.clone();
        let thread = thread::Builder::new()
            .name(format!("rpc-{number}"))
            .spawn(move || {
                let serving = serve_all(incoming, limits, connections, &stopping);
                runtime.spawn(keep_short_timer_armed());
                runtime.block_on(killed.run_until_cancelled(serving));
            })?;
        Ok((Self { queue, live }, thread))
    }

    /// Serves connections on an existing runtime, until the runtime ends or `stopping` is
    /// cancelled.
    pub fn on(runtime: &Handle, limits: Limits, stopping: CancellationToken) -> Self {
        let (queue, incoming) = mpsc::unbounded_channel();
        let live = Connections::new(&MemoryPool::new(limits.pool_bytes));
        let connections = live.clone();
        runtime.spawn(async move { serve_all(incoming, limits, connections, &stopping).await });
        Self { queue, live }
    }

    /// Number of connections.
    pub fn connections(&self) -> usize {
        self.live.count.load(Ordering::Relaxed)
    }

    /// Closes the newest client connection. If there is none, closes the newest other connection
    /// that doesn't use a reserved file descriptor. Returns whether a connection was closed.
    pub fn close_newest(&self) -> bool {
        let mut open = self.live.open.lock();
        let client = open.iter().rfind(|(_, open)| open.slot.is_client());
        let newest = client.or_else(|| open.iter().rfind(|(_, open)| !open.slot.is_reserved()));
        let number = newest.map(|(number, _)| *number);
        let newest = number.and_then(|number| open.remove(&number));
        newest.inspect(|open| open.cut.cancel()).is_some()
    }

    /// Calls `visit` for each open connection, with its number.
    pub fn each(&self, mut visit: impl FnMut(u64, &OpenConnection)) {
        let open = self.live.open.lock();
        open.iter().for_each(|(number, open)| visit(*number, open));
    }

    /// Hands a connection to this thread.
    pub fn serve(&self, connection: Accepted) {
        self.live.count.fetch_add(1, Ordering::Relaxed);
        // Sending fails only if the thread has ended. The socket is then dropped and so closed.
        let _ = self.queue.send(connection);
    }
}

/// Removes a connection from the list when its task ends, for whatever reason.
struct ConnectionGuard {
    number: u64,
    all: Arc<Connections>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.all.open.lock().remove(&self.number);
        self.all.count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Keeps a short timer pending at all times, which saves a system call per request. Tokio wakes the
/// runtime's thread with a system call whenever a new timer is due before all others. On a thread
/// with few timers, that would happen for every request deadline.
async fn keep_short_timer_armed() {
    loop {
        tokio::time::sleep(TIMER_PERIOD).await;
    }
}

async fn serve_all(
    mut incoming: mpsc::UnboundedReceiver<Accepted>,
    limits: Limits,
    all: Arc<Connections>,
    stopping: &CancellationToken,
) {
    let handshakes = Arc::<TlsHandshakes>::default();
    // Each connection has its own task, so that a panic affects only that connection.
    let tasks = TaskTracker::new();
    let mut number = 0;
    while let Some(Some(connection)) = stopping.run_until_cancelled(incoming.recv()).await {
        let Accepted {
            socket,
            remote,
            protocols,
            service,
            slot,
        } = connection;
        number += 1;
        let stops = StopTokens {
            all: stopping.clone(),
            this: stopping.child_token(),
        };
        let counted = count(&all.pool, &protocols, &service, &stops);
        let account = counted.0.account.clone();
        let open = OpenConnection {
            account: account.clone(),
            cut: stops.this.clone(),
            slot,
        };
        all.open.lock().insert(number, open);
        let live = ConnectionGuard {
            number,
            all: all.clone(),
        };
        let handshakes = handshakes.clone();
        tasks.spawn(async move {
            let _live = (live, counted);
            let callbacks = protocols.callbacks.filter(|_| remote.is_some());
            let Some(socket) = unless_callback(socket, callbacks, &stops).await else {
                return;
            };
            let plain_until = protocols.rollout.and_then(|it| it.until());
            let may_be_plain = protocols.plain || plain_until.is_some();
            let opened = match protocols.tls {
                None if protocols.plain => plain(socket, remote),
                None => None,
                // Boxed to keep the task small: the handshake state is needed only briefly.
                Some(incoming) => {
                    let accepted =
                        handshakes.open(number, (may_be_plain, incoming), socket, remote);
                    let accepted = stops.this.run_until_cancelled(Box::pin(accepted)).await;
                    accepted.flatten()
                }
            };
            if let Some((stream, mut context)) = opened {
                context.account = account;
                match plain_until.filter(|_| !protocols.plain && !matches!(stream, Stream::Tls(_)))
                {
                    None => serve(stream, service.for_connection(context), limits, &stops).await,
                    Some(until) => {
                        let serving = Box::pin(serve(
                            stream,
                            service.for_connection(context),
                            limits,
                            &stops,
                        ));
                        until.run_until_cancelled(serving).await;
                    }
                }
            }
        });
    }
    tasks.close();
    tasks.wait().await;
}

/// Counts a new connection in the pool. The peer port has a pool of its own, so that clients can't
/// displace members. Its connections also take their memory from the clients' pool.
fn count(
    pool: &Arc<MemoryPool>,
    protocols: &Protocols,
    service: &ListenerService,
    stops: &StopTokens,
) -> (CountedConnection, Option<MemoryReservation>) {
    let counted = match protocols.tls {
        Some(_) => pool.connect_tls(&stops.this),
        None => pool.connect(&stops.this),
    };
    let from_clients = service.pool_beside_peers().map(|it| counted.count_in(it));
    (counted, from_clients)
}

/// Returns the socket, unless it is another member's callback or has failed.
async fn unless_callback(
    socket: Socket,
    callbacks: Option<Arc<Callbacks>>,
    stops: &StopTokens,
) -> Option<Socket> {
    let Some(callbacks) = callbacks else {
        return Some(socket);
    };
    let other = Box::pin(callbacks.intercept(socket));
    stops.this.run_until_cancelled(other).await?.ok()?
}

/// Opens a connection without TLS.
fn plain(socket: Socket, remote: Option<SocketAddr>) -> Option<(Stream, Connection)> {
    let context = Connection {
        remote,
        ..Connection::default()
    };
    match Stream::new(socket) {
        Ok(stream) => Some((stream, context)),
        Err(error) => {
            tracing::debug!(%error, "connection lost before it was served");
            None
        }
    }
}
