//! What operators do with a store that etcd can't hold: restart it, add a member, back it up and
//! restore it. The objects are those of `large-cluster`.

use crate::budget::{Check, Limit, number};
use crate::large_cluster::{objects, readers};
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section};
use crate::restore;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{self, Cluster};
use sternpost_conformance::target::{self, Kind};
use sternpost_conformance::usage;
use tempfile::TempDir;

/// 40 GB of objects. Two members need about as much disk space.
const STORE_OBJECTS: u64 = 11_000_000;
/// 11 GB of objects. The backup, its downloaded copy and the restored store need almost three times
/// as much disk space.
const BACKUP_OBJECTS: u64 = 3_000_000;
/// Changes per second while a member catches up.
const RATE: u64 = 500;
const NO_QUOTA: &str = "--quota-backend-bytes=-1";
const CATCH_UP_LIMIT: Duration = Duration::from_secs(7200);
const RESTART_SECS_MAX: f64 = 2.0;
const MEMORY_MIB_MAX: f64 = 1024.0;

/// Measures a restart after `kill -9`, and a new member.
pub async fn store(options: &Options) -> Section {
    let all = options.keys.unwrap_or(STORE_OBJECTS);
    let rate = options.rate.unwrap_or(RATE);
    let plan = cluster::Plan::new(Kind::Sternpost, 1);
    let mut cluster = plan.flag(NO_QUOTA).start();
    let size = number(objects::load_all(&cluster.client(0), all).await);
    let disk_mib = usage::disk_mib(&cluster.member(0).data_dir());
    let loading_mib = usage::rss_peak_mib(cluster.member(0).pid());
    cluster.kill(0);
    let begun = Instant::now();
    cluster.start(0);
    let restart_secs = begun.elapsed().as_secs_f64();
    println!("restarted in {restart_secs:.2} s");
    let (join_secs, put_p99) = join_under_load(&mut cluster, all, rate).await;
    let [old, new] = [0, 1].map(|nth| restore::hash(cluster.client(nth)));
    let (old, new) = tokio::join!(old, new);
    assert_eq!(old, new, "the new member has the same history");
    let [leader_mib, new_mib] = [0, 1].map(|nth| usage::rss_peak_mib(cluster.member(nth).pid()));
    let rows = vec![
        Row {
            name: "large-store",
            load: format!("Sternpost loads {size} GB of Kubernetes objects, and is killed"),
            throughput: format!("{} s for a restart", number(restart_secs)),
            memory: format!("{loading_mib:.0} MiB; disk {disk_mib:.0} MiB"),
            ..Row::default()
        },
        Row {
            name: "large-store",
            load: format!("A new member joins during lists and {rate} changes a second"),
            throughput: format!("{join_secs:.0} s until it votes"),
            p99: format!("{} ms", number(put_p99)),
            memory: format!("leader {leader_mib:.0} MiB; new member {new_mib:.0} MiB"),
            ..Row::default()
        },
    ];
    let limit = Limit::AtMost(RESTART_SECS_MAX);
    let checks = vec![
        Check::absolute("large store: restart", restart_secs, " s", limit),
        check_memory("large store", loading_mib.max(leader_mib).max(new_mib)),
    ];
    Section::of_rows("A large store".to_owned(), rows, checks)
}

/// Adds a learner and promotes it. Returns the seconds that this takes, and the p99 of puts in
/// milliseconds.
async fn join_under_load(cluster: &mut Cluster, all: u64, rate: u64) -> (f64, f64) {
    let calls = Calls::Puts(Arc::new(move |number| objects::change(all, number)));
    let changes = OpenLoopLoad::over(Kind::Sternpost, vec![cluster.client(0)], rate, calls);
    let list = readers::list_pages(Kind::Sternpost, cluster.client(0), Arc::default());
    let (begun, lister) = (Instant::now(), tokio::spawn(list));
    let id = cluster.request_addition(1, true).await;
    let nth = cluster.join().await;
    cluster.spawn(nth);
    cluster.wait_caught_up(nth, 0, CATCH_UP_LIMIT).await;
    cluster.promote(nth, id).await;
    let took = begun.elapsed();
    println!("the new member votes after {took:.0?}");
    let put_p99 = changes.window(begun, begun + took).await.quantile_ms(0.99);
    changes.finish().await;
    assert!(!lister.is_finished(), "no page has failed");
    lister.abort();
    // A linearizable read waits until the member has applied the last change.
    let read = objects::PODS.range(Some(0));
    let listed = cluster.client(nth).kv.range(read).await;
    listed.expect("the new member serves reads");
    (took.as_secs_f64(), put_p99)
}

/// Measures a full backup to a directory, and its restore.
pub async fn backup(options: &Options) -> Section {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let plan = || target::Plan::new(Kind::Sternpost).flag(NO_QUOTA);
    let mut source = plan().flag("--sternpost-backup-schedule=@yearly").start();
    let all = options.keys.unwrap_or(BACKUP_OBJECTS);
    let size = number(objects::load_all(&source.client().await, all).await);
    let expected = restore::hash(source.client().await).await;
    let url = dir.path().join("backups");
    let begun = Instant::now();
    restore::begin_backups(&mut source, &url).await;
    let backup_secs = begun.elapsed().as_secs_f64();
    let (backup_mib, file_mib) = (usage::rss_peak_mib(source.pid()), usage::disk_mib(&url));
    println!("backed up in {backup_secs:.0} s");
    drop(source);
    let (restore_secs, restore_mib) = restore::restore(dir.path());
    let restored = plan().data_dir(&dir.path().join("data")).start();
    assert_eq!(restore::hash(restored.client().await).await, expected);
    let rows = vec![
        Row {
            name: "large-backup",
            load: format!("Sternpost backs up {size} GB of Kubernetes objects"),
            throughput: format!("{backup_secs:.0} s"),
            memory: format!("{backup_mib:.0} MiB; backup {file_mib:.0} MiB"),
            ..Row::default()
        },
        Row {
            name: "large-backup",
            load: "It restores that backup".to_owned(),
            throughput: format!("{restore_secs:.0} s"),
            memory: format!("{restore_mib:.0} MiB"),
            ..Row::default()
        },
    ];
    let checks = vec![check_memory("large backup", backup_mib.max(restore_mib))];
    Section::of_rows("A large backup".to_owned(), rows, checks)
}

fn check_memory(section: &str, peak_mib: f64) -> Check {
    let what = format!("{section}: memory");
    Check::absolute(&what, peak_mib, " MiB", Limit::AtMost(MEMORY_MIB_MAX))
}
