//! Backup jobs fail when they should, and leave no data behind.

use std::fs;
use std::net::TcpListener;
use std::os::unix::{fs::MetadataExt as _, process::ExitStatusExt as _};
use std::process::Command;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::cluster::START_LIMIT;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{binaries, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Writes a key, and saves a backup.
async fn put_and_save(target: &Target, url: &str) {
    let request = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    let put = target.client().await.kv.put(request).await;
    put.expect("the server accepts it");
    let save = [
        "backup",
        "save",
        "--url",
        url,
        "--endpoints",
        target.endpoint(),
    ];
    BackupTool::default().done(&save);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_reports_gaps_and_fails_for_old_or_rival_backups() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let (tool, url) = (BackupTool::default(), dir.path().display().to_string());
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    put_and_save(&target, &url).await;
    put_and_save(&target, &url).await;

    let report = tool.done(&["backup", "verify", "--url", &url, "--max-age=1d", "-wjson"]);
    let report: serde_json::Value = serde_json::from_str(&report).expect("it is JSON");
    assert_eq!(report["revision"], 3, "{report}");
    assert_eq!(report["gaps"][0]["fromRevision"], 2, "{report}");
    let errors = tool.fails(&["backup", "verify", "--url", &url, "--max-age=1ms"]);
    assert!(errors.contains("--max-age"), "{errors}");

    let rival = Plan::new(Kind::Sternpost).without_fsync().start();
    put_and_save(&rival, &url).await;
    let errors = tool.fails(&["backup", "verify", "--url", &url]);
    assert!(errors.contains("--timeline"), "{errors}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_in_the_future_restores_nothing() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let [url, data] = ["backups", "data"].map(|it| dir.path().join(it).display().to_string());
    put_and_save(&Plan::new(Kind::Sternpost).without_fsync().start(), &url).await;
    let time = (chrono::Utc::now() + chrono::TimeDelta::hours(1)).to_rfc3339();
    let restore = [
        "snapshot",
        "restore",
        &url,
        "--data-dir",
        &data,
        "--at-time",
        &time,
    ];
    let errors = BackupTool::default().fails(&restore);
    assert!(errors.contains("in the future"), "{errors}");
}

#[test]
fn temporary_data_is_private_and_gone_after_a_signal() {
    let [backups, tmp] = [(); 2].map(|()| TempDir::new().expect("it is writable"));
    // The command waits for an answer from this endpoint.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let endpoint = silent.local_addr().expect("it is bound").to_string();
    let mut save = Command::new(binaries::sternpost());
    save.args(["backup", "save", "--endpoints", &endpoint, "--url"]);
    save.arg(backups.path()).env("TMPDIR", tmp.path());
    let mut save = save.spawn().expect("the program starts");
    let first_entry = || fs::read_dir(tmp.path()).ok()?.next()?.ok();
    let scratch = wait::until("there is a temporary directory", START_LIMIT, first_entry).path();
    let mode = fs::metadata(&scratch).expect("it is there").mode();
    fs::write(scratch.join("data"), "").expect("it is writable");

    let sent = Command::new("kill").arg(save.id().to_string()).status();
    assert!(sent.expect("kill runs").success());
    assert_eq!(save.wait().expect("it is our child").signal(), Some(15));
    assert_eq!((mode & 0o077, scratch.exists()), (0, false));
}
