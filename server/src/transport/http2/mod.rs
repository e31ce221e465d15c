//! Serves an HTTP/2 connection with h2 (ADR 0025).
//!
//! h2 implements the protocol. This module passes its requests to the listener's service, and runs
//! each of them as a stream of the connection's executor. `incoming` receives the bodies of requests,
//! `stream` sends the responses, and `keepalive` detects dead clients.

mod incoming;
mod keepalive;
mod stream;
mod window_line;

pub(super) use incoming::Bodies;
pub(super) use keepalive::until_unresponsive;

use super::{
    kept::KeptTables,
    limits::{HEADERS_MAX_BYTES, Limits},
};
use crate::listener_service::ConnectionService;
use bytes::Bytes;
use h2::server::{Builder, Connection, Handshake};
use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use sternpost_executor::Spawner;
use stream::respond;
use tokio::io::{AsyncRead, AsyncWrite};
use window_line::WindowLine;

/// HTTP/2 flow control window of a stream, large enough to send the largest value in one round trip.
const STREAM_WINDOW_BYTES: u32 = 1600 << 10;
/// HTTP/2 flow control window of a connection. It is this large because unread data occupies it,
/// and a few streams whose handlers don't read must not stall the others.
const CONNECTION_WINDOW_BYTES: u32 = 128 << 20;
/// How many streams a client may open and reset before `poll_serve` has accepted them, which it does
/// after each time slice of reading. The limit is high, because clients cancel many calls at once.
const RESETS_MAX: usize = 4096;
/// How many of its own resets h2 remembers. The default is twice the limit on streams, which is no
/// limit with etcd's default, and the memory pool doesn't count them.
const REMEMBERED_RESETS_MAX: usize = 50;
/// How long h2 remembers a reset, in order to ignore the frames that have crossed it.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);
/// A response body is not polled further while h2 holds this much of its data.
const SEND_BUFFER_BYTES: usize = 400 << 10;

/// Runs the responses of one connection.
pub(super) struct Responses {
    streams: Spawner,
    line: Arc<WindowLine>,
    kept: KeptTables,
}

impl Responses {
    pub(super) fn new(streams: Spawner, kept: KeptTables) -> Self {
        let line = Arc::default();
        Self {
            streams,
            line,
            kept,
        }
    }
}

/// Starts a connection.
pub(super) fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
    limits: Limits,
) -> Handshake<S> {
    Builder::new()
        .max_concurrent_streams(limits.streams_max)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits.frame_bytes_max)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADERS_MAX_BYTES)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_concurrent_reset_streams(REMEMBERED_RESETS_MAX)
        .reset_stream_duration(REMEMBERED_FOR)
        // These two add up over the lifetime of a connection. `backpressure` and `incoming` bound
        // the same floods.
        .max_local_error_reset_streams(None)
        .data_frame_budget(usize::MAX)
        .handshake(socket)
}

/// Reads and writes frames, and starts a stream for each new request. Ready when the connection has
/// closed.
pub(super) fn poll_serve<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S, Bytes>,
    bodies: &mut Bodies,
    service: &ConnectionService,
    responses: &mut Responses,
    cx: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    if bodies.is_merge_due() {
        bodies.merge();
    }
    while let Poll::Ready(accepted) = connection.poll_accept(cx)? {
        let Some((request, mut reply)) = accepted else {
            return Poll::Ready(Ok(()));
        };
        if service.is_misdirected(&request) {
            // gRPC clients repeat a refused call once, on another connection.
            connection.graceful_shutdown();
            reply.send_reset(h2::Reason::REFUSED_STREAM);
            continue;
        }
        if service.sheds(&request) {
            connection.graceful_shutdown();
        }
        let response = service.answer(request.map(|stream| bodies.add(stream)));
        let (account, line) = (service.account().clone(), responses.line.clone());
        let open = responses.kept.open_stream();
        responses.streams.spawn(async move {
            let _open = open;
            if let Err(error) = respond(response, reply, account, line).await {
                tracing::debug!(%error, "stream ended");
            }
        });
    }
    responses.kept.update();
    if bodies.is_merge_due() {
        // The streams run first, and usually leave nothing to merge.
        cx.waker().wake_by_ref();
    }
    Poll::Pending
}

#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod tests;
