//! The unmodified etcdctl 3.7.5 prints the same output for Sternpost as for etcd.

use sternpost_conformance::etcdctl;
use sternpost_conformance::target::{Kind, Plan, Target};

#[test]
fn keys() {
    same(include_str!("../../testdata/etcdctl/kv.txt"));
}

#[test]
fn transactions() {
    same(include_str!("../../testdata/etcdctl/txn.txt"));
}

#[test]
fn watches() {
    same(include_str!("../../testdata/etcdctl/watch.txt"));
}

#[test]
fn leases() {
    same(include_str!("../../testdata/etcdctl/lease.txt"));
}

#[test]
fn maintenance() {
    same(include_str!("../../testdata/etcdctl/maintenance.txt"));
}

#[test]
fn alarms() {
    let start = |kind| Plan::new(kind).flag("--quota-backend-bytes=1").start();
    same_on(
        include_str!("../../testdata/etcdctl/alarm.txt"),
        &start(Kind::Sternpost),
        &start(Kind::Etcd),
    );
}

/// Runs `etcdctl check perf` with its small load, which takes a minute. The command needs an empty
/// server.
#[test]
#[ignore = "long: make conformance"]
fn check_perf() {
    same("check perf --load=s\n");
}

#[test]
fn progress_is_notified() {
    let start = |kind| {
        Plan::new(kind)
            .flag("--watch-progress-notify-interval=1s")
            .start()
    };
    same_on(
        "put a 1\nput b 1\nwatch a --progress-notify until 2 lines\nwatch a --progress-notify -w json until 1 lines\n",
        &start(Kind::Sternpost),
        &start(Kind::Etcd),
    );
}

fn same(script: &str) {
    same_on(
        script,
        &Target::fresh(Kind::Sternpost),
        &Target::fresh(Kind::Etcd),
    );
}

fn same_on(script: &str, ours: &Target, reference: &Target) {
    ours.wait_versions_of(reference);
    let differences = etcdctl::differences(script, [ours, reference]);
    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences.join("\n")
    );
}
