//! Volumes that disagree about the cluster. At most one side is ready, and no data is discarded.

use super::{healing::roll_back_volume, with_release};
use std::time::Duration;
use sternpost_conformance::chart::{Fault, LIMIT, Ledger, StatefulSet};
use sternpost_conformance::{binaries, snapshots};

const READY: &str = "readinessProbe";
const CONFLICT: &str = "have the data of another cluster";

fn stop(set: &mut StatefulSet) {
    set.scale(0);
    set.roll_out();
}

/// Lets pod 0 serve alone, then starts the two other pods, whose data conflicts with it.
fn scale_through_one(set: &mut StatefulSet) {
    set.scale(1);
    Ledger::start(set).check(set);
    set.scale(3);
    set.until("only the majority is ready", |set| {
        set.log(0).contains(CONFLICT)
            && !set.passes(0, READY)
            && set.passes(1, READY)
            && set.passes(2, READY)
    });
    assert!(!set.volume(0).join("data/member/retired").exists());
    let metrics = format!("{}:9090", set.address(0));
    set.until("the metric counts both pods", |_| {
        sternpost_conformance::http::get(&metrics, "/metrics")
            .is_ok_and(|it| it.body.contains("sternpost_membership_conflicts 2"))
    });
    let doctor = ["doctor", "--endpoints", &format!("{}:2379", set.address(0))];
    set.until("the doctor reports the conflict", |_| {
        let output = snapshots::run(
            &binaries::sternpost(),
            &[&doctor[..], &["-w", "json"]].concat(),
        );
        output.code == 1 && output.answer.contains("two-clusters")
    });
    set.wipe(0);
    Ledger::start(set).check(set);
}

#[test]
fn a_second_cluster_is_not_ready() {
    StatefulSet::run(|set| {
        set.install("");
        set.roll_out();
        stop(set);
        set.scale(1);
        set.until("the pod says why it waits", |set| {
            set.log(0).contains("scale up again")
        });
        set.wipe(0);
        scale_through_one(set);
    });
}

#[test]
fn an_older_copy_that_has_served_alone_is_not_ready() {
    StatefulSet::run(|set| {
        set.install("replicaCount=1");
        set.roll_out();
        roll_back_volume(set, 0, |set| {
            set.scale(3);
            Ledger::start(set).check(set);
            stop(set);
        });
        scale_through_one(set);
    });
}

#[test]
fn a_sole_voter_waits_for_pods_that_are_not_in_dns() {
    with_release("replicaCount=1", |set, ledger| {
        roll_back_volume(set, 0, |set| {
            set.scale(3);
            ledger.check(set);
            stop(set);
        });
        (1..3).for_each(|pod| set.delay(pod, LIMIT));
        set.scale(3);
        let earlier = set.log(0).len();
        set.until("the pod says why it waits", |set| {
            set.log(0)[earlier..].contains("start all 3 members")
        });
        assert!(set.passes(0, "livenessProbe") && !set.passes(0, READY));
        (1..3).for_each(|pod| set.delay(pod, Duration::ZERO));
        ledger.check(set);
    });
}

#[test]
fn a_sole_voter_needs_the_api_server_only_in_a_new_pod() {
    with_release("replicaCount=1", |set, ledger| {
        set.set_faults(vec![Fault::ApiServerDown]);
        set.kill(0);
        ledger.check(set);
        set.delete(0);
        set.until("the pod says why it waits", |set| {
            set.log(0).contains("the only voter waits")
        });
        assert!(!set.passes(0, READY));
        set.set_faults(Vec::new());
        ledger.check(set);
    });
}
