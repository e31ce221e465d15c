//! After a disaster, the members protect the data that is left, and the manual's way out works.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::process::Process;
use sternpost_conformance::{binaries, command, target::Kind, wait};
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

const SURVIVOR: usize = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_empty_members_neither_overwrite_nor_condemn_the_third() {
    outlive_empty_majority(three()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_empty_members_leave_data_from_etcd_alone() {
    let plan = Plan::new(Kind::Etcd, 3).flag("--sternpost-mixed-settle-time=1s");
    let mut cluster = plan.start();
    (0..3).for_each(|nth| cluster.switch_in_place(nth));
    cluster.wait_native();
    outlive_empty_majority(cluster).await;
}

async fn outlive_empty_majority(mut cluster: Cluster) {
    put(&cluster, SURVIVOR, "old").await;
    cluster.kill_all();
    (0..SURVIVOR).for_each(|nth| cluster.empty(nth));
    // After a restart, their logs are no longer new, and their term is higher.
    for _ in 0..2 {
        cluster.kill_all();
        (0..SURVIVOR).for_each(|nth| cluster.spawn(nth));
        for _ in 0..10 {
            put(&cluster, 0, "new").await;
        }
    }
    cluster.spawn(SURVIVOR);
    (0..3).for_each(|nth| wait_logged(&cluster, nth, "founded separately"));
    // An alarm would refuse this.
    put(&cluster, 0, "new").await;
    assert!(!cluster.member(SURVIVOR).is_healthy());
    cluster.kill_all();
    cluster.set_environment(SURVIVOR, promotion());
    cluster.start(SURVIVOR);
    assert_eq!(keys(&cluster, SURVIVOR).await, "old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_that_were_reverted_one_by_one_serve_again() {
    assert_eq!(revert(3).await, "after old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverted_majority_waits_for_the_member_with_the_newest_data() {
    assert_eq!(revert(2).await, "after new old");
}

/// The member is published before its startup check ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverted_member_that_meets_a_leader_raises_the_revision() {
    let mut cluster = three();
    cluster.make_leader(SURVIVOR).await;
    let copy = cluster.copy_data(0);
    let mut seen = 0;
    for _ in 0..3 {
        seen = put(&cluster, 0, "new").await;
    }
    cluster.restore_data(&copy);
    cluster.spawn(0);
    cluster.wait_end(0);
    cluster.kill_all();
    (1..3).for_each(|nth| cluster.spawn(nth));
    put(&cluster, 1, "after").await;
    cluster.start(0);
    wait_raised(&cluster, seen).await;
}

async fn wait_raised(cluster: &Cluster, seen: i64) {
    wait::until_async("the revision is raised", START_LIMIT, || async {
        (cluster.wait_equal().await.compacted > seen).then_some(())
    })
    .await;
}

/// Reverts the first members one by one, and restarts all. Returns the cluster's keys.
async fn revert(count: usize) -> String {
    let mut cluster = three();
    put(&cluster, 0, "old").await;
    let copies: Vec<_> = (0..count).map(|nth| cluster.copy_data(nth)).collect();
    cluster.make_leader(SURVIVOR).await;
    // Each follower's earlier acknowledgements have then reached the leader.
    let mut seen = 0;
    for nth in [0, 1, 0, 1, SURVIVOR] {
        seen = put(&cluster, nth, "new").await;
    }
    for (nth, copy) in copies.iter().enumerate() {
        cluster.restore_data(copy);
        if nth != SURVIVOR {
            cluster.spawn(nth);
            let (_, last) = cluster.wait_end(nth);
            assert!(
                last.contains("stop all members and then start all"),
                "{last}"
            );
        }
    }
    cluster.kill_all();
    (0..SURVIVOR).for_each(|nth| cluster.spawn(nth));
    (0..SURVIVOR).for_each(|nth| wait_logged(&cluster, nth, "waiting until all other voters"));
    // Two members that may vote elect a leader in this time.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!cluster.member(0).is_healthy());
    cluster.spawn(SURVIVOR);
    put(&cluster, 0, "after").await;
    (0..SURVIVOR).for_each(|nth| wait_logged(&cluster, nth, "was rolled back, and continues"));
    wait_raised(&cluster, seen).await;
    keys(&cluster, 0).await
}

/// The two members that run could elect a leader without the write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverted_member_waits_for_a_voter_that_pauses_for_seconds() {
    let (mut cluster, reverted, behind) = (three(), 0, 1);
    cluster.make_leader(SURVIVOR).await;
    cluster.kill(behind);
    let copy = cluster.copy_data(reverted);
    put(&cluster, SURVIVOR, "acknowledged").await;
    cluster.restore_data(&copy);
    cluster.pause(SURVIVOR);
    cluster.spawn(reverted);
    cluster.spawn(behind);
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.resume(SURVIVOR);
    put(&cluster, behind, "later").await;
    assert_eq!(keys(&cluster, behind).await, "acknowledged later");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_standby_raises_revision_and_term_and_stops_the_old_site() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    put(&cluster, 0, "kept").await;
    let standby = cluster.add_standby().await;
    cluster.wait_standby_lag(|secs| secs < 1.0);
    cluster.kill(standby);
    // The standby misses these elections.
    for _ in 0..4 {
        cluster.kill(0);
        cluster.start(0);
    }
    let (seen, seen_term) = (put(&cluster, 0, "lost").await, term(&cluster, 0).await);
    cluster.wait_standby_lag(|secs| secs >= 2.0);
    cluster.kill(0);
    cluster.spawn(standby);
    cluster.promote_standby(standby);
    let raised = put(&cluster, standby, "new").await;
    let compacted = range(&cluster, standby, seen).await.unwrap_err();
    assert_eq!(compacted.code(), Code::OutOfRange);
    assert!(raised > seen && term(&cluster, standby).await > seen_term);

    cluster.kill(standby);
    cluster.start(standby);
    cluster.spawn(0);
    assert!(cluster.wait_end(0).0.success());
    cluster.empty(0);
    let id = cluster.add_learner(0, Kind::Sternpost).await;
    cluster.promote(0, id).await;
    assert_eq!(keys(&cluster, 0).await, "kept new");
    assert_eq!(cluster.wait_equal().await.revision, raised);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_standby_refuses_a_leader_that_it_never_knew() {
    let plan = Plan::new(Kind::Sternpost, 1).flag("--max-learners=2");
    let plan = plan.flag("--strict-reconfig-check=false");
    let mut cluster = plan.without_fsync().start();
    let standby = cluster.add_standby().await;
    cluster.kill(standby);
    let successor = cluster.add_standby().await;
    let id = cluster.id(successor).await;
    cluster.promote(successor, id).await;
    cluster.make_leader(successor).await;
    cluster.remove(0).await;
    cluster.kill(successor);
    cluster.set_environment(standby, promotion());
    cluster.start(standby);
    cluster.spawn(successor);
    put(&cluster, successor, "old").await;
    wait_logged(&cluster, successor, "was forced without the caller");
    put(&cluster, standby, "new").await;
    assert_eq!(keys(&cluster, standby).await, "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_keeps_its_writes_when_the_voters_are_reverted() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    let standby = cluster.add_standby().await;
    let copy = cluster.copy_data(0);
    let newest = put(&cluster, 0, "kept").await;
    wait::until_async("the standby has the write", START_LIMIT, || async {
        (cluster.status(standby).await?.header?.revision == newest).then_some(())
    })
    .await;
    cluster.restore_data(&copy);
    cluster.start(0);
    for _ in 0..10 {
        put(&cluster, 0, "other").await;
    }
    wait_logged(&cluster, standby, "writes that the leader lacks");
    assert!(!cluster.wait_end(standby).0.success());
    cluster.kill(0);
    cluster.set_environment(standby, promotion());
    cluster.start(standby);
    assert_eq!(keys(&cluster, standby).await, "kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_promotion_leaves_the_standby_a_learner() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    let standby = cluster.add_standby().await;
    cluster.stop(standby);
    let data = cluster.member(standby).data_dir();
    let (file, away) = (
        data.join("member/state/CURRENT"),
        data.with_extension("away"),
    );
    fs::rename(&file, &away).unwrap();
    cluster.set_environment(standby, promotion());
    cluster.spawn(standby);
    assert!(!cluster.wait_end(standby).0.success());
    fs::rename(&away, &file).unwrap();
    cluster.set_environment(standby, Vec::new());
    cluster.spawn(standby);
    let status = wait::until_async("its status", START_LIMIT, || cluster.status(standby));
    assert!(status.await.is_learner);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_refuses_to_force_a_cluster() {
    let plan = Plan::new(Kind::Sternpost, 2).flag("--strict-reconfig-check=false");
    let mut cluster = plan.without_fsync().start();
    cluster.make_leader(1).await;
    let id = cluster.id(1).await;
    wait::until_async("the removal", START_LIMIT, || async {
        let request = pb::MemberRemoveRequest { id };
        let answer = cluster.client(1).cluster.member_remove(request).await;
        (answer.is_ok() || cluster.member(1).has_ended()).then_some(())
    })
    .await;
    assert!(cluster.wait_end(1).0.success());
    cluster.set_environment(1, promotion());
    cluster.spawn(1);
    let (_, last) = cluster.wait_end(1);
    assert!(last.contains("sternpost snapshot restore"), "{last}");
}

#[test]
fn a_restore_policy_waits_beside_backups_from_another_address() {
    let (dir, addresses) = (tempfile::tempdir().unwrap(), Addresses::loopback());
    let start = |nth: usize, policy: &str, line: &str| {
        let (host, root) = (addresses.host(nth), dir.path().display());
        let flags = [
            format!("--data-dir={root}/{nth}"),
            format!("--listen-client-urls=http://{host}:12379"),
            format!("--listen-peer-urls=http://{host}:12380"),
            format!("--sternpost-join=http://{host}:12380"),
            "--sternpost-cluster-size=1".to_owned(),
            format!("--sternpost-backup-url={root}/backups"),
            format!("--sternpost-if-backups-exist={policy}"),
        ];
        let log = format!("{root}/{nth}.log");
        let _process = Process::start(&binaries::sternpost(), &flags, &[], Path::new(&log));
        wait::until(line, START_LIMIT, || {
            fs::read_to_string(&log).ok()?.contains(line).then_some(())
        });
    };
    start(0, "restore", "saved a backup");
    start(1, "restore", "has backups from other addresses");
    start(2, "wait", "has backups from other addresses");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_signal_ends_a_shutdown_that_hangs() {
    hang_in_shutdown(2, Duration::from_secs(30)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_shutdown_that_hangs_ends_after_a_minute() {
    hang_in_shutdown(1, Duration::from_secs(90)).await;
}

async fn hang_in_shutdown(signals: usize, limit: Duration) {
    let (faults, backups) = (Faults::new(), tempfile::tempdir().expect("it is writable"));
    let flag = format!("--sternpost-backup-url={}", backups.path().display());
    let plan = Plan::new(Kind::Sternpost, 1).flag(&flag);
    let cluster = plan.environment(faults.environment()).start();
    wait_logged(&cluster, 0, "saved a backup");
    put(&cluster, 0, "unflushed").await;
    faults.arm(Fault::Slow(10 * limit), "/member/");
    let member = cluster.member(0);
    for _ in 0..signals {
        let kill = format!("kill {}", member.pid());
        assert_eq!(command::run(Path::new("sh"), &["-c", &kill]).code, 0);
        wait_logged(&cluster, 0, "closing etcd server");
    }
    wait::until("the exit", limit, || member.has_ended().then_some(()));
    assert!(!member.log_text().contains("closed etcd server"));
}

fn promotion() -> Vec<(String, PathBuf)> {
    vec![("ETCD_FORCE_NEW_CLUSTER".into(), "true".into())]
}

fn three() -> Cluster {
    Plan::new(Kind::Sternpost, 3).without_fsync().start()
}

fn wait_logged(cluster: &Cluster, nth: usize, text: &str) {
    wait::until(text, START_LIMIT, || {
        cluster.member(nth).log_text().contains(text).then_some(())
    });
}

/// Returns the revision.
async fn put(cluster: &Cluster, nth: usize, key: &'static str) -> i64 {
    wait::until_async("a put", START_LIMIT, || async {
        let request = pb::PutRequest {
            key: key.into(),
            ..Default::default()
        };
        let answer = cluster.client(nth).kv.put(request).await.ok()?;
        Some(answer.into_inner().header?.revision)
    })
    .await
}

async fn term(cluster: &Cluster, nth: usize) -> u64 {
    let status = wait::until_async("its status", START_LIMIT, || cluster.status(nth));
    status.await.raft_term
}

async fn keys(cluster: &Cluster, nth: usize) -> String {
    let read = || async { range(cluster, nth, 0).await.ok() };
    wait::until_async("a read", START_LIMIT, read).await
}

async fn range(cluster: &Cluster, nth: usize, revision: i64) -> Result<String, Status> {
    let request = pb::RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        revision,
        ..Default::default()
    };
    let found = cluster.client(nth).kv.range(request).await?.into_inner();
    let keys = found.kvs.iter().map(|it| String::from_utf8_lossy(&it.key));
    Ok(keys.collect::<Vec<_>>().join(" "))
}
