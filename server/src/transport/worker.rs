//! RPC threads: each runs a single-threaded Tokio runtime and serves its own connections.

use super::{
    filter::FrameFilter,
    handshakes::TlsHandshakes,
    io::DeferredIo,
    limits::Limits,
    linger::linger,
    socket::{Protocols, Stream},
};
use crate::{
    actor::Connection,
    listener_service::{ConnectionService, ListenerService},
    memory::{ConnectionMemory, MemoryBudget},
};
use axum::BoxError;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use parking_lot::Mutex;
use socket2::Socket;
use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    thread,
    time::Duration,
};
use sternpost_process::batching::WRITE_LOAD;
use sternpost_process::descriptors::ConnectionSlot;
use sternpost_process::priority::Background;
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Time limit for sending the rest of the buffer after a connection has finished.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The period of the timer in `keep_short_timer_armed`. Most request timeouts are longer.
const TIMER_PERIOD: Duration = Duration::from_secs(1);
/// Size limit for the headers of a request; real headers are far smaller. A client can occupy this
/// much memory with unfinished headers.
const HEADERS_MAX_BYTES: u32 = 64 << 10;
/// HTTP/2 flow control window of a stream, large enough to send a big value in few round trips.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// HTTP/2 flow control window of a connection. It is this large because h2 also derives its limit
/// on floods of small frames from it. For each unread small frame, h2 counts a penalty of 256 bytes
/// minus the frame's payload. It closes the connection if the penalties exceed half of the
/// connection window. If the smallest possible requests fill a stream window, their penalties add
/// up to 36 times the size of the stream window. So with a smaller connection window, h2 would
/// mistake a burst of watch requests for an attack.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
const _: () = assert!(CONNECTION_WINDOW_BYTES / 2 > STREAM_WINDOW_BYTES * 36);
/// How many streams a client may reset at a time. The limit is high, because clients cancel many
/// watches at once.
const RESETS_MAX: usize = 4096;

/// Number of task polls before the runtime checks its sockets again. The number is low, because
/// each poll may write `BUFFERED_MAX` bytes (see `io.rs`) of a long response. Meanwhile, a short
/// request on another socket waits to be read.
const EVENT_INTERVAL: u32 = 13;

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
    budget: Arc<MemoryBudget>,
}

impl Connections {
    fn new(budget: &Arc<MemoryBudget>) -> Arc<Self> {
        Arc::new(Self {
            count: AtomicUsize::new(0),
            open: Mutex::default(),
            budget: budget.clone(),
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
        budget: &Arc<MemoryBudget>,
        (stopping, killed): (CancellationToken, CancellationToken),
    ) -> io::Result<(Self, thread::JoinHandle<()>)> {
        let (queue, incoming) = mpsc::unbounded_channel();
        let live = Connections::new(budget);
        // `on_thread_start` applies only to the runtime's blocking pool. The RPC thread itself is
        // started below and keeps its priority.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .event_interval(EVENT_INTERVAL)
            .on_thread_park(|| WRITE_LOAD.adapt_this_thread())
            .on_thread_start(|| Background::Long.apply_to_this_thread())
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
        let live = Connections::new(&MemoryBudget::new());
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
    let builder = Arc::new(builder(limits));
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
        let account = all.budget.account();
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
        let (builder, handshakes) = (builder.clone(), handshakes.clone());
        tasks.spawn(async move {
            let _live = live;
            let opened = match protocols.tls {
                None if protocols.plain => plain(socket, remote),
                None => None,
                // Boxed to keep the task small: the handshake state is needed only briefly.
                Some(incoming) => {
                    let accepted =
                        handshakes.open(number, (protocols.plain, incoming), socket, remote);
                    let accepted = stops.this.run_until_cancelled(Box::pin(accepted)).await;
                    accepted.flatten()
                }
            };
            if let Some((stream, mut context)) = opened {
                context.account = account;
                serve(stream, service.for_connection(context), &builder, &stops).await;
            }
        });
    }
    tasks.close();
    tasks.wait().await;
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

fn builder(limits: Limits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .max_buf_size(HEADERS_MAX_BYTES as usize)
        // Capitalizes header names as Go does, because some scripts search for `Content-Type`.
        .title_case_headers(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        // gRPC responses have no date. `ListenerService` adds it to pages.
        .auto_date_header(false)
        .max_concurrent_streams(limits.streams_max)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADERS_MAX_BYTES)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .keep_alive_interval(limits.keepalive_interval)
        .keep_alive_timeout(limits.keepalive_timeout);
    builder
}

/// Tokens that end a connection.
struct StopTokens {
    /// Cancelled when the server stops.
    all: CancellationToken,
    /// Cancelled when the server stops or this connection must be closed.
    this: CancellationToken,
}

impl StopTokens {
    /// Whether only this connection must be closed, while the server keeps running.
    fn is_cut(&self) -> bool {
        self.this.is_cancelled() && !self.all.is_cancelled()
    }
}

/// Serves a connection until it closes. When the server stops, the connection accepts no new
/// requests and closes after the last response.
async fn serve(
    stream: Stream,
    served: ConnectionService,
    builder: &Builder<TokioExecutor>,
    stops: &StopTokens,
) {
    let io = DeferredIo::new(stream);
    let is_http1 = Arc::<AtomicBool>::default();
    let socket = FrameFilter::new(io.clone(), is_http1.clone());
    if let Err(error) = serve_http(&io, socket, served, builder, stops).await {
        tracing::debug!(error = %error, "connection ended");
    }
    if io.is_shared() {
        return serve_upgraded(&io, stops).await;
    }
    if !stops.is_cut() {
        let flushed = tokio::time::timeout(FINAL_FLUSH_TIMEOUT, poll_fn(|cx| io.push(cx))).await;
        // HTTP/2 clients need no lingering close: they have the whole response before the
        // connection closes.
        if matches!(flushed, Ok(Ok(()))) && is_http1.load(Ordering::Relaxed) {
            // Box the future, because most connections never linger.
            stops.this.run_until_cancelled(Box::pin(linger(&io))).await;
        }
    }
}

/// Waits until an upgraded connection, such as a WebSocket, closes. Another task on this thread
/// serves it.
async fn serve_upgraded(io: &DeferredIo<Stream>, stops: &StopTokens) {
    io.release();
    let mut over = pin!(poll_fn(|cx| io.poll_unshared(cx)));
    if stops
        .this
        .run_until_cancelled(over.as_mut())
        .await
        .is_none()
    {
        if stops.is_cut() {
            io.cut();
        }
        over.await;
    }
}

async fn serve_http(
    io: &DeferredIo<Stream>,
    socket: FrameFilter<DeferredIo<Stream>>,
    served: ConnectionService,
    builder: &Builder<TokioExecutor>,
    stops: &StopTokens,
) -> Result<(), BoxError> {
    let mut unsent = served.account().charge(0);
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(socket), served);
    let mut connection = pin!(connection);
    let mut stop = pin!(stops.this.cancelled());
    let mut is_stopping = false;

    poll_fn(|cx| {
        if !is_stopping && stop.as_mut().poll(cx).is_ready() {
            is_stopping = true;
            if stops.is_cut() {
                return Poll::Ready(Ok(()));
            }
            connection.as_mut().graceful_shutdown();
        }
        let polled = connection.as_mut().poll(cx);
        let pushed = io.push(cx);
        unsent.set(if pushed.is_pending() { io.unsent() } else { 0 });
        match pushed {
            // The client is gone, so no pending response can be sent.
            Poll::Ready(Err(_)) => Poll::Ready(Ok(())),
            _ => polled,
        }
    })
    .await
}
