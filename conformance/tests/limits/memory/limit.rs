//! `--sternpost-memory-limit` holds under slow lists, watches and puts, and every request completes.
//!
//! The full size adds a limit of 1 GiB and a run with 32 cores, makes the lists longer, and sends an
//! event of each size to every watch.

use super::cores::ManyCores;
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::size;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_conformance::work::raw::RawGrpcClient;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use tonic::Streaming;

const LISTS: usize = 50;
const LIST_BYTES_PER_SEC: f64 = 20e6;
/// Each of these connections has a stream for each watched key.
const WATCH_CONNECTIONS: usize = 5;
const WATCHED_KEYS: usize = 1000;
const WRITERS: usize = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_limit_holds_and_every_request_completes() {
    let cores = ManyCores::build();
    let hosts = [
        (256_u32, Vec::new()),
        (256, cores.environment()),
        (1024, Vec::new()),
    ];
    let (list_bytes, put_bytes) = (size(7_000_000, 30_000_000), size(60_000_000, usize::MAX));
    for (limit_mib, environment) in &hosts[..size(1, 3)] {
        for value_bytes in [1000, 100_000, 1_000_000] {
            let plan = Plan::new(Kind::Sternpost).without_fsync();
            let target = plan
                .environment(environment.clone())
                .flag(&format!("--sternpost-memory-limit={limit_mib}MiB"))
                .start();
            let mut value = vec![0; value_bytes];
            StdRng::seed_from_u64(1).fill_bytes(&mut value);
            let (puts, started) = (WATCHED_KEYS.min(put_bytes / value_bytes), Instant::now());
            let load = run_load(&target, value.into(), list_bytes, puts);
            let ended = tokio::time::timeout(Duration::from_secs(600), load).await;
            ended.expect("all requests complete");
            let (peak, took) = (rss_peak_mib(target.pid()), started.elapsed());
            println!("values of {value_bytes} bytes: {peak:.0} of {limit_mib} MiB, {took:.0?}");
            assert!(peak < f64::from(*limit_mib));
        }
    }
}

async fn run_load(target: &Target, value: Bytes, list_bytes: usize, puts: usize) {
    let client = target.client().await;
    fill(client.clone(), &value, list_bytes / value.len()).await;
    let mut watches = Vec::new();
    for _ in 0..WATCH_CONNECTIONS {
        let client = target.client().await;
        watches.push(join_all((0..WATCHED_KEYS).map(|key| watch(client.clone(), key))).await);
    }
    let lists = (0..LISTS).map(async |_| assert!(list_slowly(target).await > list_bytes));
    let writers = (0..WRITERS).map(async |writer| {
        for key in (writer..puts).step_by(WRITERS) {
            let answer = client
                .kv
                .clone()
                .put(put(format!("watched-{key}"), &value))
                .await;
            answer.expect("a put is served");
        }
    });
    let written = watches.iter_mut().flat_map(|streams| streams.drain(..puts));
    let events = written.map(async |mut stream| {
        let response = stream.message().await.expect("the stream is open");
        let event = response.expect("it has an event").events.remove(0);
        assert!(event.kv.is_some_and(|kv| kv.value == value));
        // The stream stays open, so that the test sees what the server keeps for it.
        stream
    });
    tokio::join!(join_all(lists), join_all(writers), join_all(events));
}

fn put(key: String, value: &Bytes) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: value.clone(),
        ..Default::default()
    }
}

async fn fill(mut client: Client, value: &Bytes, keys: usize) {
    let puts = Vec::from_iter((0..keys).map(|key| pb::RequestOp {
        request: Some(Request::RequestPut(put(format!("listed-{key}"), value))),
    }));
    for puts in puts.chunks((1_000_000 / value.len()).min(100)) {
        let txn = pb::TxnRequest {
            success: puts.into(),
            ..Default::default()
        };
        client.kv.txn(txn).await.expect("the keys are written");
    }
}

async fn watch(mut client: Client, key: usize) -> Streaming<pb::WatchResponse> {
    let create = pb::WatchCreateRequest {
        key: format!("watched-{key}").into(),
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let stream = client
        .watch
        .watch(tokio_stream::iter([pb::WatchRequest { request_union }]));
    let mut stream = stream.await.expect("a stream is opened").into_inner();
    let response = stream.message().await.expect("the stream is open");
    assert!(response.is_some_and(|it| it.created && !it.canceled));
    stream
}

/// Returns the size of the response.
async fn list_slowly(target: &Target) -> usize {
    let mut client = RawGrpcClient::connect(target.endpoint()).await;
    let list = pb::RangeRequest {
        key: "l".into(),
        range_end: "m".into(),
        ..Default::default()
    };
    let mut response = client.begin(&list).await.expect("the list begins");
    let (mut bytes, started) = (0, tokio::time::Instant::now());
    while let Some(frame) = response.frame().await {
        bytes += frame
            .expect("the connection is open")
            .data_ref()
            .map_or(0, Bytes::len);
        let due = Duration::from_secs_f64(bytes as f64 / LIST_BYTES_PER_SEC);
        tokio::time::sleep_until(started + due).await;
    }
    bytes
}
