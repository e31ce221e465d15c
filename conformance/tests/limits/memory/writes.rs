//! The values that writes return or copy count towards `--sternpost-memory-limit`.

use futures_util::future::join_all;
use std::time::Duration;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_conformance::wait;
use sternpost_conformance::work::raw::{RawGrpcClient, framed};
use sternpost_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};
use tonic::Code;

const LIMIT_MIB: f64 = 256.0;

fn start() -> Target {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    plan.flag("--sternpost-memory-limit=256MiB").start()
}

fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let operations = requests
        .into_iter()
        .map(|it| pb::RequestOp { request: Some(it) });
    pb::TxnRequest {
        success: operations.collect(),
        ..Default::default()
    }
}

fn put(key: &str, bytes: usize) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    })
}

fn range(key: &'static str, range_end: &'static str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_reads_can_never_fit_is_refused() {
    let target = start();
    let mut kv = target.client().await.kv;
    let reads = vec![Request::RequestRange(range("own", "")); 100];
    let of_own_put = txn([put("own", 1_000_000), Request::RequestTxn(txn(reads))]);
    for key in 0..60 {
        kv.txn(txn([put(&format!("a{key}"), 1_000_000)]))
            .await
            .unwrap();
    }
    let sorted = Request::RequestRange(pb::RangeRequest {
        keys_only: true,
        sort_target: SortTarget::Value.into(),
        ..range("a", "b")
    });
    kv.txn(txn((0..60).map(|key| put(&format!("0{key}"), 1))))
        .await
        .unwrap();
    let largest_come_last = Request::RequestRange(pb::RangeRequest {
        sort_order: SortOrder::Descend.into(),
        limit: 60,
        ..range("0", "b")
    });
    let with_put = |read| txn([put("own", 1), read]);
    for request in [of_own_put, with_put(sorted), with_put(largest_come_last)] {
        let refused = kv.txn(request).await.unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    }
    assert_eq!(
        kv.range(range("own", "")).await.unwrap().into_inner().count,
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_to_small_writes_do_not_pile_up() {
    let target = start();
    let mut kv = target.client().await.kv;
    kv.txn(txn([put("large", 1_000_000)])).await.unwrap();
    let request = framed(&txn([
        put("small", 1),
        Request::RequestRange(range("large", "")),
    ]));
    let mut unread = Vec::new();
    for _ in 0..20 {
        let client = RawGrpcClient::connect(target.endpoint()).await;
        unread.extend((0..25).map(|_| {
            let (mut client, request) = (client.clone(), request.clone());
            tokio::spawn(async move { client.send("Txn", request).await })
        }));
    }
    wait::until("a client is closed", Duration::from_secs(60), || {
        let log = target.log_text();
        log.contains("connection memory limit exceeded")
            .then_some(())
    });
    let peak = rss_peak_mib(target.pid());
    assert!(peak < LIMIT_MIB, "{peak} MiB");
}

/// The first kind is always measured, and the second only if the pool has nothing to spare.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn measured_and_unmeasured_responses_do_not_wait_for_each_other() {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan.flag("--sternpost-memory-limit=128MiB").start();
    let mut kv = target.client().await.kv;
    for key in 0..10 {
        kv.txn(txn([put(&format!("k{key}"), 1_500_000)]))
            .await
            .unwrap();
    }
    let read = |key, end| Request::RequestRange(range(key, end));
    let measured = framed(&txn([put("p", 1), read("k", "l")]));
    let unmeasured = framed(&txn([
        put("p", 1),
        read("k0", ""),
        read("k1", ""),
        read("k2", ""),
    ]));
    let clients = (0..13).map(async |nth| {
        let mut client = RawGrpcClient::connect(target.endpoint()).await;
        for _ in 0..5 {
            let request = if nth == 0 { &measured } else { &unmeasured };
            client.call("Txn", request.clone()).await.unwrap();
        }
    });
    join_all(clients).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_transaction_copies_any_amount_of_values() {
    let mut target = start();
    let mut client = target.client().await;
    let keys = Vec::from_iter((0..128).map(|it| format!("k{it}")));
    for key in &keys {
        client.kv.txn(txn([put(key, 1_500_000)])).await.unwrap();
    }
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 3600 };
    client.lease.lease_grant(grant).await.unwrap();
    let attach = |key: String| {
        Request::RequestPut(pb::PutRequest {
            key: key.into(),
            ignore_value: true,
            lease: 7,
            ..Default::default()
        })
    };
    client
        .kv
        .txn(txn(keys.into_iter().map(attach)))
        .await
        .unwrap();
    let peak = rss_peak_mib(target.pid());
    assert!(peak < LIMIT_MIB, "{peak} MiB");

    target.kill();
    target.restart();
    for key in ["k0", "k127"] {
        let found = target.client().await.kv.range(range(key, "")).await;
        let kv = found.unwrap().into_inner().kvs.remove(0);
        assert_eq!((kv.lease, kv.version), (7, 2));
        assert!(kv.value == vec![b'v'; 1_500_000]);
    }
}
