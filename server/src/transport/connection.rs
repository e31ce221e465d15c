//! Serves HTTP on one connection, from its first request until it is closed.

use super::{
    filter::FrameFilter, http1, http2, io::DeferredIo, kept::KeptTables, limits::Limits,
    linger::linger,
};
use crate::{
    listener_service::ConnectionService,
    memory::{MemoryReservation, Use},
};
use axum::BoxError;
use futures_util::future::{Either, select};
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};
use sternpost_executor::{Executor, Spawner};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::oneshot,
};
use tokio_util::sync::CancellationToken;

/// Time limit for sending the rest of the buffer after a connection has finished.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a peer port withholds its HTTP/2 settings from a connection without a request. Members
/// call at once. gRPC clients wait for the settings, and meanwhile use their other endpoints, as they
/// do with etcd. Some proxies wait too, so the delay must end.
const PEER_GREETING_DELAY: Duration = Duration::from_millis(250);

/// A connected socket, with or without TLS.
pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for S {}

/// Tokens that end a connection.
pub(super) struct StopTokens {
    /// Cancelled when the server stops.
    pub(super) all: CancellationToken,
    /// Cancelled when the server stops or this connection must be closed.
    pub(super) this: CancellationToken,
}

impl StopTokens {
    /// Whether only this connection must be closed, while the server keeps running.
    pub(super) fn is_cut(&self) -> bool {
        self.this.is_cancelled() && !self.all.is_cancelled()
    }
}

/// Serves a connection until it closes. When the server stops, the connection accepts no new
/// requests and closes after the last response.
pub(super) async fn serve(
    stream: impl Socket,
    served: ConnectionService,
    limits: Limits,
    stops: &StopTokens,
) {
    let io = DeferredIo::new(stream, served.account().clone());
    let (executor, unsent) = (Executor::default(), served.account().charge(Use::Unsent, 0));
    let streams = executor.spawner();
    let mut needs_linger = false;
    let ended = {
        let http = pin!(async {
            let mut socket = FrameFilter::new(io.clone());
            let Some(detected) = stops.this.run_until_cancelled(socket.is_http1()).await else {
                return Ok(());
            };
            let is_http1 = detected?;
            needs_linger = true;
            // Boxed, so that a connection has only the state of its own protocol.
            if is_http1 {
                Box::pin(http1::serve(socket, served, stops)).await
            } else {
                let ended = Box::pin(serve_http2(socket, served, limits, stops, streams)).await;
                // After a protocol error, there is no response to protect.
                needs_linger = ended.is_ok();
                ended
            }
        });
        executor
            .run(pin!(push_after_polls(http, &io, unsent)))
            .await
    };
    if let Err(error) = ended {
        tracing::debug!(error = %error, "connection ended");
    }
    if io.is_shared() {
        return serve_upgraded(&io, stops).await;
    }
    if !stops.is_cut() {
        let flushed = tokio::time::timeout(FINAL_FLUSH_TIMEOUT, poll_fn(|cx| io.push(cx))).await;
        if matches!(flushed, Ok(Ok(()))) && needs_linger {
            // Box the future, because it is needed only briefly.
            let mut lingering = Box::pin(linger(&io));
            if stops
                .this
                .run_until_cancelled(&mut lingering)
                .await
                .is_none()
                && !stops.is_cut()
            {
                lingering.await;
            }
        }
    }
}

/// Waits until an upgraded connection, such as a WebSocket, closes. Another task on this thread
/// serves it.
async fn serve_upgraded(io: &DeferredIo<impl Socket>, stops: &StopTokens) {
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

/// Runs `http`, and sends what it has written after each poll. `unsent` is charged with the bytes that
/// the socket doesn't accept.
fn push_after_polls(
    mut http: Pin<&mut impl Future<Output = Result<(), BoxError>>>,
    io: &DeferredIo<impl Socket>,
    mut unsent: MemoryReservation,
) -> impl Future<Output = Result<(), BoxError>> {
    poll_fn(move |cx| {
        let polled = http.as_mut().poll(cx);
        let pushed = io.push(cx);
        unsent.set(if pushed.is_pending() { io.unsent() } else { 0 });
        match pushed {
            // The client is gone, so no pending response can be sent.
            Poll::Ready(Err(_)) => Poll::Ready(Ok(())),
            _ => polled,
        }
    })
}

async fn serve_http2(
    mut socket: FrameFilter<DeferredIo<impl Socket>>,
    served: ConnectionService,
    limits: Limits,
    stops: &StopTokens,
    streams: Spawner,
) -> Result<(), BoxError> {
    if served.is_for_peers()
        && let Ok(read) = tokio::time::timeout(PEER_GREETING_DELAY, socket.first_request()).await
    {
        read?;
    }
    let (io, token) = (socket.get_ref().clone(), stops.this.clone());
    let mut bodies = http2::Bodies::new(socket.received(), served.account().clone());
    let kept = KeptTables::new(socket.received(), served.account());
    let mut connection = http2::handshake(socket, limits).await?;
    let pings = connection.ping_pong().expect("this is the first call");
    // The token and the timer have a separate future, so that requests don't cause polls of them.
    let (stop, stopped) = oneshot::channel();
    streams.spawn(async move {
        let unresponsive = http2::until_unresponsive(pings, limits, move || io.silence());
        if token.run_until_cancelled(unresponsive).await.is_some() {
            tracing::debug!("closing a connection: the client does not answer pings");
            token.cancel();
        }
        let _ = stop.send(());
    });
    let mut responses = http2::Responses::new(streams, kept);
    let serving =
        poll_fn(|cx| http2::poll_serve(&mut connection, &mut bodies, &served, &mut responses, cx));
    if let Either::Right((ended, _)) = select(stopped, serving).await {
        return Ok(ended?);
    }
    if !stops.is_cut() {
        connection.graceful_shutdown();
        poll_fn(|cx| http2::poll_serve(&mut connection, &mut bodies, &served, &mut responses, cx))
            .await?;
    }
    Ok(())
}
