//! The clients that read while a large cluster changes. They watch objects, and list them either in
//! pages or as a stream.

use super::objects::{CONFIG_MAPS, NAMESPACES, PODS, RESOURCES};
use super::overload::retry;
use crate::stats::Latencies;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::time::sleep;
use tonic::Streaming;
use tonic::codegen::tokio_stream;

/// The number of keys per page, which is the page size that the API server requests.
const PAGE_KEYS: i64 = 500;
/// The pause between two pages of a paginated list, and the pause between two streamed lists.
const PAGE_PAUSE: Duration = Duration::from_millis(500);
const STREAM_PAUSE: Duration = Duration::from_secs(2);
/// Number of namespaces covered by one streamed list of config maps.
const STREAM_NAMESPACES: u64 = 50;

/// Latencies that a reader task records and the benchmark reads at the end.
pub type Recorded = Arc<Mutex<Latencies>>;

fn record(latencies: &Recorded, since: Instant) {
    let mut latencies = latencies.lock().expect("no holder panics");
    latencies.push(since.elapsed());
}

/// Each resource, and the pods of each namespace.
pub fn watched() -> impl Iterator<Item = pb::RangeRequest> {
    let namespaces = (0..NAMESPACES).map(|namespace| PODS.range(Some(namespace)));
    namespaces.chain(RESOURCES.map(|resource| resource.range(None)))
}

/// Watches these ranges on one stream. Returns when all watches are created.
pub async fn watch(
    client: Client,
    ranges: impl IntoIterator<Item = pb::RangeRequest>,
) -> Streaming<pb::WatchResponse> {
    let requests: Vec<_> = ranges
        .into_iter()
        .map(|range| pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key: range.key,
                range_end: range.range_end,
                prev_kv: true,
                ..Default::default()
            })),
        })
        .collect();
    let count = requests.len();
    let mut watch = client.watch.max_decoding_message_size(usize::MAX);
    let answers = watch.watch(tokio_stream::iter(requests)).await;
    let mut answers = answers.expect("a stream is opened").into_inner();
    for _ in 0..count {
        let answer = answers.message().await.expect("the stream stays open");
        assert!(answer.expect("a response to each request").created);
    }
    answers
}

/// Records the latency of each event, measured from the time when its change was scheduled to be
/// sent. A deletion has no value that would tell that time, and is left out.
pub async fn receive(
    mut answers: Streaming<pb::WatchResponse>,
    due: impl Fn(u64) -> Instant,
    latencies: Recorded,
) {
    while let Some(answer) = answers.message().await.expect("the stream stays open") {
        assert!(!answer.canceled, "{}", answer.cancel_reason);
        for event in answer.events {
            let value = event.kv.expect("an event has a key").value;
            if let Some(number) = value.first_chunk() {
                record(&latencies, due(u64::from_be_bytes(*number)));
            }
        }
    }
}

/// Lists all pods in pages, again and again.
pub async fn list_pages(kind: Kind, client: Client, latencies: Recorded) {
    let mut request = PODS.range(None);
    loop {
        let sent = Instant::now();
        if !read_page(kind, &client, &mut request).await {
            request = PODS.range(None);
        }
        record(&latencies, sent);
        sleep(PAGE_PAUSE).await;
    }
}

/// Reads the first page of a range, and removes its keys from the range. Returns whether more keys
/// follow.
pub async fn read_page(kind: Kind, client: &Client, range: &mut pb::RangeRequest) -> bool {
    range.limit = PAGE_KEYS;
    let page = retry(kind, || {
        let (mut kv, request) = (client.kv.clone(), range.clone());
        async move { kv.range(request).await }
    });
    let page = page.await.expect("a page is answered").into_inner();
    if let Some(last) = page.kvs.last() {
        range.key = [&last.key[..], b"\0"].concat().into();
    }
    page.more
}

/// Lists the config maps of some namespaces as a stream, again and again.
pub async fn list_streams(kind: Kind, client: Client, latencies: Recorded) {
    let kv = client.kv.max_decoding_message_size(usize::MAX);
    for first in (0..NAMESPACES).step_by(STREAM_NAMESPACES as usize).cycle() {
        let last = first + STREAM_NAMESPACES - 1;
        let request = pb::RangeRequest {
            range_end: CONFIG_MAPS.range(Some(last)).range_end,
            ..CONFIG_MAPS.range(Some(first))
        };
        let sent = Instant::now();
        let listed = retry(kind, || {
            let (mut kv, request) = (kv.clone(), request.clone());
            async move {
                let mut parts = kv.range_stream(request).await?.into_inner();
                while parts.message().await?.is_some() {}
                Ok(())
            }
        });
        listed.await.expect("the stream ends cleanly");
        record(&latencies, sent);
        sleep(STREAM_PAUSE).await;
    }
}
