//! Injects problems into a single member. `sternpost doctor` must report each problem.

use super::access::{etcdctl, server, with_credentials};
use super::{LIMIT, finds, finds_only, json, put_all, sternpost};
use std::{fs, net::TcpStream, process::Command, sync::Arc, time::Duration};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::target::Target;
use sternpost_conformance::tls::{authority::Subject, credentials::Credentials, pki::Pki};
use sternpost_conformance::volume::{
    faults::{Fault, Faults},
    space::Space,
};
use sternpost_conformance::wait;
use sternpost_conformance::work::watches::{Spread, Watches};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

fn at(target: &Target) -> String {
    with_credentials(&format!("--endpoints {}", target.endpoint()))
}

/// Asserts that the doctor reports the finding `check` after `cause` has run, but not before.
async fn provoke(target: &Target, check: &str, cause: impl Future<Output = impl Sized>) {
    let before = sternpost(&format!("doctor {}", at(target)));
    assert!(
        before.code < 2 && !before.answer.contains(check),
        "{}",
        before.answer
    );
    let _guard = cause.await;
    finds(check, &at(target));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_and_clients() {
    let target = server("--unsafe-no-fsync --sternpost-usage")
        .under(&["prlimit".into(), "--nofile=1024".into()])
        .start();
    let client = target.client().await;
    finds("no-fsync", &at(&target));
    let command = async |line| etcdctl(target.endpoint(), line);
    provoke(&target, "endless-leases", command("lease grant 86400000")).await;
    provoke(&target, "downgrade", command("downgrade enable 3.6")).await;
    provoke(
        &target,
        "large-keys",
        put_all(&client, [("large", 1_200_000)]),
    )
    .await;
    let failing = async {
        for _ in 0..100 {
            client
                .kv
                .clone()
                .put(pb::PutRequest::default())
                .await
                .expect_err("the key is empty");
        }
    };
    provoke(&target, "failing-client", failing).await;
    let idle = async {
        // The warning begins at 717 descriptors, and from 768 the doctor can't connect.
        let open = fs::read_dir(format!("/proc/{}/fd", target.pid()));
        (open.expect("the server runs").count()..735)
            .map(|_| TcpStream::connect(target.endpoint()))
            .collect::<Vec<_>>()
    };
    provoke(&target, "descriptors", idle).await;
    let unread = async {
        let watches = Watches::open(&target, Spread::OneStream, 1).await;
        // More bytes and more revisions than the queue of a paused stream holds.
        for _ in 0..300 {
            put_all(
                &client,
                [(sternpost_conformance::work::watches::key(0), 200_000)],
            )
            .await;
        }
        watches
    };
    provoke(&target, "slow-watchers", unread).await;
    provoke(
        &target,
        "no-compaction",
        put_all(
            &client,
            (0..101_000).map(|nth| ((nth % 128).to_string(), 0)),
        ),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_fills() {
    let target = server("--quota-backend-bytes=4000000").start();
    let fill = async |bytes| {
        let mut client = target.client().await;
        let put = pb::PutRequest {
            key: "k".into(),
            value: vec![b'v'; 50_000].into(),
            ..Default::default()
        };
        while client.kv.put(put.clone()).await.is_ok() {
            let status = client.maintenance.status(pb::StatusRequest {}).await;
            if status.expect("it answers").into_inner().db_size > bytes {
                break;
            }
        }
    };
    provoke(&target, "quota-trend", fill(2_200_000)).await;
    provoke(&target, "quota-near", fill(3_300_000)).await;
    provoke(&target, "alarm-nospace", fill(i64::MAX)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_slow() {
    let faults = Faults::new();
    let target = server("").environment(faults.environment()).start();
    let client = target.client().await;
    faults.arm(Fault::Slow(Duration::from_millis(100)), "/member/wal/");
    let writes = tokio::spawn(async move {
        for _ in 0..1000 {
            put_all(&client, [("k", 1)]).await;
        }
    });
    finds("slow-disk", &at(&target));
    writes.abort();
}

#[test]
fn a_disk_is_nearly_full() {
    match Space::create(200 << 20) {
        Ok(volume) => {
            let target = server("").data_dir(&volume.path().join("data")).start();
            finds("disk-space", &at(&target));
            finds("small-volume", &at(&target));
        }
        Err(why) => sternpost_conformance::skip(&format!("a small disk: {why}")),
    }
}

#[test]
fn a_certificate_expires() {
    let files = Arc::new(Pki::new());
    files.issue(
        "certificate-expired",
        &Subject::member("a", &["a".to_owned()]).expired(),
    );
    let line = "req -x509 -newkey ed25519 -nodes -subj /CN=a -days 3 -keyout certificate-expires.key -out certificate-expires.crt";
    let made = Command::new("openssl")
        .args(line.split(' '))
        .current_dir(files.path(""))
        .output();
    assert!(made.expect("openssl is installed").status.success());
    for check in ["certificate-expires", "certificate-expired"] {
        let flags = vec![
            files.flag("cert-file", &format!("{check}.crt")),
            files.flag("key-file", &format!("{check}.key")),
        ];
        let target = server("")
            .secured(&Security::by(
                &files,
                flags,
                Credentials::accept_any_server(None),
            ))
            .start();
        finds(
            check,
            &format!("{} --insecure-skip-tls-verify", at(&target)),
        );
    }
}

#[test]
fn a_ca_expires_and_is_renewed() {
    let files = Pki::new();
    let line =
        "req -x509 -newkey ed25519 -nodes -subj /CN=old -days 1 -keyout old.key -out old.crt";
    let made = Command::new("openssl")
        .args(line.split(' '))
        .current_dir(files.path(""))
        .output();
    assert!(made.expect("openssl is installed").status.success());
    let target = server(&files.flag("peer-trusted-ca-file", "old.crt")).start();
    finds("certificate-expires", &at(&target));
    // No handshake follows, and the old CA stays in the file.
    let old = fs::read_to_string(files.path("old.crt")).expect("it exists");
    files.write("old.crt", old + files.authority().certificate());
    finds_only(&[], &at(&target));
}

#[test]
fn a_backup_volume_goes_missing() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let url = dir.path().join("volume");
    fs::create_dir(&url).expect("the name is new");
    fs::write(url.join(".sternpost-local"), "").expect("the directory is ours");
    let target = server(&format!("--sternpost-backup-url={}", url.display())).start();
    wait::until("a backup", LIMIT, || {
        target.log_text().find("saved a backup")
    });
    assert!(!target.log_text().contains("own disk"));
    fs::rename(&url, dir.path().join("unmounted")).expect("the directory is ours");
    wait::until("the finding", LIMIT, || {
        let output = sternpost(&format!("doctor -w json {}", at(&target)));
        let all = json(&output.answer);
        let found = all["findings"].as_array()?;
        found.iter().find(|it| it["check"] == "backup-location")?;
        // Only other findings, as on a busy machine, change the exit code.
        assert_eq!(output.code == 0, found.len() == 1, "{all}");
        Some(())
    });
    assert_eq!(target.log_text().matches("own disk").count(), 1);
}

#[test]
fn backups_fail() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let url = dir.path().join("backups");
    let target = server(&format!(
        "--sternpost-backup-url={} --sternpost-backup-archive-interval=1s",
        url.display()
    ))
    .start();
    wait::until("a file takes the place of the directory", LIMIT, || {
        target.log_text().find("saved a backup")?;
        fs::remove_dir_all(&url)
            .and_then(|()| fs::write(&url, ""))
            .ok()
    });
    etcdctl(target.endpoint(), "put a 1");
    finds("backups-fail", &at(&target));
    finds("archive-behind", &at(&target));
}

#[test]
fn a_stopped_member_and_exit_codes() {
    let mut target = server("").start();
    etcdctl(target.endpoint(), "put a 1");
    let dir = format!("--data-dir {}", target.data_dir().display());
    let code = |arguments: &str| sternpost(&format!("doctor {arguments}")).code;
    assert_eq!(code(&dir), 2, "the directory is in use");
    target.stop();
    assert_eq!(
        [&dir, &at(&target), "--typo", "-w xml"].map(code),
        [0, 2, 2, 2]
    );
    let files = fs::read_dir(target.data_dir().join("member/state")).expect("the store exists");
    let table = files
        .flatten()
        .map(|it| it.path())
        .find(|it| it.extension().is_some_and(|it| it == "sst"));
    fs::write(table.expect("the store was flushed"), "damaged").expect("the file is ours");
    finds("damaged-data", &dir);
}
