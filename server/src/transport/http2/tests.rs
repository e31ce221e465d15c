//! Tests of HTTP/2 connections in memory, with a paused clock.

use super::*;
use crate::{
    actor,
    listener_service::ListenerService,
    memory::{ConnectionMemory, MemoryPool},
    transport::{
        connection::{StopTokens, serve},
        filter::PREFACE,
        http1::HALF_CLOSED_MAX,
    },
};
use axum::{Router, body::Body, routing::any};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use h2::{
    Reason, RecvStream, SendStream,
    client::{self, ResponseFuture, SendRequest},
};
use http::{Request, header::CONTENT_LENGTH};
use std::{
    future::pending,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(7);
pub(super) const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
/// The default window of a client.
const WINDOW_BYTES: usize = 65_535;
const PIECE: &[u8] = &[7; 10_000];

/// The server's side of one connection.
pub(super) struct Server {
    pub task: JoinHandle<()>,
    pub account: ConnectionMemory,
    stopping: CancellationToken,
    /// The bytes that `/endless` has produced.
    produced: Arc<AtomicUsize>,
    /// Cancelled when the response of `/no-head`, `/no-data` or `/endless` is dropped.
    dropped: CancellationToken,
}

fn pages(produced: Arc<AtomicUsize>, dropped: CancellationToken) -> Router {
    let unfinished = |request: Request<Body>| async move {
        let guard = dropped.drop_guard();
        let (request, _) = request.into_parts();
        let pieces = match request.uri.path() {
            "/endless" => usize::MAX,
            "/no-data" => 0,
            _ => pending().await,
        };
        let pieces = stream::repeat(PIECE).take(pieces).chain(stream::pending());
        Body::from_stream(pieces.map(move |piece| {
            let _guard = &guard;
            produced.fetch_add(piece.len(), Relaxed);
            io::Result::Ok(piece)
        }))
    };
    let broken = async || Body::from_stream(stream::iter([Ok(PIECE), Err("broken")]));
    let gaps = async || Body::from_stream(stream::iter(["", "text"].map(io::Result::Ok)));
    let count_later = async |body: Body| {
        sleep(Duration::from_secs(1)).await;
        let pieces = body.into_data_stream().map_ok(|piece| piece.len());
        match pieces.try_collect::<Vec<_>>().await {
            Ok(pieces) => format!("{} {}", pieces.len(), pieces.iter().sum::<usize>()),
            Err(error) => error.to_string(),
        }
    };
    Router::new()
        .route("/gaps", any(gaps))
        .route("/count-later", any(count_later))
        .route("/text", any("text"))
        .route("/echo", any(async |body: Body| body))
        .route("/broken", any(broken))
        .fallback(unfinished)
}

pub(super) fn open() -> (Server, DuplexStream) {
    let (client, socket) = duplex(64 << 10);
    let (produced, dropped) = (Arc::default(), CancellationToken::new());
    let service = ListenerService::router(pages(Arc::clone(&produced), dropped.clone()));
    let account = MemoryPool::new(1 << 30).account();
    let service = service.for_connection(actor::Connection {
        account: account.clone(),
        ..Default::default()
    });
    let limits = Limits {
        streams_max: 10,
        keepalive_interval: Some(INTERVAL),
        keepalive_timeout: TIMEOUT,
        ..Limits::new(&Default::default())
    };
    let stopping = CancellationToken::new();
    let stops = StopTokens {
        all: stopping.clone(),
        this: stopping.child_token(),
    };
    let task = tokio::spawn(async move { serve(socket, service, limits, &stops).await });
    (
        Server {
            task,
            account,
            stopping,
            produced,
            dropped,
        },
        client,
    )
}

async fn connect() -> (Server, SendRequest<Bytes>) {
    let (server, socket) = open();
    let (client, connection) = client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    (server, client)
}

fn call(client: &mut SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("http://server{path}")).body(());
    client.send_request(request.unwrap(), false).unwrap()
}

async fn read_all(mut body: RecvStream) -> Result<Vec<u8>, h2::Error> {
    let mut all = Vec::new();
    while let Some(data) = body.data().await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        all.extend_from_slice(&data);
    }
    Ok(all)
}

/// A paused clock advances only when no task can make progress.
pub(super) async fn until_idle() {
    sleep(Duration::from_millis(10)).await;
}

#[tokio::test(start_paused = true)]
async fn bodies_larger_than_the_windows_pass_in_both_directions() {
    let (_server, mut client) = connect().await;
    let sent: Vec<u8> = (0..3 * STREAM_WINDOW_BYTES)
        .map(|n| (n / 7) as u8)
        .collect();
    let (response, mut request) = call(&mut client, "/echo");
    request.send_data(sent.clone().into(), true).unwrap();
    let response = response.await.unwrap();
    assert_eq!(response.headers().get(CONTENT_LENGTH), None);
    assert!(read_all(response.into_body()).await.unwrap() == sent);
}

#[tokio::test(start_paused = true)]
async fn a_response_is_not_read_beyond_the_window_of_the_client() {
    let (server, mut client) = connect().await;
    let _unread = call(&mut client, "/endless");
    until_idle().await;
    let produced = server.produced.load(Relaxed);
    assert!(
        (WINDOW_BYTES..WINDOW_BYTES + 2 * PIECE.len()).contains(&produced),
        "{produced}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_reset_drops_the_response_whatever_it_waits_for() {
    for path in ["/no-head", "/no-data", "/endless"] {
        let (server, mut client) = connect().await;
        let (_response, mut request) = call(&mut client, path);
        until_idle().await;
        assert!(!server.dropped.is_cancelled(), "{path}");
        request.send_reset(Reason::CANCEL);
        until_idle().await;
        assert!(server.dropped.is_cancelled(), "{path}");
        assert!(!server.task.is_finished(), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_body_resets_only_its_stream() {
    let (_server, mut client) = connect().await;
    let (response, _request) = call(&mut client, "/broken");
    let read = async { read_all(response.await?.into_body()).await };
    assert_eq!(
        read.await.unwrap_err().reason(),
        Some(Reason::INTERNAL_ERROR)
    );
    let response = call(&mut client, "/text").0.await.unwrap();
    assert_eq!(response.headers()[CONTENT_LENGTH], "4");
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_finishes_open_requests_and_accepts_no_new_ones() {
    let (server, mut client) = connect().await;
    let (response, mut request) = call(&mut client, "/echo");
    let body = response.await.unwrap().into_body();
    server.stopping.cancel();
    until_idle().await;
    assert!(client.ready().await.unwrap_err().is_go_away());
    request.send_data("late".into(), true).unwrap();
    assert_eq!(read_all(body).await.unwrap(), b"late");
    server.task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_that_answers_pings_stays_connected() {
    let (_server, mut client) = connect().await;
    sleep(5 * INTERVAL).await;
    assert_eq!(call(&mut client, "/text").0.await.unwrap().status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_closed_after_the_interval_and_the_timeout() {
    let (_server, mut socket) = open();
    socket.write_all(PREFACE).await.unwrap();
    for _ in 0..4 {
        sleep(INTERVAL * 2 / 3).await;
        socket.write_all(SETTINGS).await.unwrap();
    }
    let silent_since = Instant::now();
    socket.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(silent_since.elapsed(), INTERVAL + TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn the_protocol_is_detected_from_single_bytes() {
    // This request begins like the preface of HTTP/2.
    let http1: &[u8] = b"PRINT /text HTTP/1.1\r\nHost: a\r\n\r\n";
    for (sent, is_http1) in [(http1, true), (PREFACE, false)] {
        let (_server, mut socket) = open();
        for byte in sent {
            socket.write_u8(*byte).await.unwrap();
            until_idle().await;
        }
        let mut first = [0; 12];
        socket.read_exact(&mut first).await.unwrap();
        if is_http1 {
            assert_eq!(&first, b"HTTP/1.1 200")
        } else {
            assert_eq!(first[3..9], SETTINGS[3..])
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_preface_does_not_delay_a_stop() {
    let (server, mut socket) = open();
    socket.write_all(&PREFACE[..5]).await.unwrap();
    until_idle().await;
    server.stopping.cancel();
    until_idle().await;
    assert!(server.task.is_finished());
}

#[tokio::test(start_paused = true)]
async fn the_largest_request_needs_no_window_update() {
    let (_server, mut client) = connect().await;
    let (_response, mut request) = call(&mut client, "/no-head");
    let largest = sternpost_config::Config::default().max_request_bytes;
    request.send_data(vec![0; largest].into(), false).unwrap();
    request.reserve_capacity(1000);
    until_idle().await;
    assert_eq!(request.capacity(), 1000);
}

#[tokio::test(start_paused = true)]
async fn an_idle_http1_connection_stays_open() {
    let (_server, mut socket) = open();
    for _ in 0..2 {
        socket
            .write_all(b"GET /text HTTP/1.1\r\nHost: a\r\n\r\n")
            .await
            .unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\ntext") {
            assert_ne!(socket.read_buf(&mut response).await.unwrap(), 0);
        }
        sleep(60 * INTERVAL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_is_sent_to_a_client_that_has_closed_its_sending_side() {
    for version in ["1.0", "1.1"] {
        let (_server, mut socket) = open();
        let fields = "Via: proxy\r\n".repeat(200);
        let request = format!("GET /count-later HTTP/{version}\r\n{fields}\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        socket.shutdown().await.unwrap();
        let (begun, mut response) = (Instant::now(), String::new());
        socket.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("\r\n0 0"), "{response}");
        assert!(begun.elapsed() < HALF_CLOSED_MAX);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_page_outlasts_its_http1_client() {
    for (request, outlasts) in [
        ("POST /no-head", Duration::ZERO),
        ("GET /no-data", Duration::ZERO),
        ("GET /no-head", HALF_CLOSED_MAX),
    ] {
        let (server, mut socket) = open();
        let request = format!("{request} HTTP/1.1\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        until_idle().await;
        drop(socket);
        let begun = Instant::now();
        server.dropped.cancelled().await;
        assert_eq!(begun.elapsed(), outlasts, "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_arrives_during_another_loses_no_byte() {
    let (_server, mut socket) = open();
    for request in ["GET /count-later", "GET /text"] {
        let request = format!("{request} HTTP/1.1\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        until_idle().await;
    }
    socket.shutdown().await.unwrap();
    let mut responses = String::new();
    socket.read_to_string(&mut responses).await.unwrap();
    assert_eq!(responses.matches("200 OK").count(), 2, "{responses}");
}
