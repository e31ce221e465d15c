//! Measures a restore of a large backup with a long archive.

use crate::budget::{Check, Limit};
use crate::load;
use crate::options::Options;
use crate::report::{Row, Section};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::client::Client;
use sternpost_conformance::metrics::samples;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_conformance::{binaries, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Number of keys, for a store of 2 GB. Half of them are changed after the full backup.
const KEYS: u64 = 2_000_000;
const CONTENT: Content = Content {
    kind: Values::Random,
    bytes: 1024,
    seed: 9,
};
const LIMIT: Duration = Duration::from_secs(7200);

/// Measures Sternpost; etcd has no archive.
pub async fn section(options: &Options) -> Section {
    let keys = options.keys.unwrap_or(KEYS);
    let dir = TempDir::new().expect("the temporary directory is writable");
    let expected = back_up(&dir.path().join("backups"), keys).await;
    let (secs, peak_mib) = restore(dir.path());
    let restored = Plan::new(Kind::Sternpost)
        .flag(load::QUOTA_FLAG)
        .data_dir(&dir.path().join("data"))
        .start();
    assert_eq!(hash(restored.client().await).await, expected);
    Section {
        title: "A restore from a backup and its archive".to_owned(),
        text: format!(
            "{keys} keys, {} archived puts: {secs:.0} s, {peak_mib:.0} MiB.\n",
            keys / 2
        ),
        rows: vec![Row {
            name: "restore",
            load: "Sternpost restores 2 GB, a million archived puts and a compaction".to_owned(),
            throughput: format!("{secs:.0} s"),
            memory: format!("{peak_mib:.0} MiB"),
            ..Row::default()
        }],
        checks: vec![Check::absolute(
            "restore: memory",
            peak_mib,
            " MiB",
            Limit::AtMost(256.0),
        )],
    }
}

/// Writes one full backup and its archive. Returns the hash of the last state.
async fn back_up(url: &Path, keys: u64) -> pb::HashKvResponse {
    let plan = Plan::new(Kind::Sternpost)
        .flag(load::QUOTA_FLAG)
        .without_fsync();
    let mut target = plan.flag("--sternpost-backup-schedule=@yearly").start();
    load::prepare(&target, CONTENT, keys, keys).await;
    compact(&target).await;
    begin_backups(&mut target, url).await;
    load::fill(&target, CONTENT, 0..keys / 2).await;
    wait_archived(&target).await;
    compact(&target).await;
    let expected = hash(target.client().await).await;
    target.stop();
    let names = BackupTool::default().names(&url.display().to_string());
    assert_eq!(names.len(), 1, "a later backup would replace the archive");
    expected
}

/// Restarts the server with backups to `url`, and waits for the first one.
pub async fn begin_backups(target: &mut Target, url: &Path) {
    target.stop();
    target.set_environment(vec![(
        "ETCD_STERNPOST_BACKUP_URL".to_owned(),
        url.to_owned(),
    )]);
    target.restart();
    wait_archived(target).await;
}

async fn compact(target: &Target) {
    let mut client = target.client().await;
    let request = pb::CompactionRequest {
        revision: load::revision(&mut client).await,
        physical: false,
    };
    client.kv.compact(request).await.expect("a compaction");
}

async fn wait_archived(target: &Target) {
    const METRIC: &str = "sternpost_backup_archived_revision";
    let revision = load::revision(&mut target.client().await).await;
    wait::until("the revision is archived", LIMIT, || {
        std::thread::sleep(Duration::from_secs(1));
        let archived = *samples(&target.get("/metrics").body, &[METRIC]).get(METRIC)?;
        (archived as i64 == revision).then_some(())
    });
}

/// The hash of the history, without the header that differs between members.
pub async fn hash(mut client: Client) -> pb::HashKvResponse {
    let hash = client
        .maintenance
        .hash_kv(pb::HashKvRequest { revision: 0 })
        .await;
    pb::HashKvResponse {
        header: None,
        ..hash.expect("a hash").into_inner()
    }
}

/// Restores `backups` in `dir` to `data`. Returns the seconds and the peak of the resident memory in
/// MiB.
pub fn restore(dir: &Path) -> (f64, f64) {
    let mut command = Command::new(binaries::sternpost());
    command
        .args(["snapshot", "restore"])
        .arg(dir.join("backups"))
        .arg("--data-dir")
        .arg(dir.join("data"));
    let (begun, mut peak_kib) = (Instant::now(), None);
    let mut child = command.spawn().expect("the program is built");
    let status = wait::until("the restore ends", LIMIT, || {
        // A process that has just ended reports no memory.
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:");
        peak_kib = words
            .nth(1)
            .and_then(|kib| kib.parse::<f64>().ok())
            .or(peak_kib);
        child.try_wait().expect("it is our child")
    });
    assert!(status.success(), "{status}");
    (
        begun.elapsed().as_secs_f64(),
        peak_kib.expect("it was sampled") / 1024.0,
    )
}
