//! The pool counts what connections and watches hold: not much less, and nothing that they have released.

use super::fillers;
use std::{net::TcpStream, time::Duration};
use sternpost_conformance::http2::{self, Http2Connection, frame};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_anon_mib;
use sternpost_conformance::{metrics, wait};
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tonic::Streaming;

const PATIENCE: Duration = Duration::from_secs(120);

fn start() -> Target {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    plan.flag("--sternpost-memory-limit=256MiB").start()
}

fn pool_mib(target: &Target) -> f64 {
    let parts = metrics::samples(&target.get("/metrics").body, &["sternpost_memory_bytes"]);
    parts["sternpost_memory_bytes{part=\"pool\"}"] / f64::from(1 << 20)
}

/// Waits until the process has at most `slack_mib` more than `before_mib` and what the pool counts.
fn until_counted(target: &Target, before_mib: f64, slack_mib: f64) {
    wait::until("the pool counts the memory", PATIENCE, || {
        let uncounted = rss_anon_mib(target.pid()) - before_mib - pool_mib(target);
        (uncounted < slack_mib).then_some(())
    });
}

/// Creates watches of different ranges on one stream.
async fn watch(target: &Target, count: usize, key_bytes: usize) -> Streaming<pb::WatchResponse> {
    let create = move |number: usize| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: format!("{number:0key_bytes$}").into(),
            range_end: "a".into(),
            ..Default::default()
        })),
    };
    let requests = tokio_stream::iter((0..count).map(create));
    let mut client = target.client().await;
    let stream = client.watch.watch(requests).await;
    let mut stream = stream.expect("a stream is opened").into_inner();
    for _ in 0..count {
        let response = stream.message().await.expect("the stream goes on");
        assert!(response.is_some_and(|it| !it.canceled));
    }
    stream
}

#[test]
fn idle_connections_are_charged_for_what_a_burst_has_left() {
    const CALLS: usize = 200;
    let target = start();
    let before = rss_anon_mib(target.pid());
    let (head, get) = (
        http2::call("/etcdserverpb.KV/Range"),
        http2::message(b"\x0a\x01k"),
    );
    let burst = |_| {
        let mut connection = Http2Connection::connect(target.endpoint(), &[]).unwrap();
        let mut frames = Vec::new();
        for _ in 0..CALLS {
            let stream = connection.stream();
            frames.extend(frame(http2::HEADERS, http2::END_HEADERS, stream, &head));
            frames.extend(frame(http2::DATA, http2::END_STREAM, stream, &get));
        }
        connection.send(&frames).unwrap();
        for _ in 0..CALLS {
            connection.read_until(http2::DATA).unwrap();
        }
        connection
    };
    let _idle = Vec::from_iter((0..100).map(burst));
    until_counted(&target, before, 16.0);
}

#[test]
fn connections_to_the_peer_port_take_memory_from_the_pool() {
    let target = start();
    let address = target.peer_endpoint();
    let open = Vec::from_iter((0..200).map(|_| TcpStream::connect(&address).unwrap()));
    let is_counted = || pool_mib(&target) > 4.0;
    wait::until("they count", PATIENCE, || is_counted().then_some(()));
    drop(open);
    let is_free = || pool_mib(&target) < 1.0;
    wait::until("they are gone", PATIENCE, || is_free().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_the_server_cancels_return_their_share() {
    let target = start();
    let _stream = watch(&target, 300, 30_000).await;
    assert!(pool_mib(&target) > 8.0);
    // This cancels the watches of anonymous clients.
    fillers::enable_auth(&target.client().await).await;
    let is_free = || pool_mib(&target) < 2.0;
    wait::until("it is returned", PATIENCE, || is_free().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_have_ended_free_their_memory() {
    let target = start();
    let before = rss_anon_mib(target.pid());
    drop(watch(&target, 60_000, 8).await);
    let is_free = || pool_mib(&target) < 2.0;
    wait::until("they have ended", PATIENCE, || is_free().then_some(()));
    until_counted(&target, before, 14.0);
}
