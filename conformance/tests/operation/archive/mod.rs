//! Tests the server's built-in full backups and continuous archive, including restores to any point
//! in time.

mod compressed;
mod interrupted;
mod life_cycle;
mod load;
mod restored;
mod status;
mod upgrade;

use load::Load;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use status::{Status, cluster_status, wait_archived};
use std::path::Path;
use std::time::{Duration, SystemTime};
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::cluster;
use sternpost_conformance::faulty_store::{FaultyStore, StoreFault};
use sternpost_conformance::object_store::ObjectStore;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{binaries, seed, seeds, size, snapshots, wait};
use tempfile::TempDir;

/// How long to wait for a step such as a backup. The steps take seconds on an idle machine.
const LIMIT: Duration = Duration::from_secs(90);
/// The archive's interval in these tests.
const INTERVAL_FLAG: &str = "--sternpost-backup-archive-interval=1s";
/// The schedule for tests that count backups. The default schedule would add a backup at noon and
/// at midnight.
const YEARLY_FLAG: &str = "--sternpost-backup-schedule=@yearly";
/// With default flags, a write must be in the archive if it was acknowledged at least this long
/// before a disaster.
const LOST_MAX: Duration = Duration::from_secs(10);
const URL: &str = "s3://backups/etcd";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_moment_can_be_restored() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let url = format!("{}/backups", dir.path().display());
    let backups = format!("--sternpost-backup-url={url}");
    let target = Plan::new(Kind::Sternpost)
        .flag(&backups)
        .flag(INTERVAL_FLAG)
        .flag(YEARLY_FLAG)
        .start();
    wait_archived(&target, 0);
    let load = Load::start(&[target.client().await]);
    tokio::time::sleep(Duration::from_secs(6)).await;
    let load = load.stop().await;
    let newest = load.newest();
    wait_archived(&target, newest);

    let tool = BackupTool::default();
    assert_eq!(tool.names(&url).len(), 1, "{}", target.log_text());
    let mut live = target.client().await;
    let mut random = StdRng::seed_from_u64(seed(1));
    let (first, last) = (load.oldest(), newest);
    for _ in 0..size(3, 50) {
        let revision = random.random_range(first..=last);
        let restored = tool.restore(&url, &["--at-revision", &revision.to_string()]);
        let mut copy = restored.target.client().await;
        assert_eq!(
            status::state(&mut copy, 0).await,
            status::state(&mut live, revision).await
        );

        let at = load.random_time(&mut random);
        let time = chrono::DateTime::<chrono::Utc>::from(at).to_rfc3339();
        let restored = tool.restore(&url, &["--at-time", &time]);
        let mut copy = restored.target.client().await;
        let state = status::state(&mut copy, 0).await;
        let possible = load.revisions_at(at);
        assert!(
            possible.contains(&state.revision),
            "{time}: {} is not in {possible:?}",
            state.revision
        );
        assert_eq!(state, status::state(&mut live, state.revision).await);
    }
    assert_eq!(
        Status::of(&target).lag_secs,
        0,
        "an idle archive is not behind"
    );
    let beyond = (newest + 1).to_string();
    let data = dir.path().join("beyond").display().to_string();
    let errors = tool.fails(&[
        "snapshot",
        "restore",
        &url,
        "--at-revision",
        &beyond,
        "--data-dir",
        &data,
    ]);
    assert!(errors.contains("is not archived"), "{errors}");
    extracted(&tool, &url, &target).await;
}

/// Deletes a prefix, then restores it from the archive into the running cluster with `backup
/// extract`.
async fn extracted(tool: &BackupTool, url: &str, target: &Target) {
    let live = &mut target.client().await;
    let before = status::state(live, 0).await;
    let prefix = "load/0/";
    status::delete(live, prefix).await;
    let at = before.revision.to_string();
    let words = [
        "backup",
        "extract",
        "--url",
        url,
        "--prefix",
        prefix,
        "--at-revision",
        &at,
    ];
    let printed = tool.done(&words);
    let count = before
        .keys
        .iter()
        .filter(|(key, _)| key.starts_with(prefix.as_bytes()))
        .count();
    assert_eq!(printed.lines().count(), count);
    let without_flag = [&words[..2], &words[3..]].concat();
    assert_eq!(tool.done(&without_flag), printed);
    let into = [&words[..], &["--into", target.endpoint()]].concat();
    let planned = tool.done(&into);
    assert!(
        planned.contains(&format!("{count} keys would change")),
        "{planned}"
    );
    let names = |state: &status::State| state.keys.keys().cloned().collect::<Vec<_>>();
    assert_eq!(
        names(&before).len() - count,
        status::state(live, 0).await.keys.len()
    );
    tool.done(&[&into[..], &["--dry-run=false"]].concat());
    assert_eq!(names(&status::state(live, 0).await), names(&before));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_lost_cluster_is_restored_from_the_object_store() {
    let Some(store) = ObjectStore::start("backups") else {
        return;
    };
    let tool = BackupTool {
        variables: store.variables().into(),
    };
    for seed in seeds("1", "1-20") {
        let mut random = StdRng::seed_from_u64(seed);
        let url = format!("{URL}/{seed}");
        let mut cluster = cluster::Plan::new(Kind::Sternpost, 3)
            .flag(&format!("--sternpost-backup-url={url}"))
            .environment(store.server_variables(&store.address()))
            .start();
        wait::until("a follower archives changes", LIMIT, || {
            cluster_status(&cluster).into_iter().find(Status::archives)
        });
        let clients: Vec<_> = (0..3).map(|nth| cluster.client(nth)).collect();
        let load = Load::start(&clients);
        let time = Duration::from_millis(random.random_range(11_000..20_000));
        tokio::time::sleep(time).await;
        let lost_at = SystemTime::now();
        cluster.kill_all();
        let load = load.stop().await;
        let restored = tool.restore(&url, &[]);
        let state = status::state(&mut restored.target.client().await, 0).await;
        load.check(&state, lost_at - LOST_MAX);
        // The restore has used only the object store. Restart the original members to get the
        // expected HashKV.
        (0..3).for_each(|nth| cluster.spawn(nth));
        cluster.wait_healthy_all();
        assert_eq!(
            state,
            status::state(&mut cluster.client(0), state.revision).await
        );
        println!(
            "seed {seed}: {} of {} writes in {time:?} restored",
            state.keys.len(),
            load.acknowledged()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_member_takes_over_backups_after_a_crash() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let url = dir.path().display().to_string();
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 3)
        .flag(&format!("--sternpost-backup-url={url}"))
        .flag(INTERVAL_FLAG)
        .flag(YEARLY_FLAG)
        .start();
    let active = |cluster: &cluster::Cluster| {
        let all = cluster_status(cluster);
        let active: Vec<Status> = all.into_iter().filter(|status| status.is_active).collect();
        assert!(active.len() < 2, "two members take backups: {active:?}");
        active.into_iter().find(Status::archives)
    };
    let tool = BackupTool::default();
    let first = wait::until("a member takes backups", LIMIT, || active(&cluster));
    assert_ne!(
        first.nth,
        cluster.wait_leader().await,
        "a follower can do it"
    );
    wait::until("a full backup", LIMIT, || {
        (tool.names(&url).len() == 1).then_some(())
    });
    let load = Load::start(&[cluster.client((first.nth + 1) % 3)]);
    cluster.kill(first.nth);
    let second = wait::until("another member takes backups", LIMIT, || active(&cluster));
    assert_ne!(first.nth, second.nth);
    // Restart the killed member. The member that took over the backups keeps that job even if the
    // leader changes, unless it becomes the leader itself.
    cluster.start(first.nth);
    let load = load.stop().await;
    wait::until("everything is archived", LIMIT, || {
        let newest = load.newest();
        active(&cluster).filter(|status| status.archived >= newest)
    });
    assert_eq!(tool.names(&url).len(), 1, "the backup of this slot exists");
    let restored = tool.restore(&url, &[]);
    let state = status::state(&mut restored.target.client().await, 0).await;
    load.check(&state, SystemTime::now());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_failing_store_delays_only_the_backups() {
    let Some(store) = ObjectStore::start("backups") else {
        return;
    };
    let faulty = FaultyStore::before(store.address());
    let dir = TempDir::new().expect("the temporary directory is writable");
    let (public, identity) = age_key(dir.path());
    let target = Plan::new(Kind::Sternpost)
        .flag(&format!("--sternpost-backup-url={URL}"))
        .flag(&format!("--sternpost-backup-recipients={public}"))
        .flag(INTERVAL_FLAG)
        .environment(store.server_variables(faulty.address()))
        .start();
    wait_archived(&target, 0);
    let load = Load::start(&[target.client().await]);
    for fault in StoreFault::ALL {
        faulty.set(Some(fault));
        wait::until("the delay is visible", LIMIT, || {
            (Status::of(&target).lag_secs > 2).then_some(())
        });
        faulty.set(None);
        let newest = load.newest();
        wait::until("the archive has caught up", LIMIT, || {
            let status = Status::of(&target);
            (status.archived >= newest && status.lag_secs < 2).then_some(())
        });
    }
    let readiness = target.get("/readyz?verbose");
    assert!(
        readiness.status == 200 && readiness.body.contains("[+]backups ok"),
        "{}",
        readiness.body
    );
    let load = load.stop().await;
    assert!(
        load.longest() < Duration::from_secs(2),
        "writes waited {:?}",
        load.longest()
    );
    wait_archived(&target, load.newest());
    let tool = BackupTool {
        variables: store.variables().into(),
    };
    let data = dir.path().join("data").display().to_string();
    let errors = tool.fails(&["snapshot", "restore", URL, "--data-dir", &data]);
    assert!(errors.contains("--identity"), "{errors}");
    let restored = tool.restore(URL, &["--identity", &identity]);
    let state = status::state(&mut restored.target.client().await, 0).await;
    load.check(&state, SystemTime::now());
}

/// Returns an age public key, and the path of a file with the matching secret key.
fn age_key(dir: &Path) -> (String, String) {
    let file = dir.join("key.txt");
    std::fs::write(&file, include_str!("../../../testdata/age-key.txt"))
        .expect("the directory is new");
    let line = include_str!("../../../testdata/age-key.txt").lines();
    let mut public = line.filter_map(|line| line.strip_prefix("# public key: "));
    let public = public.next().expect("age-keygen writes it");
    (public.to_owned(), file.display().to_string())
}

/// Changes to users create no revision, but they are acknowledged writes and must be archived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_are_archived_while_no_key_changes() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let url = dir.path().display().to_string();
    let backups = format!("--sternpost-backup-url={url}");
    let target = Plan::new(Kind::Sternpost)
        .flag(&backups)
        .flag(INTERVAL_FLAG)
        .start();
    wait_archived(&target, 0);
    let etcdctl = |target: &Target, line: &str| {
        let words = ["--endpoints", target.endpoint()]
            .into_iter()
            .chain(line.split(' '));
        let output = snapshots::run(&binaries::etcdctl(), &words.collect::<Vec<_>>());
        (output.code, output.answer)
    };
    for change in [
        "user add root:x",
        "user add ann:x",
        "user delete ann",
        "auth enable",
    ] {
        assert_eq!(etcdctl(&target, change).0, 0, "{change}");
        let expected = etcdctl(&target, "user list");
        wait::until(change, LIMIT, || {
            let restored = BackupTool::default().restore(&url, &[]);
            (etcdctl(&restored.target, "user list") == expected).then_some(())
        });
    }
}
