//! Failpoints in the communication between members.

use crate::failpoints::{SHORT_DELAY, assert_ended_at};
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::failpoints::Failpoints;
use sternpost_conformance::ledger::cluster::MemberFault;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::ledger::{check, load};
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_conformance::{seed, size};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tonic::Status;

const SEED: u64 = 9;
const SIZE: usize = 3;
/// The number of entries to write while a member is down. It exceeds the number of entries that the
/// log retains plus the number that one purge removes, so the member will need a snapshot.
const BEHIND: usize = 1_400;

/// Which member reaches a failpoint under load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AffectedMember {
    /// The leader.
    Leader,
    /// A follower.
    Follower,
    /// A follower that campaigns after the leader was killed.
    Candidate,
}

/// Failpoints that normal traffic reaches.
const TRAFFIC_POINTS: [(&str, AffectedMember); 5] = [
    ("raftBeforeLeaderSend", AffectedMember::Leader),
    ("raftBeforeFollowerSend", AffectedMember::Follower),
    ("raftBeforeForwardPropose", AffectedMember::Follower),
    ("raftBeforeSaveVote", AffectedMember::Candidate),
    ("raftAfterSaveVote", AffectedMember::Candidate),
];
/// The failpoints that a member reaches while it receives a snapshot, in order.
const RECEIVE: [&str; 7] = [
    "snapBeforeReceive",
    "snapBeforeVerify",
    "raftBeforeApplySnap",
    "snapBeforeRename",
    "snapAfterRename",
    "applyBeforeOpenSnapshot",
    "raftAfterApplySnap",
];
/// Index of the first failpoint in `RECEIVE` at which the member has already switched to the new
/// snapshot.
const FIRST_IN_USE: usize = 4;
/// The failpoint that the leader reaches before it sends a snapshot.
const SEND: &str = "snapBeforeSend";

/// The names of all failpoints in this module.
pub fn points() -> impl Iterator<Item = &'static str> {
    let traffic = TRAFFIC_POINTS.iter().map(|(name, _)| *name);
    traffic.chain(RECEIVE).chain([SEND])
}

/// The failpoint that a member reaches after it has applied a membership change.
const CHANGED: &str = "afterApplyOneConfChange";
/// Pause before a rejected membership change is repeated.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Time limit until the leader begins to send a snapshot.
const SEND_WITHIN: Duration = Duration::from_secs(60);

/// A cluster with failpoints, and its load.
struct Fixture {
    cluster: Cluster,
    points: Vec<Failpoints>,
    run: Rounds,
}

/// Starts a cluster with failpoints.
pub fn members(flags: &[&str]) -> (Cluster, Vec<Failpoints>) {
    // Keep the log short, so that a member that was down needs a snapshot to catch up.
    let plan = Plan::new(Kind::Sternpost, SIZE)
        .flag("--snapshot-count=100")
        .flag("--snapshot-catchup-entries=10");
    let mut cluster = flags
        .iter()
        .fold(plan, |plan, flag| plan.flag(flag))
        .prepare();
    let endpoints = (0..SIZE).map(|nth| cluster.endpoint(nth));
    let points: Vec<Failpoints> = endpoints.map(Failpoints::on_host).collect();
    for (nth, points) in points.iter().enumerate() {
        cluster.set_environment(nth, points.environment());
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    (cluster, points)
}

impl Fixture {
    fn new() -> Self {
        let (cluster, points) = members(&[]);
        Self {
            cluster,
            points,
            run: Rounds::new(seed(SEED)).brief(),
        }
    }

    /// Asserts that a member exits at the failpoint under load. The remaining members must keep
    /// serving if they form a quorum.
    async fn dies_at(&mut self, point: &'static str, affected: AffectedMember) {
        let leader = self.cluster.wait_leader().await;
        let follower = self.cluster.follower().await;
        let (dying, hit): (usize, &[usize]) = match affected {
            AffectedMember::Leader => (leader, &[leader]),
            AffectedMember::Follower => (follower, &[follower]),
            AffectedMember::Candidate => (follower, &[leader, follower]),
        };
        let mut end = None;
        let points = &self.points[dying];
        let fault = MemberFault {
            members: hit,
            crash: |cluster: &mut Cluster| {
                points.arm_fatal(point, "panic");
                if affected == AffectedMember::Candidate {
                    cluster.kill(leader);
                }
                end = Some(cluster.wait_end(dying));
            },
            has_quorum: affected != AffectedMember::Candidate,
        };
        self.run.load_and_kill(&mut self.cluster, fault).await;
        assert_ended_at(point, end.expect("the process was waited for"));
        for nth in hit {
            self.cluster.spawn(*nth);
        }
        self.verify(point).await;
    }

    /// Checks that every member has all acknowledged writes.
    async fn verify(&mut self, after: &str) {
        self.cluster.wait_healthy_all();
        let checked = self.run.check_cluster(&self.cluster).await;
        check::report(&format!("after {after}"), checked);
    }

    /// Kills a follower, and writes so many entries that the follower will need a snapshot.
    async fn leave_behind(&mut self, nth: usize) {
        let fault = MemberFault {
            members: &[nth],
            crash: |cluster: &mut Cluster| cluster.kill(nth),
            has_quorum: true,
        };
        self.run.load_and_kill(&mut self.cluster, fault).await;
        let client = self.cluster.client(self.cluster.wait_leader().await);
        let mut tasks = JoinSet::new();
        let each = BEHIND / SIZE;
        for task in 0..SIZE {
            let (mut client, ledger) = (client.clone(), self.run.ledger());
            tasks.spawn(async move {
                let stamp = Instant::now();
                let mut acked = 0;
                for number in 0..2 * each {
                    let value = format!("{nth} is away: {task}-{number}, {stamp:?}");
                    // A put may fail, because on a busy machine the leader may change.
                    acked += usize::from(load::put(&mut client, &ledger, &value).await.is_ok());
                    if acked == each {
                        return;
                    }
                }
                panic!("only {acked} puts of {each} are acknowledged");
            });
        }
        while let Some(done) = tasks.join_next().await {
            done.expect("a writer never panics");
        }
        // The log is purged only after a flush, which can lag on a busy machine. This call waits for one.
        for other in self.cluster.running() {
            let mut maintenance = self.cluster.client(other).maintenance;
            let flushed = maintenance.defragment(pb::DefragmentRequest {}).await;
            flushed.expect("the member is defragmented");
        }
    }

    /// Asserts that a member exits at the failpoint while it starts.
    fn starts_and_dies_at(&mut self, nth: usize, point: &str) {
        let armed = format!("{point}=panic");
        let variables = self.points[nth].environment_with(&armed);
        self.cluster.set_environment(nth, variables);
        self.cluster.spawn(nth);
        assert_ended_at(point, self.cluster.wait_end(nth));
        let variables = self.points[nth].environment();
        self.cluster.set_environment(nth, variables);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_at_any_peer_traffic_failpoint_loses_nothing() {
    let mut scene = Fixture::new();
    for (point, affected) in TRAFFIC_POINTS {
        let begun = Instant::now();
        scene.dies_at(point, affected).await;
        println!("{point}: {:?}", begun.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_during_a_snapshot_transfer_loses_nothing() {
    let mut scene = Fixture::new();
    let nth = scene.cluster.follower().await;
    scene.leave_behind(nth).await;
    // A member that crashes before it has switched to the new snapshot must receive the snapshot
    // again after its restart.
    for point in &RECEIVE[..=FIRST_IN_USE] {
        let begun = Instant::now();
        scene.starts_and_dies_at(nth, point);
        println!("{point}: {:?}", begun.elapsed());
    }
    scene.cluster.start(nth);
    scene.verify(RECEIVE[FIRST_IN_USE]).await;
    // Each of the remaining failpoints needs a member that has fallen behind again.
    if size(true, false) {
        return;
    }
    for point in &RECEIVE[FIRST_IN_USE + 1..] {
        scene.leave_behind(nth).await;
        scene.starts_and_dies_at(nth, point);
        scene.cluster.start(nth);
        scene.verify(point).await;
    }

    scene.leave_behind(nth).await;
    let leader = scene.cluster.wait_leader().await;
    scene.points[leader].arm_fatal(SEND, "panic");
    scene.cluster.spawn(nth);
    assert_ended_at(SEND, scene.cluster.wait_end(leader));
    scene.cluster.start(leader);
    scene.verify(SEND).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delays_at_peer_failpoints_cause_no_errors() {
    let mut scene = Fixture::new();
    let nth = scene.cluster.follower().await;
    scene.leave_behind(nth).await;
    let leader = scene.cluster.wait_leader().await;
    // The leader's first attempt to send the snapshot fails, and its second attempt is slow.
    let fails_first = format!("1*return(\"planted here\")->{SHORT_DELAY}");
    scene.points[leader].arm(SEND, &fails_first);
    let armed = RECEIVE
        .map(|point| format!("{point}={SHORT_DELAY}"))
        .join(";");
    let variables = scene.points[nth].environment_with(&armed);
    scene.cluster.set_environment(nth, variables);
    scene.cluster.start(nth);
    for (nth, point) in RECEIVE
        .map(|point| (nth, point))
        .into_iter()
        .chain([(leader, SEND)])
    {
        // The member is healthy just before it reaches the last one.
        wait::until(&format!("{point} is reached"), SEND_WITHIN, || {
            (scene.points[nth].passed(point) > 0).then_some(())
        });
    }
    let follower = scene.cluster.follower().await;
    let leader = scene.cluster.wait_leader().await;
    let met = [
        (leader, "raftBeforeLeaderSend"),
        (follower, "raftBeforeFollowerSend"),
        (follower, "raftBeforeForwardPropose"),
    ];
    for (nth, point) in met {
        scene.points[nth].arm(point, SHORT_DELAY);
    }
    let ledger = scene.run.ledger();
    for nth in 0..SIZE {
        let mut client = scene.cluster.client(nth);
        let answer = load::put(&mut client, &ledger, &format!("slow through {nth}")).await;
        answer.expect("the put is slow but succeeds");
    }
    for (nth, point) in met {
        assert!(scene.points[nth].passed(point) > 0, "{point} not reached");
        scene.points[nth].disarm(point);
    }
    scene.verify("all").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_during_a_snapshot_transfer_do_not_flood_the_log() {
    let mut scene = Fixture::new();
    let nth = scene.cluster.follower().await;
    scene.leave_behind(nth).await;
    let leader = scene.cluster.wait_leader().await;
    scene.points[leader].arm(SEND, "sleep(\"1h\")");
    scene.cluster.spawn(nth);
    wait::until("the transfer has begun", SEND_WITHIN, || {
        (scene.points[leader].passed(SEND) > 0).then_some(())
    });
    let (mut client, ledger) = (scene.cluster.client(leader), scene.run.ledger());
    for number in 0..200 {
        let answer = load::put(&mut client, &ledger, &format!("meanwhile {number}")).await;
        answer.expect("there is a quorum");
    }
    let log = scene.cluster.member(leader).log_text();
    // One for each position at which the leader has found the follower.
    let warnings = log.matches("peer lags too far behind").count();
    assert!((1..=3).contains(&warnings), "{warnings} warnings");
}

/// The leader exits after it has replicated a membership change. The client, which sent the change
/// to a follower, must get a success or a timeout, but never a rejection: without a leader, the
/// follower can't know whether the change was committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_its_leader_did_not_survive_is_not_refused() {
    let mut scene = Fixture::new();
    let follower = scene.cluster.follower().await;
    let leader = scene.cluster.wait_leader().await;
    let mut client = scene.cluster.client(follower).cluster;
    scene.points[leader].arm_fatal(CHANGED, "panic");
    let learner = pb::MemberAddRequest {
        peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    let result = loop {
        let result = client.member_add(learner.clone()).await;
        let refused = |status: &Status| status.message() == "etcdserver: unhealthy cluster";
        let is_refused = result.as_ref().is_err_and(refused);
        if !is_refused || scene.cluster.member(leader).has_ended() {
            break result;
        }
        // As in etcd, a membership change is rejected until the members have been connected for a
        // while.
        tokio::time::sleep(RETRY_EVERY).await;
    };
    assert_ended_at(CHANGED, scene.cluster.wait_end(leader));
    let request = pb::MemberListRequest { linearizable: true };
    let list = client.member_list(request).await.expect("two are a quorum");
    assert_eq!(list.into_inner().members.len(), SIZE + 1);
    if let Err(status) = result {
        let open = ["request timed out", "context deadline exceeded"];
        let is_open = open.iter().any(|text| status.message().contains(text));
        assert!(is_open, "it was applied, but rejected with: {status}");
    }
}
