//! Serves an HTTP/1 connection with hyper.
//!
//! The end of a client's bytes can mean that the client is gone, or that it has closed only its
//! sending side and waits for the response, as `nc -N` does. As in etcd, a page is still answered,
//! but a call is cancelled at once: a client that is gone must not be granted a lock.

use super::{
    connection::{Socket, StopTokens},
    filter::FrameFilter,
    io::DeferredIo,
    limits::HEADERS_MAX_BYTES,
};
use crate::{listener_service::ConnectionService, rpc::Shed};
use axum::BoxError;
use futures_util::{
    FutureExt as _,
    future::{Either, select},
};
use http::Request;
use http_body::Body as _;
use hyper::{body::Incoming, server::conn::http1::Builder, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{
    future::poll_fn,
    io,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::sleep;

/// How long a page may take after the client's last byte. If the client is gone, the work for the
/// page, such as a CPU profile, goes on for this long.
pub const HALF_CLOSED_MAX: Duration = Duration::from_secs(2);
/// hyper's default of 100 header fields is within reach of a chain of proxies.
const HEADER_FIELDS_MAX: usize = 1024;

/// Serves requests until the connection closes.
pub(super) async fn serve(
    socket: FrameFilter<DeferredIo<impl Socket>>,
    served: ConnectionService,
    stops: &StopTokens,
) -> Result<(), BoxError> {
    let io = socket.get_ref().clone();
    // Whether the current request changes nothing and has a response of limited length.
    let is_page = &AtomicBool::new(true);
    let service = service_fn(move |request: Request<Incoming>| {
        is_page.store(request.method().is_safe(), Relaxed);
        served.answer(request).map(move |response| {
            is_page.fetch_and(response.body().size_hint().exact().is_some(), Relaxed);
            match response.extensions().get() {
                Some(Shed) => Err(io::Error::from(io::ErrorKind::ConnectionAborted)),
                None => Ok(response),
            }
        })
    });
    let connection = builder().serve_connection(TokioIo::new(socket), service);
    let serving = pin!(async {
        let mut connection = pin!(connection.with_upgrades());
        if let Some(ended) = stops.this.run_until_cancelled(connection.as_mut()).await {
            return ended;
        }
        if stops.is_cut() {
            return Ok(());
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    });
    let abandoned = pin!(async {
        poll_fn(|cx| io.poll_end(cx)).await;
        if is_page.load(Relaxed) {
            sleep(HALF_CLOSED_MAX).await;
        }
    });
    match select(serving, abandoned).await {
        Either::Left((ended, _)) => Ok(ended?),
        Either::Right(_) => Ok(()),
    }
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .half_close(true)
        // hyper's timeout also closes idle connections, which etcd keeps open.
        .header_read_timeout(None)
        .max_buf_size(HEADERS_MAX_BYTES as usize)
        .max_headers(HEADER_FIELDS_MAX)
        // Capitalizes header names as Go does, because some scripts search for `Content-Type`.
        .title_case_headers(true);
    builder
}
