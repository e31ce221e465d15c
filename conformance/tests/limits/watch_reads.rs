//! Tests watches that need many reads from disk. The reads must not block other requests.

use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use sternpost_proto::mvccpb::Event;
use tokio::time::timeout;
use tonic::Streaming;

const KEYS: u8 = 100;
/// Values of this size are stored in blob files, which a put doesn't read.
const VALUE_BYTES: usize = 16 << 10;
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_values_of_new_events() {
    let (faults, target) = start_with_held_values().await;
    let mut client = target.client().await;
    let watch = watch(&mut client, 0).await;
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    let deleted = timeout(ANSWER_LIMIT, client.kv.delete_range(delete)).await;
    deleted.expect("not blocked").expect("keys are deleted");
    let events = receive_after_held_reads(&faults, client, watch).await;
    for (number, event) in (0..).zip(events) {
        assert_eq!(
            event.prev_kv.expect("a previous value").value,
            value(number)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_from_the_history() {
    let (faults, target) = start_with_held_values().await;
    let mut client = target.client().await;
    let watch = watch(&mut client, 1).await;
    let events = receive_after_held_reads(&faults, client, watch).await;
    for (number, event) in (0..).zip(events) {
        assert_eq!(event.kv.expect("a key").value, value(number));
    }
}

fn value(number: u8) -> Vec<u8> {
    vec![number; VALUE_BYTES]
}

/// Starts a server with keys whose values are only on disk, where reads of them block.
async fn start_with_held_values() -> (Faults, Target) {
    let faults = Faults::new();
    let plan = Plan::new(Kind::Sternpost).environment(faults.environment());
    let mut target = plan.start();
    let mut client = target.client().await;
    for number in 0..KEYS {
        let put = pb::PutRequest {
            key: vec![b'k', number].into(),
            value: value(number).into(),
            ..Default::default()
        };
        client.kv.put(put).await.expect("a put is answered");
    }
    target.stop();
    target.restart();
    faults.arm(Fault::HoldReads, ".blob");
    (faults, target)
}

async fn watch(client: &mut Client, start_revision: i64) -> Streaming<pb::WatchResponse> {
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let answers = client.watch.watch(tokio_stream::iter([request])).await;
    let mut answers = answers.expect("a stream is opened").into_inner();
    let answer = answers.message().await.expect("the stream stays open");
    assert!(answer.expect("a create is answered").created);
    answers
}

/// Checks the server while a read is blocked. Then lets the reads go on, and returns an event for
/// each key.
async fn receive_after_held_reads(
    faults: &Faults,
    mut client: Client,
    mut watch: Streaming<pb::WatchResponse>,
) -> Vec<Event> {
    faults.wait_hits(1).await;
    // This request uses the connection of the watch, and therefore its RPC thread.
    let range = pb::RangeRequest {
        key: "other".into(),
        ..Default::default()
    };
    let answer = timeout(ANSWER_LIMIT, client.kv.range(range)).await;
    answer.expect("not blocked").expect("a range is answered");
    faults.disarm();
    let mut events = Vec::new();
    while events.len() < usize::from(KEYS) {
        let answer = watch.message().await.expect("the stream stays open");
        events.extend(answer.expect("the stream goes on").events);
    }
    events
}
