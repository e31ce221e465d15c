//! Streams that fill the memory pool lose as little as possible, and the member stays in its limit.

use prost::Message as _;
use sternpost_conformance::http2::{self, Http2Connection};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};

const TOO_MANY: &str = "etcdserver: too many requests";

fn start(limit_mib: u32) -> Target {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    plan.flag(&format!("--sternpost-memory-limit={limit_mib}MiB"))
        .start()
}

async fn put(target: &Target, key: String, bytes: usize) {
    let put = pb::PutRequest {
        key: key.into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    };
    target.client().await.kv.put(put).await.expect("a put");
}

fn create(key: String) -> pb::WatchRequest {
    let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: key.into(),
        ..Default::default()
    }));
    pb::WatchRequest { request_union }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unread_list_ends_when_another_needs_its_memory_but_its_connection_goes_on() {
    let target = start(128);
    for key in 0..25 {
        put(&target, format!("k{key}"), 1_000_000).await;
    }
    let list = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    let mut paused = Http2Connection::connect(target.endpoint(), &[]).unwrap();
    let unread = paused.ask("/etcdserverpb.KV/Range", &list.encode_to_vec());
    paused.read_until(http2::HEADERS).unwrap();
    let mut kv = target
        .client()
        .await
        .kv
        .max_decoding_message_size(usize::MAX);
    assert_eq!(kv.range(list).await.unwrap().into_inner().kvs.len(), 25);
    assert_eq!(
        paused.read_until(http2::RESET).unwrap().stream,
        unread.unwrap()
    );
    let next = paused.ask("/etcdserverpb.Maintenance/Status", &[]).unwrap();
    assert_eq!(paused.read_until(http2::HEADERS).unwrap().stream, next);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_watches_that_do_not_fit_are_cancelled() {
    const WATCHES: usize = 5000;
    let target = start(256);
    let key = |number: usize| format!("{number}{}", "k".repeat(30_000));
    let requests = tokio_stream::iter((0..WATCHES).map(key).map(create));
    let mut client = target.client().await;
    let mut stream = client.watch.watch(requests).await.unwrap().into_inner();
    let mut cancelled = 0;
    for _ in 0..WATCHES {
        let response = stream.message().await.unwrap().unwrap();
        cancelled += usize::from(response.canceled && response.cancel_reason == TOO_MANY);
    }
    assert!((1..WATCHES * 3 / 4).contains(&cancelled), "{cancelled}");
    put(&target, key(0), 1_000_000).await;
    assert_eq!(stream.message().await.unwrap().unwrap().events.len(), 1);
    client
        .maintenance
        .status(pb::StatusRequest {})
        .await
        .unwrap();
    let peak = rss_peak_mib(target.pid());
    println!("{cancelled} cancelled, {peak:.0} MiB");
    assert!(peak < 256.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn as_many_streams_as_the_pool_takes_fit_into_the_limit() {
    let target = start(256);
    let (client, mut open) = (target.client().await, Vec::new());
    let refusal = loop {
        let streams = (0..100).map(async |number| {
            let requests = tokio_stream::iter([create(number.to_string())]);
            let mut stream = client.watch.clone().watch(requests).await?.into_inner();
            stream.message().await.map(|_| stream)
        });
        match futures_util::future::try_join_all(streams).await {
            Ok(streams) => open.extend(streams),
            Err(refusal) => break refusal,
        }
        assert!(open.len() < 50_000, "no stream is refused");
    };
    // Go clients keep the watches of a stream only with this code.
    assert_eq!(
        (refusal.code(), refusal.message()),
        (tonic::Code::Unavailable, TOO_MANY)
    );
    put(&target, "0".into(), 100_000).await;
    assert_eq!(open[0].message().await.unwrap().unwrap().events.len(), 1);
    let peak = rss_peak_mib(target.pid());
    println!("{} streams, {peak:.0} MiB", open.len());
    assert!(peak < 256.0);
}
