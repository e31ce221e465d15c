//! Damage on one disk reaches no other member, no snapshot file and no backup.

use super::steps::{self, SHORT_LOG, wait_logged};
use sternpost_conformance::cluster::{Plan, START_LIMIT};
use sternpost_conformance::{binaries, command, target::Kind, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_damaged_file_leaves_the_snapshot_to_another_member() {
    let (leader, behind) = (0, 2);
    let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
    let mut cluster = SHORT_LOG.into_iter().fold(plan, Plan::flag).start();
    cluster.make_leader(leader).await;
    cluster.kill(behind);
    steps::damage_large_value(&cluster, leader).await;
    steps::purge_log(&cluster, leader).await;
    (0..behind).for_each(|nth| steps::wait_purged(&cluster, nth));
    cluster.spawn(behind);
    wait_logged(&cluster, behind, "installed snapshot");
    steps::assert_large_value_is_intact(&cluster, behind).await;
    let log = cluster.member(leader).log_text();
    let line = log.lines().find(|it| it.contains("can't send a snapshot"));
    assert!(line.is_some_and(|it| it.contains(".blob")), "{line:?}");
    assert_ne!(cluster.wait_leader().await, leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_completes_no_snapshot_file_and_no_backup() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    steps::damage_large_value(&cluster, 0).await;
    let dir = cluster.member(0).dir();
    let (file, backups) = (dir.join("snapshot.db"), dir.join("backups"));
    let name = file.display().to_string();
    let save = [
        "--endpoints",
        cluster.endpoint(0),
        "snapshot",
        "save",
        &name,
    ];
    let saved = command::run(&binaries::etcdctl(), &save);
    assert!(
        saved.errors.contains("stored data can't be read"),
        "{saved:?}"
    );
    assert!(saved.code != 0 && !file.exists());

    cluster.stop(0);
    let earlier = cluster.member(0).log_text().len();
    cluster.set_environment(
        0,
        vec![("ETCD_STERNPOST_BACKUP_URL".into(), backups.clone())],
    );
    cluster.spawn(0);
    let has_failed = || {
        let log = cluster.member(0).log_text();
        log[earlier..]
            .contains("stored data can't be read")
            .then_some(())
    };
    wait::until("a failed backup", START_LIMIT, has_failed);
    let url = backups.display().to_string();
    let restored = cluster
        .member(0)
        .dir()
        .join("restored")
        .display()
        .to_string();
    let restore = ["snapshot", "restore", &url, "--data-dir", &restored];
    assert_ne!(command::tool(Kind::Sternpost, &restore).code, 0);
    assert!(!cluster.member(0).log_text().contains("saved a backup"));
}
