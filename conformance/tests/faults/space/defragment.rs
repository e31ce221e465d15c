//! A defragmentation waits for the compaction before it, which can't continue without flushes.

use super::{LOG_SPACE, RETRY_LIMIT, ok_or_skip, put_random, random};
use sternpost_conformance::cluster::Plan;
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_flush_returns_errors_and_raises_no_alarm() {
    let Some(space) = ok_or_skip(Space::create(2 * LOG_SPACE)) else {
        return;
    };
    let mut cluster = Plan::new(Kind::Sternpost, 1)
        .flag("--compaction-batch-limit=1")
        .flag("--compaction-sleep-interval=1h")
        .flag("--quota-backend-bytes=2500000")
        .prepare();
    cluster.place_data(0, space.path());
    cluster.start(0);
    let mut client = cluster.client(0);
    let mut revision = 0;
    for _ in 0..4 {
        revision = put_random(&mut client, 0).await;
    }

    // Another program takes the reserve too.
    cluster.pause(0);
    let reserve = cluster.member(0).data_dir().join("member/state/RESERVE");
    std::fs::write(reserve, "").expect("the reserve can be emptied");
    space.fill();
    cluster.resume(0);
    // The puts may have been flushed in time, but this entry can't be.
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    client.kv.compact(request).await.expect("it is answered");
    let has_failed = || {
        let log = cluster.member(0).log_text();
        log.contains("trying to flush again").then_some(())
    };
    wait::until("a flush fails", RETRY_LIMIT, has_failed);

    // The put would fit into the quota after the compaction.
    let put = client.kv.put(random(0)).await;
    let refused = put.expect_err("it doesn't fit yet");
    assert_eq!(refused.message(), "etcdserver: too many requests");

    let defragment = async || {
        let mut maintenance = client.maintenance.clone();
        let call = maintenance.defragment(pb::DefragmentRequest {});
        let answer = tokio::time::timeout(RETRY_LIMIT, call).await;
        answer.expect("it is answered")
    };
    let refused = defragment().await.expect_err("nothing can be written");
    assert!(refused.message().contains("Free space"), "{refused}");
    space.release();
    defragment().await.expect("there is space again");
    put_random(&mut client, 0).await;
}
