//! A member that can't drop its compacted versions refuses calls, but raises no alarm.

use super::{LOG_SPACE, RETRY_LIMIT, ok_or_skip, put_random, random};
use std::time::Duration;
use sternpost_conformance::cluster::Plan;
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

/// Has room for four values of `random`.
const QUOTA: &str = "--quota-backend-bytes=2500000";
const TOO_MANY: &str = "etcdserver: too many requests";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_flush_returns_errors_and_raises_no_alarm() {
    check_without_flushes(false).await;
}

/// The compaction then waits for the defragmentation, and the rewrite after it fails at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewrite_that_fails_on_a_full_disk_raises_no_alarm() {
    check_without_flushes(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_missed_a_compaction_raises_no_alarm() {
    let faults = [(); 3].map(|()| Faults::new());
    let mut cluster = Plan::new(Kind::Sternpost, 3).flag(QUOTA).prepare();
    for (nth, faults) in faults.iter().enumerate() {
        cluster.set_environment(nth, faults.environment());
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    let leader = cluster.wait_leader().await;
    let (mut client, late) = (cluster.client(leader), (leader + 1) % 3);
    let mut revision = 0;
    for _ in 0..4 {
        revision = put_random(&mut client, 0).await;
    }
    cluster.wait_caught_up(late, leader, RETRY_LIMIT).await;
    faults[late].arm(Fault::Slow(Duration::from_secs(3)), "/member/wal/");
    let request = pb::CompactionRequest {
        revision,
        physical: true,
    };
    client.kv.compact(request).await.expect("it is answered");
    faults[late].wait_hits(1).await;
    faults[late].disarm();

    put_random(&mut cluster.client(late), 0).await;
    put_random(&mut client, 0).await;
}

/// Only a leader can tell whether this member has missed a compaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_at_the_quota_waits_for_a_leader() {
    let mut cluster = Plan::new(Kind::Sternpost, 2).flag(QUOTA).start();
    let leader = cluster.wait_leader().await;
    let mut client = cluster.client(1 - leader);
    for _ in 0..4 {
        put_random(&mut client, 0).await;
    }
    cluster.kill(leader);
    wait::until_async("the leader is lost", RETRY_LIMIT, || async {
        (cluster.status(1 - leader).await?.leader == 0).then_some(())
    })
    .await;
    let put = tokio::spawn(async move { client.kv.put(random(0)).await });
    cluster.spawn(leader);
    let refusal = put.await.expect("it ends").expect_err("the store is full");
    assert_eq!(
        refusal.message(),
        "etcdserver: mvcc: database space exceeded"
    );
}

async fn check_without_flushes(has_noticed_full_disk: bool) {
    let Some(space) = ok_or_skip(Space::create(2 * LOG_SPACE)) else {
        return;
    };
    let mut cluster = Plan::new(Kind::Sternpost, 1)
        .flag("--compaction-batch-limit=1")
        .flag("--compaction-sleep-interval=1h")
        .flag(QUOTA)
        .prepare();
    cluster.place_data(0, space.path());
    cluster.start(0);
    let mut client = cluster.client(0);
    let mut revision = 0;
    for _ in 0..4 {
        revision = put_random(&mut client, 0).await;
    }
    let maintenance = client.maintenance.clone();
    let defragment = async || {
        let mut maintenance = maintenance.clone();
        let call = maintenance.defragment(pb::DefragmentRequest {});
        let answer = tokio::time::timeout(RETRY_LIMIT, call).await;
        answer.expect("it is answered")
    };
    let assert_cannot_defragment = async || {
        let refused = defragment().await.expect_err("nothing can be written");
        assert!(refused.message().contains("Free space"), "{refused}");
    };
    // A failed flush of the puts would block the next entry.
    defragment().await.expect("there is space");

    // Another program takes the reserve too.
    cluster.pause(0);
    let reserve = cluster.member(0).data_dir().join("member/state/RESERVE");
    std::fs::write(reserve, "").expect("the reserve can be emptied");
    space.fill();
    cluster.resume(0);
    if has_noticed_full_disk {
        let is_unhealthy = || (!cluster.member(0).is_healthy()).then_some(());
        wait::until("the member has no space", RETRY_LIMIT, is_unhealthy);
    }
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    client.kv.compact(request).await.expect("it is answered");
    assert_cannot_defragment().await;
    let has_failed = || {
        let log = cluster.member(0).log_text();
        log.contains("trying to flush again").then_some(())
    };
    wait::until("a flush fails", RETRY_LIMIT, has_failed);

    // The put would fit into the quota after the compaction.
    let put = client.kv.put(random(0)).await;
    let refused = put.expect_err("it doesn't fit yet");
    assert_eq!(refused.message(), TOO_MANY);
    assert_cannot_defragment().await;

    space.release();
    defragment().await.expect("there is space again");
    put_random(&mut client, 0).await;
}
