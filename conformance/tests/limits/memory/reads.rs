//! Reads that need much more memory than their responses would, if they collected their keys.

use super::deletions::fill;
use futures_util::future::join_all;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

fn start() -> Target {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let plan = plan.flag("--sternpost-memory-limit=256MiB");
    plan.flag("--max-txn-ops=5000").start()
}

fn assert_within_limit(target: &Target) {
    let peak = rss_peak_mib(target.pid());
    assert!(peak < 256.0, "{peak:.0} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sorted_range_keeps_only_the_keys_that_it_selects() {
    const SELECTED: usize = 8000;
    const STEP: usize = 32;
    let target = start();
    let mut client = target.client().await;
    fill(&client, "k", SELECTED * STEP, (1000, 1000), 0).await;
    let update = |number: usize| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: format!("{:-<32}{:08}", "k", number * STEP).into(),
            ..Default::default()
        })),
    };
    for numbers in [0..SELECTED / 2, SELECTED / 2..SELECTED] {
        let txn = pb::TxnRequest {
            success: numbers.map(update).collect(),
            ..Default::default()
        };
        client.kv.txn(txn).await.unwrap();
    }
    let newest = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        sort_target: SortTarget::Mod.into(),
        sort_order: SortOrder::Descend.into(),
        limit: SELECTED as i64,
        ..Default::default()
    };
    let kvs = client.kv.range(newest).await.unwrap().into_inner().kvs;
    assert_eq!(kvs.iter().filter(|it| it.version == 2).count(), SELECTED);
    assert_within_limit(&target);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_of_the_keys_of_a_lease_wait_for_memory() {
    const KEYS: usize = 30_000;
    let target = start();
    let mut client = target.client().await;
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 3600 };
    client.lease.lease_grant(grant).await.unwrap();
    fill(&client, &"k".repeat(1000), KEYS, (1000, 0), 7).await;
    let lists = (0..12).map(async |_| {
        let request = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
        let answer = target
            .client()
            .await
            .lease
            .lease_time_to_live(request)
            .await;
        answer.unwrap().into_inner().keys.len()
    });
    assert_eq!(join_all(lists).await, [KEYS; 12]);
    assert_within_limit(&target);
}
