//! Lost volumes, older copies and lost quorums.

use super::{rounds, up_to, with_release};
use rand::RngExt as _;
use std::time::{Duration, Instant};
use std::{fs, process::Command};
use sternpost_conformance::chart::{Fault, Ledger, StatefulSet};

const HEALED_WITHIN: Duration = Duration::from_secs(30);
const RETIRED: &str = "removed a lost member";

/// Copies a pod's volume, calls `meanwhile`, and puts the copy back.
pub fn roll_back_volume(
    set: &mut StatefulSet,
    pod: usize,
    meanwhile: impl FnOnce(&mut StatefulSet),
) {
    set.kill(pod);
    let copy = set.kubelet.dir("copies").join("volume");
    let copied = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .args([&set.volume(pod), &copy])
        .status();
    assert!(copied.expect("cp runs").success());
    meanwhile(set);
    set.wipe(pod);
    fs::rename(copy, set.volume(pod)).expect("the volume is empty");
}

#[test]
fn an_empty_or_older_volume_heals() {
    with_release("", |set, ledger| {
        let mut longest = Duration::ZERO;
        for (seed, mut random) in rounds(60) {
            let pod = random.random_range(0..3);
            match seed % 2 {
                1 => set.wipe(pod),
                _ => roll_back_volume(set, pod, |set| drop(ledger.check(set))),
            }
            let begun = Instant::now();
            set.roll_out();
            longest = longest.max(begun.elapsed());
            ledger.check(set);
        }
        println!(
            "{} members replaced, within {longest:.1?}",
            set.logged(RETIRED)
        );
        assert!(longest < HEALED_WITHIN);
    });
}

/// The volume is copied while the cluster has only one member, and the copy is put back after the
/// cluster has grown. According to the copy, the member is the only voter, so it forms a quorum
/// alone. Even so, it must not serve the old data.
#[test]
fn a_copy_from_before_the_cluster_grew_serves_nothing() {
    with_release("replicaCount=1", |set, ledger| {
        roll_back_volume(set, 0, |set| {
            set.scale(3);
            ledger.check(set);
        });
        set.until("the copy is retired", |set| {
            set.volume(0).join("data/retired").exists()
        });
        // The member that started on the copy has elected itself and appended entries as leader. It
        // must not have followed the real leader while it still had those entries.
        let log = set.log(0);
        let (_, isolated) = log
            .split_once("the data is an older copy")
            .expect("it is detected");
        let (isolated, _) = isolated
            .split_once("restarting to join")
            .expect("it restarts");
        assert!(!isolated.contains(r#""leader":"#), "{isolated}");
        ledger.check(set);
    });
}

#[test]
fn one_restored_volume_brings_the_cluster_back() {
    StatefulSet::run(|set| {
        set.install("");
        set.roll_out();
        for command in [
            "etcdctl --dial-timeout=20s role add restored",
            "sternpost backup save --url /tmp/backups",
            "sternpost snapshot restore /tmp/backups --data-dir /bitnami/etcd/data",
        ] {
            let (succeeded, log) = set.exec(command);
            assert!(succeeded, "{log}");
        }
        (0..3).for_each(|pod| set.wipe(pod));
        fs::rename(set.kubelet.dir("claims/data-job"), set.volume(0)).expect("the volume is empty");
        Ledger::start(set).check(set);
        assert!(set.exec("etcdctl --dial-timeout=20s role get restored").0);
    });
}

#[test]
fn a_partition_during_a_replacement_loses_nothing() {
    with_release("", |set, ledger| {
        for (_, mut random) in rounds(30) {
            set.wipe(random.random_range(0..3));
            set.run_for(up_to(2000, &mut random));
            set.isolate(
                random.random_range(0..3),
                Duration::from_secs(1) + up_to(4000, &mut random),
            );
            ledger.check(set);
        }
    });
}

#[test]
fn nothing_is_replaced_without_the_setting() {
    with_release("replaceLostMembers=false", |set, _| {
        set.wipe(1);
        set.until("the pod says why it waits", |set| {
            set.log(1).contains("has lost its data")
        });
        assert!(set.passes(1, "livenessProbe") && !set.passes(1, "readinessProbe"));
        assert_eq!(set.logged(RETIRED), 0);
    });
}

#[test]
fn a_lost_quorum_waits_for_the_operator() {
    with_release("", |set, ledger| {
        refuses(set, "sternpost cluster recover --yes", "nothing to recover");
        lose_quorum(set, ledger);
        // Without `--yes` or a confirmation at the prompt, the command only shows the plan.
        refuses(
            set,
            "sternpost cluster recover",
            "my-etcd-2 has the newest data",
        );
        set.until("the recovery succeeds", |set| {
            set.exec("sternpost cluster recover --yes").0
        });
        ledger.check(set);
    });
}

#[test]
fn a_member_that_is_stopping_refuses_the_recovery() {
    with_release("", |set, ledger| {
        lose_quorum(set, ledger);
        // A stopping pod waits for the API server, and answers meanwhile.
        set.set_faults(vec![Fault::ApiServerDown]);
        set.restart();
        set.until("the update stops the pod", |set| {
            set.log(2).contains("closing etcd server")
        });
        let (succeeded, log) = set.exec("sternpost cluster recover --yes");
        assert!(!succeeded && !log.contains("not become leader"), "{log}");
        set.set_faults(Vec::new());
        set.until("the recovery succeeds", |set| {
            set.exec("sternpost cluster recover --yes").0
        });
        ledger.check(set);
    });
}

/// Repeats `command` until it fails with `reason`. On a busy machine, it may first fail for a
/// different reason, because a member answers late.
fn refuses(set: &mut StatefulSet, command: &str, reason: &str) {
    set.until(reason, |set| {
        let (succeeded, log) = set.exec(command);
        assert!(!succeeded, "{log}");
        log.contains(reason)
    });
}

/// Deletes pods 0 and 1 with their volumes. Pod 2 has every acknowledged write.
fn lose_quorum(set: &mut StatefulSet, ledger: &Ledger) {
    set.delay(0, sternpost_conformance::chart::LIMIT);
    set.wipe(0);
    let before = ledger.count();
    set.until("two members commit", |_| ledger.count() > before + 10);
    set.wipe(1);
    set.delay(0, Duration::ZERO);
    let advice = |set: &StatefulSet| set.log(0).matches("sternpost cluster recover").count();
    let earlier = advice(set);
    set.until("the pod names the command", |set| advice(set) > earlier);
    let before = ledger.count();
    set.until("the pod still waits", |set| advice(set) > earlier + 1);
    assert_eq!(ledger.count(), before, "writes have stopped");
    assert_eq!(set.logged(RETIRED), 0);
    assert!((0..3).all(|pod| set.passes(pod, "livenessProbe")));
}
