//! Interrupts a backup upload with a leader change, a crash or a new schedule. Afterwards exactly
//! one backup must exist.

use super::status::{Status, cluster_status};
use super::{INTERVAL_FLAG, LIMIT};
use std::path::Path;
use sternpost_conformance::backup_tool::{BackupTool, restore_with_etcdutl};
use sternpost_conformance::cluster::{self, Cluster};
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// With this bandwidth, the upload takes about ten seconds.
const BANDWIDTH: &str = "--sternpost-backup-bandwidth=400000";
const KEYS: usize = 40;
const VALUE_BYTES: usize = 100_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_changes() {
    during_upload(async |cluster, uploading, _| cluster.make_leader(uploading).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_is_killed_and_restarted() {
    during_upload(async |cluster, uploading, _| {
        cluster.kill(uploading);
        cluster.start(uploading);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_schedule_changes() {
    during_upload(async |cluster, uploading, dir| {
        for nth in uploading..uploading + 3 {
            restart_with(cluster, nth % 3, dir, "0 0 29 2 *");
        }
    })
    .await;
}

/// Calls `event` while the first backup is being uploaded. `event` receives the index of the
/// uploading member and the backup directory.
async fn during_upload(event: impl AsyncFnOnce(&mut Cluster, usize, &Path)) {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let plan = cluster::Plan::new(Kind::Sternpost, 3);
    let mut cluster = plan.flag(INTERVAL_FLAG).flag(BANDWIDTH).start();
    for number in 0..KEYS {
        let put = pb::PutRequest {
            key: format!("key{number}").into(),
            value: vec![b'v'; VALUE_BYTES].into(),
            ..Default::default()
        };
        cluster.client(0).kv.put(put).await.expect("a put");
    }
    (0..3).for_each(|nth| restart_with(&mut cluster, nth, dir.path(), "@yearly"));
    let uploading = wait::until("an upload begins", LIMIT, || {
        (0..3).find(|nth| cluster.member(*nth).log_text().contains("taking a backup"))
    });
    let names = || BackupTool::default().names(&dir.path().display().to_string());
    assert_eq!(names(), [""; 0], "the upload is still in progress");
    event(&mut cluster, uploading, dir.path()).await;
    // If the uploading member is the leader, it finishes its upload and then leaves future backups
    // to a follower. That follower must not repeat the backup that the leader finished.
    let archived = wait::until_async("a follower has the backup", LIMIT, || async {
        let leader = cluster.leader().await?;
        let active = cluster_status(&cluster).into_iter().find(Status::archives);
        active.filter(|status| status.nth != leader)
    });
    let log = cluster.member(archived.await.nth).log_text();
    let duty = log
        .rsplit("takes the cluster's backups")
        .next()
        .unwrap_or_default();
    assert_eq!(
        duty.contains("taking a backup"),
        duty.contains("saved a backup"),
        "{duty}"
    );
    let names = names();
    assert_eq!(names.len(), 1, "{names:?}");
    restore_with_etcdutl(&dir.path().join(&names[0]));
}

fn restart_with(cluster: &mut Cluster, nth: usize, dir: &Path, schedule: &str) {
    cluster.stop(nth);
    let variables = vec![
        ("ETCD_STERNPOST_BACKUP_URL".to_owned(), dir.to_owned()),
        ("ETCD_STERNPOST_BACKUP_SCHEDULE".to_owned(), schedule.into()),
    ];
    cluster.set_environment(nth, variables);
    cluster.start(nth);
}
