//! Failpoints that a single member reaches.

use crate::failpoints::{SHORT_DELAY, assert_ended_at, build};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::failpoints::Failpoints;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::ledger::{Ledger, check, load};
use sternpost_conformance::seed;
use sternpost_conformance::target::Target;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;

const SEED: u64 = 8;
/// Time limit for reaching a failpoint on a very busy machine.
const HIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of the values that fill the log's segments.
const LARGE: usize = 32 << 10;
/// How a test reaches a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// By the normal load, which includes compactions and defragmentations.
    Load,
    /// By starting the member.
    Start,
    /// By writing large values, which fill the log's segments.
    Large,
    /// By adding and removing a learner.
    Member,
}

/// All failpoints of a single member, and how to reach each. The failpoints for log rotation and
/// purging come last, because they need many entries.
pub const POINTS: [(&str, Trigger); 27] = [
    ("raftBeforeSaveVote", Trigger::Start),
    ("raftAfterSaveVote", Trigger::Start),
    ("raftBeforeSave", Trigger::Load),
    ("raftAfterSave", Trigger::Load),
    ("walBeforeSync", Trigger::Load),
    ("walAfterSync", Trigger::Load),
    ("beforeCommit", Trigger::Load),
    ("afterCommit", Trigger::Load),
    ("applyBeforeAnswer", Trigger::Load),
    ("beforeSendWatchResponse", Trigger::Load),
    ("beforeRevokeLease", Trigger::Load),
    ("stateBeforeFlush", Trigger::Load),
    ("stateAfterFlush", Trigger::Load),
    ("compactBeforeSetScheduledCompact", Trigger::Load),
    ("compactAfterSetScheduledCompact", Trigger::Load),
    ("compactBeforeCommitBatch", Trigger::Load),
    ("compactAfterCommitBatch", Trigger::Load),
    ("compactBeforeSetFinishedCompact", Trigger::Load),
    ("compactAfterSetFinishedCompact", Trigger::Load),
    ("defragBeforeCopy", Trigger::Load),
    ("defragAfterCopy", Trigger::Load),
    ("beforeApplyOneConfChange", Trigger::Member),
    ("afterApplyOneConfChange", Trigger::Member),
    ("walBeforeRotate", Trigger::Large),
    ("walAfterRotate", Trigger::Large),
    ("raftBeforeWALRelease", Trigger::Large),
    ("raftAfterWALRelease", Trigger::Large),
];

/// A server with failpoints, and its load.
struct Fixture {
    points: Failpoints,
    run: Rounds,
    target: Target,
}

impl Fixture {
    fn new() -> Self {
        // Keep the log short, so that the server often flushes the store and purges the log.
        let (target, points) = build::server(&[
            "--snapshot-count=200",
            "--snapshot-catchup-entries=10",
            // Only a compaction of several steps reaches the failpoints between them.
            "--compaction-batch-limit=20",
        ]);
        Self {
            points,
            run: Rounds::new(seed(SEED)).brief(),
            target,
        }
    }

    /// Asserts that the process exits at the failpoint.
    async fn dies_at(&mut self, point: &'static str, trigger: Trigger) {
        let points = &self.points;
        let ledger = self.run.ledger();
        let mut last = None;
        let crash = async |target: &mut Target| {
            if trigger == Trigger::Start {
                target.kill();
                target.set_environment(points.environment_with(&format!("{point}=panic")));
                target.try_restart().expect_err("it dies as it starts");
                target.set_environment(points.environment());
                last = Some(target.wait_end());
                return;
            }
            let client = target.client().await;
            points.arm_fatal(point, "panic");
            let mut triggers = send_triggers(trigger, point, &client, &ledger);
            last = Some(target.wait_end());
            triggers.shutdown().await;
        };
        self.run.load_and_crash(&mut self.target, crash).await;
        assert_ended_at(point, last.expect("the process was waited for"));
    }

    /// Restarts the server and checks everything that was acknowledged.
    async fn recover(&mut self, after: &str) {
        self.target.restart();
        remove_learners(&mut self.target.client().await).await;
        let checked = self.run.check(&self.target).await;
        check::report(&format!("after {after}"), checked);
    }
}

/// Sends the requests that lead to a failpoint, until the tasks are shut down or the server is
/// gone.
fn send_triggers(
    trigger: Trigger,
    point: &'static str,
    client: &Client,
    ledger: &Arc<Ledger>,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    match trigger {
        Trigger::Load | Trigger::Start => {}
        Trigger::Large => {
            for task in 0..load::CLIENTS {
                let (mut client, ledger) = (client.clone(), Arc::clone(ledger));
                tasks.spawn(async move {
                    let pad = "x".repeat(LARGE);
                    for number in 0.. {
                        let value = format!("{point}-{task}-{number}-{pad}");
                        if load::put(&mut client, &ledger, &value).await.is_err() {
                            return;
                        }
                    }
                });
            }
        }
        Trigger::Member => {
            let mut client = client.clone();
            tasks.spawn(async move {
                let learner = pb::MemberAddRequest {
                    peer_ur_ls: vec![unused_peer_url()],
                    is_learner: true,
                };
                if client.cluster.member_add(learner).await.is_ok() {
                    remove_learners(&mut client).await;
                }
            });
        }
    }
    tasks
}

/// The peer URL of a learner that never starts. Each call returns a different URL: the ID of a
/// member is derived from its URL and the current second, and a removed ID can't be used again.
fn unused_peer_url() -> String {
    static PORT: AtomicU16 = AtomicU16::new(1);
    format!("http://127.0.0.1:{}", PORT.fetch_add(1, Ordering::Relaxed))
}

async fn remove_learners(client: &mut Client) {
    let request = pb::MemberListRequest::default();
    let Ok(listed) = client.cluster.member_list(request).await else {
        return;
    };
    for member in listed.into_inner().members {
        if member.is_learner {
            let request = pb::MemberRemoveRequest { id: member.id };
            let _ = client.cluster.member_remove(request).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_death_anywhere_in_a_member_loses_nothing() {
    let mut scene = Fixture::new();
    for (point, trigger) in POINTS {
        let begun = Instant::now();
        scene.dies_at(point, trigger).await;
        scene.recover(point).await;
        println!("{point}: {:?}", begun.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delay_at_any_failpoint_causes_no_errors() {
    let mut scene = Fixture::new();
    let (points, ledger) = (&scene.points, scene.run.ledger());
    let crash = async |target: &mut Target| {
        for (point, trigger) in POINTS {
            if trigger != Trigger::Start {
                assert_only_slow(point, trigger, points, target, &ledger).await;
            }
        }
        target.kill();
    };
    scene.run.load_and_crash(&mut scene.target, crash).await;
    let starts = POINTS
        .iter()
        .filter(|(_, trigger)| *trigger == Trigger::Start);
    for (point, _) in starts {
        let armed = format!("{point}={SHORT_DELAY}");
        let variables = scene.points.environment_with(&armed);
        scene.target.set_environment(variables);
        scene.recover(point).await;
        assert!(scene.points.passed(point) > 0, "{point} not reached");
        scene.target.kill();
    }
    scene.recover("all").await;
}

/// Delays the member at the failpoint under load. A put must still succeed.
async fn assert_only_slow(
    point: &'static str,
    trigger: Trigger,
    points: &Failpoints,
    target: &Target,
    ledger: &Arc<Ledger>,
) {
    let mut client = target.client().await;
    points.arm(point, SHORT_DELAY);
    let mut triggers = send_triggers(trigger, point, &client, ledger);
    wait::until_async(point, HIT_TIMEOUT, || async {
        (points.passed(point) > 0).then_some(())
    })
    .await;
    let answer = load::put(&mut client, ledger, &format!("{point}, slow")).await;
    answer.unwrap_or_else(|status| panic!("{point}: failed instead of being slow: {status}"));
    points.disarm(point);
    match trigger {
        // Let the task finish, so that it removes its learner.
        Trigger::Member => while triggers.join_next().await.is_some() {},
        _ => triggers.shutdown().await,
    }
}

/// If an operation of the raft log or the store fails, the process exits. If a defragmentation
/// fails, the client gets an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_injected_error_is_never_reported_as_success() {
    let mut scene = Fixture::new();
    for (point, step) in [
        ("walBeforeSync", "fdatasync of"),
        ("beforeCommit", "storage engine: "),
        ("stateBeforeFlush", "storage engine: "),
    ] {
        let points = &scene.points;
        let mut last = None;
        let crash = async |target: &mut Target| {
            points.arm_fatal(point, "return(\"planted here\")");
            last = Some(target.wait_end());
        };
        scene.run.load_and_crash(&mut scene.target, crash).await;
        let (status, line) = last.expect("the process was waited for");
        assert_eq!(status.code(), Some(1), "{point}: {line}");
        let says = line.contains(step) && line.contains("planted here");
        assert!(says, "{point}: {line}");
        scene.recover(point).await;
    }
    let mut client = scene.target.client().await;
    let defragment = pb::DefragmentRequest {};
    scene
        .points
        .arm("defragBeforeCopy", "return(\"planted here\")");
    let result = client.maintenance.defragment(defragment).await;
    assert!(result.is_err(), "the error was not reported");
    scene.points.disarm("defragBeforeCopy");
    let result = client.maintenance.defragment(defragment).await;
    result.expect("it can be done");
    scene.target.kill();
    scene.recover("defragBeforeCopy").await;
}
