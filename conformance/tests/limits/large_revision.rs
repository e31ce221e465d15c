//! Watches of a revision that is too large to be read at once.

use std::collections::BTreeMap;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use tokio::time::timeout;
use tonic::Streaming;

const KEYS: usize = 120;
const VALUE_BYTES: usize = 50_000;
const ANSWER_LIMIT: Duration = Duration::from_secs(60);
/// The numbers of each watch's keys: all, more than the server reads at once, a few, and one.
const SPANS: [(usize, usize); 4] = [(0, KEYS), (0, 60), (70, 73), (119, 120)];

fn key(number: usize) -> String {
    format!("k{number:03}")
}

/// The numbers of the keys, in the order of the transaction. No neighbours follow each other.
fn shuffled() -> impl Iterator<Item = usize> {
    (0..KEYS).map(|nth| nth * 37 % KEYS)
}

/// Opens a stream with a watch for each span. The IDs count from 0.
async fn watch(client: &mut Client, start_revision: i64) -> Streaming<pb::WatchResponse> {
    let requests = SPANS.map(|(first, end)| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key(first).into(),
            range_end: key(end).into(),
            start_revision,
            ..Default::default()
        })),
    });
    let stream = client.watch.watch(tokio_stream::iter(requests)).await;
    stream.expect("a stream is opened").into_inner()
}

async fn next(stream: &mut Streaming<pb::WatchResponse>) -> pb::WatchResponse {
    let response = timeout(ANSWER_LIMIT, stream.message()).await;
    let response = response.expect("each watch gets a response");
    response.expect("no error").expect("the stream goes on")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_watch_gets_all_its_events_also_if_they_are_not_in_key_order() {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan.flag("--max-request-bytes=8000000").start();
    let mut client = target.client().await;
    let mut live = watch(&mut client, 0).await;
    for _ in SPANS {
        assert!(next(&mut live).await.created);
    }
    let put = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: key(number).into(),
            value: vec![b'v'; VALUE_BYTES].into(),
            ..Default::default()
        })),
    };
    let txn = pb::TxnRequest {
        success: shuffled().map(put).collect(),
        ..Default::default()
    };
    client.kv.txn(txn).await.expect("the keys are written");
    assert_complete(live).await;
    assert_complete(watch(&mut client, 1).await).await;
}

/// Checks that each watch gets the revision in one response, in the order of the transaction.
async fn assert_complete(mut stream: Streaming<pb::WatchResponse>) {
    let mut waiting = BTreeMap::from_iter((0..).zip(SPANS));
    while !waiting.is_empty() {
        let response = next(&mut stream).await;
        if response.created {
            continue;
        }
        let (first, end) = waiting.remove(&response.watch_id).expect("one response");
        let expected = shuffled().filter(|it| (first..end).contains(it)).map(key);
        let keys = response.events.into_iter().filter_map(|it| it.kv);
        assert_eq!(
            Vec::from_iter(keys.map(|it| it.key)),
            Vec::from_iter(expected),
            "keys {first}..{end}"
        );
    }
}
