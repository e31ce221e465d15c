//! Serves HTTP on one connection, from its first request until it is closed.

use super::{filter::FrameFilter, io::DeferredIo, limits::Limits, linger::linger, socket::Stream};
use crate::listener_service::ConnectionService;
use axum::BoxError;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};
use sternpost_executor::{Executor, Spawner};
use tokio_util::sync::CancellationToken;

/// Time limit for sending the rest of the buffer after a connection has finished.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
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

/// Lets hyper start the streams of a connection in the connection's task.
#[derive(Clone)]
struct InConnectionTask(Spawner);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for InConnectionTask {
    fn execute(&self, stream: F) {
        self.0.spawn(stream);
    }
}

fn builder(limits: Limits, streams: Spawner) -> Builder<InConnectionTask> {
    let mut builder = Builder::new(InConnectionTask(streams));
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
pub(super) struct StopTokens {
    /// Cancelled when the server stops.
    pub(super) all: CancellationToken,
    /// Cancelled when the server stops or this connection must be closed.
    pub(super) this: CancellationToken,
}

impl StopTokens {
    /// Whether only this connection must be closed, while the server keeps running.
    fn is_cut(&self) -> bool {
        self.this.is_cancelled() && !self.all.is_cancelled()
    }
}

/// Serves a connection until it closes. When the server stops, the connection accepts no new
/// requests and closes after the last response.
pub(super) async fn serve(
    stream: Stream,
    served: ConnectionService,
    limits: Limits,
    stops: &StopTokens,
) {
    let io = DeferredIo::new(stream);
    let is_http1 = Arc::<AtomicBool>::default();
    let socket = FrameFilter::new(io.clone(), is_http1.clone());
    if let Err(error) = serve_http(&io, socket, served, limits, stops).await {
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
    limits: Limits,
    stops: &StopTokens,
) -> Result<(), BoxError> {
    let mut unsent = served.account().charge(0);
    let executor = Executor::default();
    let builder = builder(limits, executor.spawner());
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(socket), served);
    let mut connection = pin!(connection);
    let mut stop = pin!(stops.this.cancelled());
    let mut is_stopping = false;

    let serving = pin!(poll_fn(|cx| {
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
    }));
    executor.run(serving).await
}
