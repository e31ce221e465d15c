//! Compares the protocol behaviour of the client port with etcd: limits, compression, unknown
//! methods, deadlines, streams.

use bytes::Bytes;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::differential::inbox::WatchStream;
use sternpost_conformance::http2::{self, Http2Connection, frame};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait::until_async;
use sternpost_conformance::{binaries, command};
use sternpost_proto::etcdserverpb as pb;
use tonic::codec::CompressionEncoding;
use tonic::{Code, Request, Status};

use pb::request_op::Request as Op;
use pb::watch_request::RequestUnion;

/// Larger than `--max-request-bytes` plus gRPC's overhead, so the message is rejected before
/// decoding.
const OVER_GRPC: usize = 3 << 20;
/// If an event's value and its previous value both have this size, the event fills one fragment of
/// a watch response.
const HALF_FRAGMENT: usize = 480 << 10;
const KINDS: [Kind; 2] = [Kind::Sternpost, Kind::Etcd];

/// etcd 3.4 and 3.5 serve clients at their peer URLs, so such lists of endpoints exist. The load
/// outlasts several connections to the peer URL.
#[test]
fn a_client_with_a_peer_url_among_its_endpoints_is_served() {
    for kind in KINDS {
        let target = new_server(kind);
        let endpoints = format!(
            "--endpoints={},{}",
            target.endpoint(),
            target.peer_endpoint()
        );
        let load = [
            &endpoints,
            "--clients=8",
            "put",
            "--total=400",
            "--rate=200",
        ];
        let report = command::run(&binaries::benchmark(), &load).answer;
        let has_no_errors = report.contains("Requests/sec") && !report.contains("Error");
        assert!(has_no_errors, "{kind:?}: {report}");
    }
}

#[tokio::test]
async fn a_message_over_the_limit_is_refused_alike() {
    let mut refusals = Vec::new();
    for kind in KINDS {
        let target = new_server(kind);
        let put = put_of("k", vec![b'x'; OVER_GRPC]);
        let refused = target.client().await.kv.put(put).await;
        refusals.push(code_and_message(
            refused.expect_err("the message is too large"),
        ));
    }
    assert_eq!(refusals[0], refusals[1]);
    assert_eq!(refusals[0].0, Code::ResourceExhausted);
}

#[tokio::test]
async fn unknown_methods_and_services_are_refused_alike() {
    let paths = [
        "/etcdserverpb.KV/Nothing",
        "/etcdserverpb.Nothing/Range",
        "/nothing",
    ];
    let mut refusals = Vec::new();
    for kind in KINDS {
        let target = new_server(kind);
        let mut outcomes = Vec::new();
        for path in paths {
            outcomes.push(code_and_message(
                call(&target, path)
                    .await
                    .expect_err("the method is unknown"),
            ));
        }
        refusals.push(outcomes);
    }
    assert_eq!(refusals[0], refusals[1]);
}

#[tokio::test]
async fn only_gzip_requests_get_gzip_responses() {
    for kind in KINDS {
        let target = new_server(kind);
        let client = target.client().await;
        let mut plain = client.kv.accept_compressed(CompressionEncoding::Gzip);
        let mut kv = plain.clone().send_compressed(CompressionEncoding::Gzip);
        kv.put(put_of("k", vec![b'x'; 500_000]))
            .await
            .expect("a compressed put is read");
        let range = pb::RangeRequest {
            key: "k".into(),
            ..Default::default()
        };
        for (kv, is_gzip) in [(&mut kv, true), (&mut plain, false)] {
            let found = kv.range(range.clone()).await.expect("and read back");
            let has_gzip = found.metadata().contains_key("grpc-encoding");
            let bytes = found.get_ref().kvs[0].value.len();
            assert_eq!((has_gzip, bytes), (is_gzip, 500_000), "{}", target.name());
        }
    }
}

#[tokio::test]
async fn streams_that_are_reset_or_disconnected_count_as_canceled() {
    let calls: [(_, &[u8]); 2] = [
        ("Watch/Watch", b"\x0a\x03\x0a\x01k"),
        ("Lease/LeaseKeepAlive", b"\x08\x07"),
    ];
    for kind in KINDS {
        let target = new_server(kind);
        let mut client = Http2Connection::connect(target.endpoint(), &[]).expect("it listens");
        for is_reset in [true, false] {
            for (method, request) in calls {
                let stream = client
                    .begin(&format!("/etcdserverpb.{method}"))
                    .expect("a stream");
                client
                    .data(stream, &http2::message(request), 0)
                    .expect("it is sent");
                client.read_until(http2::DATA).expect("it is answered");
                if is_reset {
                    let cancel = frame(http2::RESET, 0, stream, &8_u32.to_be_bytes());
                    client.send(&cancel).expect("it is sent");
                }
            }
        }
        drop(client);
        let page = until_async(
            "all streams count as canceled",
            Duration::from_secs(20),
            || async {
                let page = target.get("/metrics").body;
                let canceled = page
                    .lines()
                    .filter(|line| line.contains("\"Canceled\"") && line.ends_with(" 2"));
                (canceled.count() == calls.len()).then_some(page)
            },
        );
        let page = page.await;
        let mut failures = page
            .lines()
            .filter(|line| line.starts_with("etcd_network_server_stream_failures"));
        assert!(
            failures.all(|line| line.ends_with(" 0")),
            "{}",
            target.name()
        );
    }
}

/// The window updates of a slow client arrive after the server has written its last byte.
#[tokio::test]
async fn a_response_in_flight_survives_a_shutdown() {
    let mut target = new_server(Kind::Sternpost);
    let put = target
        .client()
        .await
        .kv
        .put(put_of("k", vec![b'x'; 1 << 20]))
        .await;
    put.expect("a put is accepted");
    let mut client = Http2Connection::connect(target.endpoint(), &[]).expect("it listens");
    let stream = client
        .ask("/etcdserverpb.KV/Range", b"\x0a\x01k")
        .expect("it is sent");
    client.read_until(http2::HEADERS).expect("it is answered");
    let stopped = tokio::task::spawn_blocking(move || target.stop());
    let ping = client.read_until(http2::PING).expect("the shutdown begins");
    let more = |id| frame(http2::WINDOW_UPDATE, 0, id, &(2_u32 << 20).to_be_bytes());
    let answer = [
        frame(http2::PING, 1, 0, &ping.payload),
        more(0),
        more(stream),
    ];
    client.send(&answer.concat()).expect("it is sent");
    let mut pace = tokio::time::interval(Duration::from_millis(5));
    while client.read().expect("the trailers arrive").kind != http2::HEADERS {
        pace.tick().await;
        client.send(&more(0)).expect("the connection is open");
    }
    drop(client);
    stopped.await.expect("the server stops");
}

#[tokio::test]
async fn an_expired_deadline_is_reported_as_in_etcd() {
    let mut outcomes = Vec::new();
    for kind in KINDS {
        let target = new_server(kind);
        let mut client = target.client().await;
        let mut request = Request::new(put_of("k", vec![]));
        request.set_timeout(Duration::from_nanos(1));
        let late = client
            .kv
            .put(request)
            .await
            .expect_err("the deadline passed");
        outcomes.push(late.code());
    }
    assert!(
        outcomes
            .iter()
            .all(|code| matches!(code, Code::DeadlineExceeded | Code::Cancelled)),
        "{outcomes:?}"
    );
}

#[tokio::test]
async fn large_revisions_come_in_fragments() {
    for kind in KINDS {
        let target = new_server(kind);
        let mut client = target.client().await;
        for round in 0..2 {
            let puts = (0..3).map(|number| pb::RequestOp {
                request: Some(Op::RequestPut(put_of(
                    &format!("f{number}"),
                    vec![b'0' + round; HALF_FRAGMENT],
                ))),
            });
            let txn = pb::TxnRequest {
                success: puts.collect(),
                ..Default::default()
            };
            client
                .kv
                .txn(txn)
                .await
                .expect("three fit into one request");
        }
        let create = pb::WatchCreateRequest {
            key: "f".into(),
            range_end: "g".into(),
            start_revision: 3,
            prev_kv: true,
            fragment: true,
            ..Default::default()
        };
        let (events, fragments) = read_events(&mut client, create, 3).await;
        assert_eq!(events, 3, "{}", target.name());
        assert!(fragments > 1, "{}: {fragments} fragments", target.name());
    }
}

#[tokio::test]
async fn a_half_closed_watch_still_delivers_events() {
    for kind in KINDS {
        let target = new_server(kind);
        let mut client = target.client().await;
        let create = watch_request(pb::WatchCreateRequest {
            key: "h".into(),
            ..Default::default()
        });
        // The client closes its side of the stream after this message.
        let replies = client.watch.watch(tokio_stream::iter([create])).await;
        let mut replies = replies.expect("a watch is accepted").into_inner();
        let created = replies.message().await.expect("the stream is open");
        assert!(
            created.is_some_and(|reply| reply.created),
            "{}",
            target.name()
        );
        client
            .kv
            .put(put_of("h", vec![]))
            .await
            .expect("a put is accepted");
        let event = replies.message().await.expect("the stream is still open");
        assert_eq!(
            event.map(|reply| reply.events.len()),
            Some(1),
            "{}",
            target.name()
        );
    }
}

/// After a compaction has canceled a watch, etcd keeps the watch registered and stops answering
/// progress requests on its stream. Sternpost doesn't imitate that (docs/reference/compat.md).
#[tokio::test]
async fn a_watch_that_a_compaction_canceled_is_gone() {
    let target = new_server(Kind::Sternpost);
    let mut client = target.client().await;
    for _ in 0..5 {
        client
            .kv
            .put(put_of("c", vec![]))
            .await
            .expect("a put is accepted");
    }
    let compaction = pb::CompactionRequest {
        revision: 5,
        physical: true,
    };
    client
        .kv
        .compact(compaction)
        .await
        .expect("compaction is accepted");
    let stream = WatchStream::open(&client);
    let create = |start_revision| {
        stream.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "c".into(),
            start_revision,
            watch_id: 5,
            ..Default::default()
        }));
    };
    create(2);
    assert!(answer(&stream).await.created);
    let canceled = answer(&stream).await;
    assert_eq!((canceled.canceled, canceled.compact_revision), (true, 5));
    create(6);
    let again = answer(&stream).await;
    assert!(
        again.created && !again.canceled,
        "the id is free again: {again:?}"
    );
    let ask = || stream.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    let progress = stream
        .inbox
        .progress(6, ask)
        .await
        .expect("progress is answered");
    assert_eq!(progress.watch_id, -1);
}

#[tokio::test]
async fn an_expired_lease_deletes_its_keys_in_one_revision() {
    for kind in KINDS {
        let target = new_server(kind);
        let mut client = target.client().await;
        let grant = pb::LeaseGrantRequest { ttl: 1, id: 9 };
        client
            .lease
            .lease_grant(grant)
            .await
            .expect("a grant is accepted");
        for key in ["e3", "e1", "e2"] {
            let put = pb::PutRequest {
                lease: 9,
                ..put_of(key, vec![])
            };
            client.kv.put(put).await.expect("a put is accepted");
        }
        let stream = WatchStream::open(&client);
        stream.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "e".into(),
            range_end: "f".into(),
            start_revision: 2,
            ..Default::default()
        }));
        answer(&stream).await;
        let events = stream.inbox.events(0, 6).await;
        let of = |number: usize| events[number].kv.clone().unwrap_or_default();
        let keys = [of(3).key, of(4).key, of(5).key];
        assert_eq!(
            keys,
            ["e1", "e2", "e3"].map(Bytes::from),
            "{}",
            target.name()
        );
        assert!(
            (3..6).all(|number| of(number).mod_revision == 5),
            "{}",
            target.name()
        );
    }
}

/// Reads until `count` events have arrived. Returns the numbers of events and of responses.
async fn read_events(
    client: &mut Client,
    create: pb::WatchCreateRequest,
    count: usize,
) -> (usize, usize) {
    let requests = futures_util::StreamExt::chain(
        tokio_stream::iter([watch_request(create)]),
        futures_util::stream::pending(),
    );
    let replies = client.watch.watch(requests).await;
    let mut replies = replies.expect("a watch is accepted").into_inner();
    let (mut events, mut responses) = (0, 0);
    while events < count {
        let reply = replies.message().await.expect("the stream is open");
        let reply = reply.expect("the stream goes on");
        if reply.created {
            continue;
        }
        events += reply.events.len();
        responses += 1;
        assert_eq!(
            reply.fragment,
            events < count,
            "every response but the last is marked as a fragment"
        );
    }
    (events, responses)
}

async fn answer(stream: &WatchStream) -> pb::WatchResponse {
    stream.inbox.control().await.expect("an answer comes")
}

async fn call(target: &Target, path: &'static str) -> Result<(), Status> {
    let address = format!("http://{}", target.endpoint());
    let channel = tonic::transport::Endpoint::from_shared(address).expect("a URL");
    let channel = channel.connect().await.expect("the server listens");
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.expect("the connection is open");
    let codec = tonic_prost::ProstCodec::<pb::RangeRequest, pb::RangeResponse>::default();
    let path = tonic::codegen::http::uri::PathAndQuery::from_static(path);
    grpc.unary(Request::new(pb::RangeRequest::default()), path, codec)
        .await?;
    Ok(())
}

fn watch_request(create: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

fn put_of(key: &str, value: Vec<u8>) -> pb::PutRequest {
    pb::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.into(),
        ..Default::default()
    }
}

fn code_and_message(status: Status) -> (Code, String) {
    (status.code(), status.message().to_owned())
}

fn new_server(kind: Kind) -> Target {
    Plan::new(kind).without_fsync().start()
}
