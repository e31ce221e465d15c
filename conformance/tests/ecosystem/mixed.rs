//! Mixed clusters with etcd 3.5 and 3.6. `migration::mixed` has the tests with 3.7.

use sternpost_conformance::binaries::etcd_of;
use sternpost_conformance::cluster::Plan;
use sternpost_conformance::differential;
use sternpost_conformance::snapshots::{restore, save};
use sternpost_conformance::target::Kind;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_requests_leave_etcd_3_5_and_sternpost_equal() {
    differential::mixed::run(&etcd_of("3.5")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_requests_leave_etcd_3_6_and_sternpost_equal() {
    differential::mixed::run(&etcd_of("3.6")).await;
}

#[test]
fn etcd_3_6_starts_on_a_snapshot_of_a_sternpost_member_of_its_cluster() {
    let plan = || Plan::new(Kind::Etcd, 1).program(etcd_of("3.6"));
    let mut mixed = plan().flag("--sternpost-keep-mixed").start();
    mixed.switch_in_place(0);
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let file = dir.path().join("saved");
    save(mixed.endpoint(0), &file);
    let mut restored = plan().prepare();
    restore(&restored, 0..1, &file, &[]);
    restored.start(0);
}
