//! The cluster detects a member whose data differs from the other members' data.

use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::failpoints::{ARMED, Failpoints};
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

/// At this failpoint one member rejects a put that the others apply.
pub const POINT: &str = "applyPutRefused";

/// Time limit for detecting the corrupt member. Detection takes seconds on an idle machine, and the
/// test prints the actual time.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes one member diverge by having it skip a put that the others apply.
async fn diverge(cluster: &Cluster, points: &[Failpoints], nth: usize) {
    points[nth].arm(POINT, "1*return");
    let by = (nth + 1) % cluster.size();
    put(&mut cluster.client(by), "k").await.expect("a put");
    wait::until_async("the refusal", DETECTION_TIMEOUT, || async {
        (points[nth].passed(POINT) > 0).then_some(())
    })
    .await;
    points[nth].disarm(POINT);
}

async fn put(client: &mut Client, key: &str) -> Result<(), Status> {
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: "v".into(),
        ..Default::default()
    };
    client.kv.put(request).await.map(|_| ())
}

fn command(cluster: &Cluster, words: &[&str]) -> String {
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    etcdctl(&cluster.endpoints(), &words, "", None).to_string()
}

/// Waits until the alarm CORRUPT names this member, and no other one.
async fn wait_for_corrupt_alarm(cluster: &Cluster, id: u64) {
    let expected = format!("memberID:{id} ");
    let begun = Instant::now();
    wait::until("the alarm CORRUPT", DETECTION_TIMEOUT, || {
        let listed = command(cluster, &["alarm", "list"]);
        if listed.contains("CORRUPT") {
            assert!(listed.contains(&expected), "{listed}");
            assert_eq!(listed.matches("memberID").count(), 1, "{listed}");
            Some(())
        } else {
            None
        }
    });
    println!("named after {:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_follower_raises_the_alarm_and_writes_are_refused() {
    let checks = "--feature-gates=InitialCorruptCheck=true";
    let (mut cluster, points) = crate::failpoints::cluster::members(&[checks]);
    let (leader, nth) = (cluster.wait_leader().await, cluster.follower().await);
    let id = cluster.id(nth).await;
    let mut client = cluster.client(leader);
    put(&mut client, "k").await.expect("nothing is wrong yet");
    diverge(&cluster, &points, nth).await;
    wait_for_corrupt_alarm(&cluster, id).await;

    let log = cluster.member(leader).log_text();
    let line = log.lines().find(|line| line.contains("data corruption"));
    let line = line.expect("the leader says so");
    for part in [&format!("{id:x}"), "entry ", "etcdctl member remove"] {
        assert!(line.contains(part), "{line}: lacks {part}");
    }
    refused(&cluster, &mut client).await;

    // Clearing the alarm has no lasting effect: it is raised again as long as the corrupt member is
    // in the cluster.
    let disarmed = command(&cluster, &["alarm", "disarm"]);
    assert!(disarmed.contains("CORRUPT"), "{disarmed}");
    wait_for_corrupt_alarm(&cluster, id).await;
    // Stop the member cleanly: after a crash, replaying the log would repair its data.
    let _ended = cluster.stop(nth);
    cluster.spawn(nth);
    let (status, line) = cluster.wait_end(nth);
    assert_eq!(status.code(), Some(1));
    let why = format!("{id:x} found data inconsistency with peers");
    assert!(line.contains(&why), "{line}");

    cluster.empty(nth);
    cluster.replace(nth, id).await;
    cluster.wait_healthy(nth);
    let _disarmed = command(&cluster, &["alarm", "disarm"]);
    put(&mut client, "k").await.expect("all is well again");
    cluster.wait_equal().await;
    assert_eq!(command(&cluster, &["alarm", "list"]), "[0]");
}

/// Checks that the same requests succeed and fail as in etcd while the CORRUPT alarm is active.
async fn refused(cluster: &Cluster, client: &mut Client) {
    let status = put(client, "k").await.expect_err("writes are refused");
    assert_eq!(
        (status.code(), status.message()),
        (Code::DataLoss, "etcdserver: corrupt cluster")
    );
    let range = pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    client.kv.range(range).await.expect("reads are served");
    let page = |path: &str| {
        let answer = sternpost_conformance::http::get(cluster.endpoint(0), path);
        let answer = answer.expect("pages are served");
        (answer.status, answer.body)
    };
    let health = r#"{"health":"false","reason":"ALARM CORRUPT"}"#;
    assert_eq!(page("/health"), (503, format!("{health}\n")));
    let (status, body) = page("/readyz");
    assert_eq!(status, 503);
    let failed = "[-]data_corruption failed: alarm activated: CORRUPT";
    assert!(body.contains(failed), "{body}");
    assert_eq!(page("/livez").0, 200);
    let health = command(cluster, &["endpoint", "health"]);
    assert!(health.ends_with("[1]"), "{health}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_leader_raises_the_alarm_and_steps_down() {
    let (cluster, points) = crate::failpoints::cluster::members(&[]);
    let leader = cluster.wait_leader().await;
    let id = cluster.id(leader).await;
    diverge(&cluster, &points, leader).await;
    wait_for_corrupt_alarm(&cluster, id).await;
    wait::until_async("another leader", DETECTION_TIMEOUT, || async {
        cluster.leader().await.filter(|nth| *nth != leader)
    })
    .await;
}

/// Such a standby differs from the leader, but it has the only copy of the newer writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_is_ahead_of_a_reverted_leader_raises_no_alarm() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    let standby = cluster.add_standby().await;
    let copy = cluster.copy_data(0);
    put(&mut cluster.client(0), "kept").await.expect("a put");
    wait::until_async("the standby has the write", DETECTION_TIMEOUT, || async {
        (cluster.status(standby).await?.header?.revision == 2).then_some(())
    })
    .await;
    cluster.restore_data(&copy);
    // The standby answers the leader's probes until it gets the first entry.
    let slow = "raftBeforeLeaderSend=sleep(\"3s\")";
    cluster.set_environment(0, vec![(ARMED.to_owned(), slow.into())]);
    cluster.spawn(0);
    let (_, reason) = cluster.wait_end(standby);
    assert!(reason.contains("writes that the leader lacks"), "{reason}");
    let log = cluster.member(0).log_text();
    assert!(!log.contains("data corruption"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_diverges_from_etcd_members_stops_and_stays_down() {
    let mut cluster = Plan::new(Kind::Etcd, 3).without_fsync().start();
    let points = Failpoints::on_host(cluster.endpoint(0));
    cluster.set_environment(0, points.environment());
    cluster.switch_in_place(0);
    cluster.make_leader(0).await;
    points.arm(POINT, "1*return");
    let begun = Instant::now();
    put(&mut cluster.client(1), "k").await.expect("a put");
    let (_, reason) = cluster.wait_end(0);
    println!("stopped after {:?}", begun.elapsed());
    assert!(begun.elapsed() < Duration::from_secs(10));
    assert!(reason.contains("differs"), "{reason}");
    wait::until_async("etcd accepts a write", DETECTION_TIMEOUT, || async {
        put(&mut cluster.client(1), "k").await.ok()
    })
    .await;
    let starts = |cluster: &Cluster| {
        cluster
            .member(0)
            .log_text()
            .matches("peer runs etcd")
            .count()
    };
    let before = starts(&cluster);
    cluster.spawn(0);
    let (_, line) = cluster.wait_end(0);
    assert!(
        line.contains("mixed.diverged") && starts(&cluster) == before,
        "{line}"
    );
}

/// Such a member can't be compared at its own revision, which no other member has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_mixed_mode_a_member_with_more_revisions_than_the_majority_stops() {
    let plan = Plan::new(Kind::Etcd, 3).flag("--sternpost-keep-mixed");
    let mut cluster = plan.without_fsync().start();
    let points = [0, 1].map(|nth| Failpoints::on_host(cluster.endpoint(nth)));
    for (nth, points) in points.iter().enumerate() {
        cluster.set_environment(nth, points.environment());
    }
    (0..3).for_each(|nth| cluster.switch_in_place(nth));
    points.iter().for_each(|it| it.arm(POINT, "1*return"));
    put(&mut cluster.client(2), "k").await.expect("a put");
    cluster.kill(2);
    cluster.spawn(2);
    let (_, reason) = cluster.wait_end(2);
    assert!(reason.contains("HashKV differs"), "{reason}");
}
