//! Tests of the Watch service.

use super::*;
use crate::{
    actor::Actor,
    member::NodeObserver,
    watch::{
        hub::{HubOptions, Hubs},
        response::Response,
        session::End,
        stream::{Ended, WatchStream},
    },
};
use bytes::Bytes;
use futures_util::{StreamExt, future::join_all, stream};
use pb::{watch_client::WatchClient, watch_request::RequestUnion};
use std::convert::Infallible;
use sternpost_proto::mvccpb;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming};

/// A watch stream with the sender for its requests.
struct TestStream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl TestStream {
    async fn open(client: &mut WatchClient<Port>) -> Self {
        let (requests, receiver) = mpsc::channel(64);
        let request = Request::new(ReceiverStream::new(receiver));
        let responses = client.watch(request).await.unwrap().into_inner();
        Self {
            requests,
            responses,
        }
    }

    async fn ask(&self, request: RequestUnion) {
        let request_union = Some(request);
        self.requests
            .send(pb::WatchRequest { request_union })
            .await
            .unwrap();
    }

    async fn progress(&self) {
        self.ask(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
            .await;
    }

    async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let next = timeout(TIMEOUT, self.responses.next()).await;
        next.expect("a response in time").expect("no end")
    }

    /// Creates a watch and waits for the confirmation.
    async fn create(&mut self, create: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.ask(RequestUnion::CreateRequest(create)).await;
        let created = self.next().await.unwrap();
        assert!(created.created && !created.canceled, "{created:?}");
        created
    }

    /// The next `count` events.
    async fn events(&mut self, count: usize) -> Vec<mvccpb::Event> {
        let mut events = Vec::new();
        while events.len() < count {
            events.extend(self.next().await.unwrap().events);
        }
        assert_eq!(events.len(), count, "received too many events");
        events
    }
}

fn all_keys() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        range_end: Bytes::from_static(&[0]),
        ..Default::default()
    }
}

fn key(key: impl Into<Bytes>) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: key.into(),
        ..Default::default()
    }
}

fn mod_revisions(events: &[mvccpb::Event]) -> Vec<i64> {
    events
        .iter()
        .map(|event| event.kv.as_ref().unwrap().mod_revision)
        .collect()
}

impl TestServer {
    fn watch_client(&self) -> WatchClient<Port> {
        WatchClient::new(Port::new(&self.services, &self.stopping))
    }

    async fn watch(&self) -> TestStream {
        TestStream::open(&mut self.watch_client()).await
    }

    /// Waits until the gauges have these numbers of streams and watchers.
    async fn wait_for_gauges(&self, streams: i64, watchers: i64) {
        let watch = &self.member.metrics.watch;
        let reached = async {
            while (watch.streams.get(), watch.watchers.get()) != (streams, watchers) {
                tokio::task::yield_now().await;
            }
        };
        timeout(TIMEOUT, reached).await.expect("gauges in time");
    }
}

#[tokio::test]
async fn an_event_has_all_its_fields() {
    let mut server = TestServer::start().await;
    let mut test_stream = server.watch().await;
    let create = pb::WatchCreateRequest {
        prev_kv: true,
        ..key("a")
    };
    let created = test_stream.create(create).await;
    assert_eq!((created.watch_id, revision(&created.header)), (0, 1));
    server.put("a", "1").await.unwrap();
    server.put("a", "2").await.unwrap();
    let first = test_stream.next().await.unwrap();
    let second = test_stream.next().await.unwrap();
    let header = second.header.unwrap();
    assert_eq!(
        (header.cluster_id, header.member_id, header.revision),
        (CLUSTER_ID, MEMBER_ID, 3)
    );
    assert_eq!(header.raft_term, server.member.node.term());
    let pair = |value: &str, mod_revision, version| mvccpb::KeyValue {
        key: "a".into(),
        create_revision: 2,
        mod_revision,
        version,
        value: value.to_owned().into(),
        lease: 0,
    };
    let event = |kv, prev_kv| mvccpb::Event {
        r#type: 0,
        kv: Some(kv),
        prev_kv,
    };
    assert_eq!(first.events, [event(pair("1", 2, 1), None)]);
    let before = Some(pair("1", 2, 1));
    assert_eq!(second.events, [event(pair("2", 3, 2), before)]);
    server.stop().await;
}

/// A leader delays the commits of a member that reports no waiters.
#[tokio::test]
async fn a_waiting_call_is_reported_once_and_a_watcher_each_time() {
    let server = TestServer::start().await;
    let member = &server.member;
    let observer = NodeObserver::new(&member.config, &member.metrics, &member.role);
    let two_heartbeats = || [observer.take_has_waiters(), observer.take_has_waiters()];
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    member.wait_applied(0, deadline).await.unwrap();
    assert_eq!(two_heartbeats(), [true, false]);
    let mut test_stream = server.watch().await;
    test_stream.create(key("a")).await;
    server.wait_for_gauges(1, 1).await;
    assert_eq!(two_heartbeats(), [true, true]);
    server.stop().await;
}

#[tokio::test]
async fn half_closing_the_requests_does_not_end_the_watch() {
    let mut server = TestServer::start().await;
    let mut test_stream = server.watch().await;
    test_stream.create(key("a")).await;
    let (closed, _) = mpsc::channel(1);
    drop(std::mem::replace(&mut test_stream.requests, closed));
    server.put("a", "1").await.unwrap();
    server.put("a", "2").await.unwrap();
    assert_eq!(mod_revisions(&test_stream.events(2).await), [2, 3]);
    server.stop().await;
}

#[tokio::test]
async fn progress_covers_writes_acknowledged_before_the_request() {
    let mut server = TestServer::start().await;
    let mut test_stream = server.watch().await;
    test_stream.create(all_keys()).await;
    for turn in 0..100 {
        let put = revision(&server.put("a", "1").await.unwrap().header);
        test_stream.progress().await;
        let events = test_stream.next().await.unwrap();
        assert_eq!(mod_revisions(&events.events), [put], "turn {turn}");
        let progress = test_stream.next().await.unwrap();
        assert_eq!(progress.watch_id, -1);
        assert_eq!(
            (progress.events.len(), revision(&progress.header)),
            (0, put)
        );
    }
    server.stop().await;
}

/// While writes are in progress, some watchers start at the current revision and others at past
/// revisions. Each watcher must receive its start revision and every later revision, once and in
/// order.
#[tokio::test]
async fn no_gap_and_no_repetition_while_others_write() {
    const WRITES: i64 = 600;
    let server = TestServer::start().await;
    let mut kv = server.kv.clone();
    let (stop_at, mut client) = (1 + WRITES, server.watch_client());
    let writer = async {
        for number in 0..WRITES {
            let request = pb::PutRequest {
                key: format!("k{}", number % 7).into(),
                value: number.to_string().into(),
                ..Default::default()
            };
            kv.put(request).await.unwrap();
        }
    };
    let watchers = async {
        let mut test_streams = Vec::new();
        for start_revision in (0..40).map(|number| if number % 2 == 0 { 0 } else { 2 + number }) {
            let mut test_stream = TestStream::open(&mut client).await;
            let create = pb::WatchCreateRequest {
                start_revision,
                ..all_keys()
            };
            let created = test_stream.create(create).await;
            let first = match start_revision {
                0 => revision(&created.header) + 1,
                from => from,
            };
            test_streams.push((first, test_stream));
        }
        join_all(
            test_streams
                .into_iter()
                .map(|(first, mut test_stream)| async move {
                    let count = usize::try_from(stop_at - first + 1).unwrap();
                    let expected: Vec<i64> = (first..=stop_at).collect();
                    assert_eq!(mod_revisions(&test_stream.events(count).await), expected);
                }),
        )
        .await
    };
    tokio::join!(writer, watchers);
    server.stop().await;
}

/// A watch that is far behind doesn't read the history up to the next change of its keys.
#[tokio::test]
async fn a_watch_that_skips_a_quiet_stretch_gets_the_very_next_event() {
    // More than two turns read.
    const QUIET_REVISIONS: usize = 2010;
    let mut server = TestServer::start().await;
    let mut written = Vec::new();
    let quiet = vec!["other"; QUIET_REVISIONS];
    for key in [&["a"][..], &quiet, &["a", "b", "a", "c"]].concat() {
        written.push((key, revision(&server.put(key, "").await.unwrap().header)));
    }
    // The watches start at the event before the stretch, or just after it.
    for (start, first, end) in [(0, "a", "b"), (1, "a", ""), (0, "b", "d"), (0, "c", "")] {
        let mut test_stream = server.watch().await;
        let create = pb::WatchCreateRequest {
            range_end: end.into(),
            start_revision: written[start].1,
            ..key(first)
        };
        test_stream.create(create).await;
        let expected: Vec<i64> = written[start..]
            .iter()
            .filter(|(key, _)| *key == first || (first..end).contains(key))
            .map(|(_, revision)| *revision)
            .collect();
        let mut received = Vec::new();
        while received.last() < expected.last() {
            received.extend(mod_revisions(&test_stream.next().await.unwrap().events));
        }
        assert_eq!(received, expected, "{first}..{end}");
    }
    server.stop().await;
}

#[tokio::test]
async fn ten_thousand_watches_on_one_stream() {
    const WATCHES: i64 = 10_000;
    let mut server = TestServer::start().await;
    let TestStream {
        requests,
        mut responses,
    } = server.watch().await;
    let ask = async {
        for number in 0..WATCHES {
            let create = match number % 2 {
                0 => key(format!("key{number:05}")),
                _ => pb::WatchCreateRequest {
                    range_end: format!("key{number:05}0").into(),
                    ..key(format!("key{number:05}"))
                },
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            requests
                .send(pb::WatchRequest { request_union })
                .await
                .unwrap();
        }
    };
    let answers = async {
        for number in 0..WATCHES {
            let created = responses.next().await.unwrap().unwrap();
            assert!(created.created);
            assert_eq!(created.watch_id, number);
        }
    };
    tokio::join!(ask, answers);
    server.wait_for_gauges(1, WATCHES).await;
    let mut test_stream = TestStream {
        requests,
        responses,
    };
    for number in [0, 1, 4_999, 5_000, 9_999] {
        server.put(&format!("key{number:05}"), "1").await.unwrap();
        let response = test_stream.next().await.unwrap();
        assert_eq!((response.watch_id, response.events.len()), (number, 1));
    }
    test_stream.progress().await;
    assert_eq!(test_stream.next().await.unwrap().watch_id, -1);
    drop(test_stream);
    server.wait_for_gauges(0, 0).await;
    server.stop().await;
}

#[tokio::test]
async fn ten_thousand_streams() {
    const STREAMS: usize = 10_000;
    let mut server = TestServer::start().await;
    let mut client = server.watch_client();
    let mut test_streams = Vec::new();
    for _ in 0..STREAMS {
        let mut test_stream = TestStream::open(&mut client).await;
        test_stream.create(key("a")).await;
        test_streams.push(test_stream);
    }
    server.wait_for_gauges(STREAMS as i64, STREAMS as i64).await;
    let put = revision(&server.put("a", "1").await.unwrap().header);
    for test_stream in &mut test_streams {
        assert_eq!(mod_revisions(&test_stream.events(1).await), [put]);
    }
    drop(test_streams);
    server.wait_for_gauges(0, 0).await;
    server.stop().await;
}

#[tokio::test]
async fn slow_client_does_not_delay_other_watchers() {
    const PUTS: usize = 700;
    let value = "v".repeat(64 << 10);
    let mut server = TestServer::start().await;
    let mut client = server.watch_client();
    let mut idle = TestStream::open(&mut client).await;
    let mut busy = TestStream::open(&mut client).await;
    idle.create(all_keys()).await;
    busy.create(all_keys()).await;
    for number in 0..PUTS {
        server.put(&format!("k{number}"), &value).await.unwrap();
        busy.events(1).await;
    }
    let watch = &server.member.metrics.watch;
    assert_eq!(watch.slow_watchers.get(), 1, "44 MiB don't fit its queue");
    let waiting = watch.pending_events.get();
    assert!((400..600).contains(&waiting), "{waiting} events of 64 KiB");

    let mut events = Vec::new();
    while events.len() < PUTS {
        events.extend(mod_revisions(&idle.next().await.unwrap().events));
    }
    let expected: Vec<i64> = (2..).take(PUTS).collect();
    assert_eq!(events, expected);
    server.put("again", "1").await.unwrap();
    assert_eq!(idle.events(1).await.len(), 1, "it is synced again");
    server.stop().await;
}

#[tokio::test]
async fn compacted_start_revision_cancels_the_watch_after_creation() {
    let mut server = TestServer::start().await;
    for value in ["1", "2", "3"] {
        server.put("a", value).await.unwrap();
    }
    let compact = pb::CompactionRequest {
        revision: 3,
        physical: false,
    };
    server.kv.compact(compact).await.unwrap();
    let mut test_stream = server.watch().await;
    let create = pb::WatchCreateRequest {
        start_revision: 2,
        ..key("a")
    };
    test_stream.create(create).await;
    let canceled = test_stream.next().await.unwrap();
    assert!(canceled.canceled && !canceled.created);
    assert_eq!(
        (canceled.compact_revision, revision(&canceled.header)),
        (3, 0)
    );
    assert_eq!(canceled.cancel_reason, "");
    server.stop().await;
}

#[tokio::test]
async fn idle_watches_get_requested_progress_notifications() {
    let mut server = TestServer::with(Config {
        watch_progress_notify_interval: Duration::from_millis(1),
        ..config()
    })
    .await;
    let mut test_stream = server.watch().await;
    let create = pb::WatchCreateRequest {
        progress_notify: true,
        ..key("a")
    };
    test_stream.create(create).await;
    server.put("b", "1").await.unwrap();
    let mut reported = 0;
    while reported < 2 {
        let progress = test_stream.next().await.unwrap();
        assert_eq!((progress.watch_id, progress.events.len()), (0, 0));
        reported = revision(&progress.header);
    }
    server.stop().await;
}

#[tokio::test]
async fn node_shutdown_ends_all_streams() {
    let server = TestServer::start().await;
    let mut test_stream = server.watch().await;
    test_stream.create(key("a")).await;
    server.stop().await;
    assert_refused(test_stream.next().await, ApiError::Stopped);
}

#[tokio::test]
async fn a_stream_that_needs_a_leader_ends_without_one() {
    let directory = tempfile::tempdir().unwrap();
    let members = (0..3).map(|number| founder(MEMBER_ID + number)).collect();
    let node = RaftNode::open(options(
        directory.path(),
        &config(),
        members,
        Panics::default(),
    ))
    .unwrap();
    let hub_options = HubOptions {
        fragment_bytes: 1 << 20,
        election_timeout: Duration::from_millis(20),
    };
    let hubs = Hubs::new(
        node.clone(),
        Metrics::default(),
        hub_options,
        &crate::memory::MemoryPool::new(1 << 30),
    );
    let open = |require_leader| {
        let requests = stream::pending::<Result<pb::WatchRequest, Infallible>>();
        WatchStream::open(
            hubs.current(),
            Actor::System,
            requests,
            require_leader,
            TIMEOUT,
        )
    };
    let (mut plain, mut needs_leader) = (open(false), open(true));
    let end = timeout(TIMEOUT, needs_leader.next())
        .await
        .unwrap()
        .unwrap();
    assert!(matches!(end, Err(Ended::Server(End::NoLeader))));
    assert!(futures_util::poll!(plain.next()).is_pending());
    node.shutdown().await;
    let end = timeout(TIMEOUT, plain.next()).await.unwrap().unwrap();
    assert!(matches!(end, Err(Ended::Server(End::Stopped))));
}

#[tokio::test]
async fn prolonged_leader_absence_is_signalled() {
    let server = TestServer::without_quorum();
    server.leaderless().await;
    server.stop().await;
}

/// The pool holds only one of the two responses with previous values.
#[tokio::test]
async fn a_response_that_waits_for_a_slow_client_delays_no_other_watch() {
    let mut server = TestServer::start().await;
    let value = "v".repeat(100_000);
    for number in 0..60 {
        server.put(&format!("k{number}"), &value).await.unwrap();
    }
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    let deleted = server.kv.delete_range(delete).await.unwrap().into_inner();
    server.put("other", "").await.unwrap();
    let pool = crate::memory::MemoryPool::new(10 << 20);
    let hub_options = HubOptions {
        fragment_bytes: 1 << 20,
        election_timeout: TIMEOUT,
    };
    let node = server.member.node.clone();
    let hubs = Hubs::new(node, Metrics::default(), hub_options, &pool);
    let start_revision = deleted.header.unwrap().revision;
    let first_events = async |from: &'static str, end: &'static str| {
        let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            range_end: end.into(),
            start_revision,
            prev_kv: true,
            ..key(from)
        }));
        let requests = stream::iter([Ok::<_, Infallible>(pb::WatchRequest { request_union })]);
        let mut stream = WatchStream::open(hubs.current(), Actor::System, requests, false, TIMEOUT);
        loop {
            let batch = timeout(TIMEOUT, stream.next()).await.unwrap();
            let mut batch = batch.unwrap().unwrap();
            if let Some(events @ Response::Events(_)) = batch.responses.pop() {
                return events;
            }
        }
    };

    let unread = first_events("k", "l").await;
    let (waited, ()) = tokio::join!(first_events("k", "m"), async {
        timeout(TIMEOUT, pool.until_short()).await.unwrap();
        assert!(first_events("other", "").await.encoded_bytes() < 1000);
        assert!(pool.is_short());
        drop(unread);
    });
    assert!(waited.encoded_bytes() > 6_000_000);
    drop((waited, hubs));
    server.stop().await;
}

/// The watchdog closes stalled connections by this number.
#[tokio::test]
async fn a_large_event_counts_as_unsent_until_the_connection_asks_for_more() {
    let mut server = TestServer::start().await;
    let port = Port::new(&server.services, &server.stopping);
    let mut test_stream = TestStream::open(&mut WatchClient::new(port.clone())).await;
    test_stream.create(key("a")).await;
    for (bytes, expected) in [(100_000, 100_000..101_000), (10, 0..200)] {
        server.put("a", &"v".repeat(bytes)).await.unwrap();
        test_stream.events(1).await;
        let unsent = port.1.account.bytes(crate::memory::Use::Pinned);
        assert!(expected.contains(&unsent), "{bytes}: {unsent}");
    }
    server.stop().await;
}
