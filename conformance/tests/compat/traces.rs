//! Distributed tracing: spans and sampling compared with etcd's, the stages of a request, and a
//! collector that fails. Every server exports to a loopback port of its own test.

use std::net::TcpListener;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::collector::{Collector, Span};
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{cluster, wait};
use sternpost_proto::etcdserverpb::{self as pb, request_op, watch_request::RequestUnion};
use tonic::Request;

const CALLER: &str = "00f067aa0ba902b7";
const VALUE: &str = "a-value-that-stays-private";
const PUT: &str = "etcdserverpb.KV/Put";
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn spans_have_etcds_names_and_attributes() {
    let mut results = Vec::new();
    for kind in [Kind::Sternpost, Kind::Etcd] {
        let collector = Collector::start();
        let target = plan(kind, collector.endpoint())
            .flag("--distributed-tracing-instance-id=m1")
            .start();
        call_kv(&mut target.client().await).await;
        call_lease_and_watch(&mut target.client().await).await;
        let mut lines = Vec::new();
        for trace in 1..=11 {
            let call = call_span(&collector, trace);
            let request = collector.wait_for("the request's span", |span| span.parent == call.id);
            for mut span in [call, request] {
                span.attributes
                    .retain(|name, _| !name.starts_with("server."));
                let service =
                    ["service.name", "service.instance.id"].map(|key| &span.resource[key]);
                lines.push(format!(
                    "{:?}",
                    (service, span.name, span.kind, span.failed, span.attributes)
                ));
            }
        }
        assert!(!collector.text().contains(VALUE));
        results.push(lines);
    }
    for (ours, reference) in results[0].iter().zip(&results[1]) {
        assert_eq!(ours, reference);
    }
}

#[tokio::test]
async fn the_callers_decision_overrides_the_sampling_rate() {
    let cases = [
        (0, vec!["sampled"]),
        (1_000_000, vec!["none", "malformed", "sampled"]),
    ];
    for (rate, expected) in cases {
        for kind in [Kind::Sternpost, Kind::Etcd] {
            let collector = Collector::start();
            let rate = format!("--distributed-tracing-sampling-rate={rate}");
            let target = plan(kind, collector.endpoint()).flag(&rate).start();
            let mut kv = target.client().await.kv;
            for request in [
                Request::new(put("none")),
                with_parent("00-x-y-01", put("malformed")),
                with_parent(&format!("00-{:032x}-{CALLER}-00", 2), put("unsampled")),
                traced(1, put("sampled")),
            ] {
                kv.put(request).await.unwrap();
            }
            call_span(&collector, 1);
            let spans = collector.spans();
            let keys: Vec<_> = spans
                .iter()
                .filter_map(|span| span.attributes.get("key"))
                .collect();
            assert_eq!(keys, expected, "{kind:?} {rate}");
        }
    }
}

#[tokio::test]
async fn leader_and_followers_show_the_stages_of_a_request() {
    let collector = Collector::start();
    let plan = cluster::Plan::new(Kind::Sternpost, 3).environment(quick_export());
    let cluster = collector
        .flags(0)
        .iter()
        .fold(plan, |plan, flag| plan.flag(flag))
        .start();
    for nth in 0..3 {
        let mut kv = cluster.client(nth).kv;
        kv.put(traced(10 + nth, put("k"))).await.unwrap();
        kv.range(traced(20 + nth, range(0))).await.unwrap();
        assert_eq!(
            outline(&collector, &call_span(&collector, 10 + nth)),
            "etcdserverpb.KV/Put(put(propose(queue log_sync commit apply)))"
        );
        assert_eq!(
            outline(&collector, &call_span(&collector, 20 + nth)),
            "etcdserverpb.KV/Range(range(read_index read))"
        );
    }
}

#[tokio::test]
async fn a_delay_appears_in_the_span_of_its_stage() {
    for (failpoint, stage) in [("raftBeforeSave", "log_sync"), ("beforeCommit", "apply")] {
        let collector = Collector::start();
        let mut variables = quick_export();
        let delay = format!("{failpoint}=sleep(\"50ms\")");
        variables.push(("GOFAIL_FAILPOINTS".to_owned(), delay.into()));
        let target = plan(Kind::Sternpost, collector.endpoint())
            .environment(variables)
            .start();
        target
            .client()
            .await
            .kv
            .put(traced(1, put("k")))
            .await
            .unwrap();
        let span = collector.wait_for(stage, |span| span.name == stage);
        assert!(span.nanos.end - span.nanos.start >= 45_000_000, "{span:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_binary_key_is_cut_and_exported_at_shutdown() {
    let collector = Collector::start();
    // On a busy machine, the last export can miss its second.
    let flushed = || async {
        let hourly = vec![("OTEL_BSP_SCHEDULE_DELAY".to_owned(), "3600000".into())];
        let mut target = plan(Kind::Sternpost, collector.endpoint())
            .environment(hourly)
            .start();
        let request = pb::PutRequest {
            key: vec![0xff; 100_000].into(),
            ..Default::default()
        };
        let mut kv = target.client().await.kv;
        kv.put(traced(1, request)).await.unwrap();
        target.stop();
        collector.spans().pop()
    };
    wait::until_async("a shutdown exports spans", LIMIT, flushed).await;
    let span = collector.wait_for("the put", |span| span.name == "put");
    assert_eq!(span.attributes["key"], "\u{fffd}".repeat(512));
}

#[tokio::test]
async fn export_resumes_when_the_collector_is_back() {
    let port = ReservedPort::on("127.0.0.1");
    let target = plan(Kind::Sternpost, &port.endpoint()).start();
    let mut kv = target.client().await.kv;
    kv.put(traced(1, put("k"))).await.unwrap();
    wait::until("the failure is logged", LIMIT, || {
        target.log_text().find("tracing: export failed")
    });
    let collector = Collector::on(TcpListener::bind(port.endpoint()).unwrap());
    let arrives = || async {
        kv.clone().put(traced(2, put("k"))).await.unwrap();
        collector.spans().pop()
    };
    wait::until_async("a span arrives", LIMIT, arrives).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_collector_holds_up_neither_requests_nor_shutdown() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut target = overflow_queue(&silent).await;
    target.stop();
    assert!(
        target
            .log_text()
            .contains("did not take the last spans in time")
    );
}

#[tokio::test]
async fn spans_beyond_the_queue_are_dropped() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = overflow_queue(&silent).await;
    let (collector, kv) = (Collector::on(silent), target.client().await.kv);
    let drained = || async {
        kv.clone().range(traced(2, range(0))).await.unwrap();
        collector
            .spans()
            .into_iter()
            .find(|span| span.name == "range")
    };
    wait::until_async("the queue drains", LIMIT, drained).await;
    let kept = collector
        .spans()
        .iter()
        .filter(|span| span.name == PUT)
        .count();
    assert!((1..50).contains(&kept), "{kept} of 100 calls");
}

/// Starts a server, and makes ten times as many spans as its queue holds.
async fn overflow_queue(collector: &TcpListener) -> Target {
    let mut variables = quick_export();
    variables.push(("OTEL_BSP_MAX_QUEUE_SIZE".to_owned(), "70".into()));
    let address = collector.local_addr().expect("it is bound").to_string();
    let target = plan(Kind::Sternpost, &address)
        .environment(variables)
        .start();
    let mut kv = target.client().await.kv;
    for _ in 0..100 {
        kv.put(traced(1, put("k"))).await.expect("a put succeeds");
    }
    target
}

fn plan(kind: Kind, collector: &str) -> Plan {
    Plan::new(kind)
        .without_fsync()
        .environment(quick_export())
        .flag("--enable-distributed-tracing=true")
        .flag(&format!("--distributed-tracing-address={collector}"))
}

fn quick_export() -> Vec<(String, std::path::PathBuf)> {
    vec![("OTEL_BSP_SCHEDULE_DELAY".to_owned(), "20".into())]
}

/// Makes the traces 1 to 7.
async fn call_kv(Client { kv, .. }: &mut Client) {
    kv.put(traced(1, put("k"))).await.expect("put");
    kv.range(traced(2, range(0))).await.expect("range");
    kv.range(traced(3, range(99)))
        .await
        .expect_err("a future revision");
    let mut chunks = kv
        .range_stream(traced(4, range(0)))
        .await
        .expect("stream")
        .into_inner();
    while chunks.message().await.expect("a chunk").is_some() {}
    let request = Some(request_op::Request::RequestPut(put("t")));
    let txn = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "c".into(),
            ..Default::default()
        }],
        success: vec![pb::RequestOp { request }],
        failure: Vec::new(),
    };
    kv.txn(traced(5, txn)).await.expect("txn");
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    kv.delete_range(traced(6, delete)).await.expect("delete");
    let compact = pb::CompactionRequest {
        revision: 2,
        physical: true,
    };
    kv.compact(traced(7, compact)).await.expect("compact");
}

/// Makes the traces 8 to 11.
async fn call_lease_and_watch(Client { lease, watch, .. }: &mut Client) {
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    lease.lease_grant(traced(8, grant)).await.expect("grant");
    let renew = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
    let mut renewals = lease
        .lease_keep_alive(traced(9, renew))
        .await
        .expect("renew")
        .into_inner();
    while renewals.message().await.expect("a renewal").is_some() {}
    lease
        .lease_revoke(traced(10, pb::LeaseRevokeRequest { id: 7 }))
        .await
        .expect("revoke");
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        prev_kv: true,
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let requests = tokio_stream::once(pb::WatchRequest { request_union });
    let mut events = watch
        .watch(traced(11, requests))
        .await
        .expect("watch")
        .into_inner();
    events.message().await.expect("the watch is created");
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: VALUE.into(),
        ..Default::default()
    }
}

fn range(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 5,
        revision,
        ..Default::default()
    }
}

fn traced<Q>(trace: usize, message: Q) -> Request<Q> {
    with_parent(&format!("00-{trace:032x}-{CALLER}-01"), message)
}

fn with_parent<Q>(parent: &str, message: Q) -> Request<Q> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert("traceparent", parent.parse().expect("it is ASCII"));
    request
}

fn call_span(collector: &Collector, trace: usize) -> Span {
    let trace = format!("{trace:032x}");
    collector.wait_for(&trace, |span| span.trace == trace && span.parent == CALLER)
}

/// The names of a span and its descendants. Children must follow each other within their parent.
fn outline(collector: &Collector, span: &Span) -> String {
    let (mut time, mut children) = (span.nanos.start, Vec::new());
    for child in collector.children(span) {
        assert!(
            [time, child.nanos.start, child.nanos.end, span.nanos.end].is_sorted(),
            "{child:?}"
        );
        time = child.nanos.end;
        children.push(outline(collector, &child));
    }
    if children.is_empty() {
        span.name.clone()
    } else {
        format!("{}({})", span.name, children.join(" "))
    }
}
