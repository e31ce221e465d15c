//! Tests migration by snapshot in both directions, with the unmodified etcdctl and etcdutl. An etcd
//! that is restored from Sternpost's snapshot has the same data as that Sternpost, and vice versa.

use std::path::Path;
use std::time::Duration;
use sternpost_conformance::binaries::{conformance_dir, root};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::snapshots::{answer, compare, restore, save, tool, work::work};
use sternpost_conformance::target::{self, Kind};
use sternpost_conformance::wait;
use sternpost_conformance::work::content::{self, Content};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Number of operations before a snapshot.
const OPERATIONS: u32 = 600;
/// How long to wait for an expected log line or metric value; long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

/// Versions of etcd, and the HashKV of their snapshots in `data/`.
const OLD: [(&str, u32); 3] = [
    ("3.4", 1_562_594_096),
    ("3.5", 2_295_785_293),
    ("3.6", 1_992_951_596),
];

fn start(kind: Kind) -> Cluster {
    Plan::new(kind, 1).without_fsync().start()
}

/// Restores a snapshot with the tool that belongs to the server `kind`, and returns the restored
/// member.
fn restored(kind: Kind, file: &Path, flags: &[&str]) -> Cluster {
    let mut cluster = Plan::new(kind, 1).without_fsync().prepare();
    restore(&cluster, 0..1, file, flags);
    cluster.start(0);
    cluster
}

fn dir() -> TempDir {
    tempfile::tempdir().expect("the temporary directory is writable")
}

/// Checks that Sternpost and etcdutl print the same status and hash for a snapshot, in every output
/// format. Both run on a copy, because etcd's tool writes to the file.
fn check_tools(file: &Path) {
    let copy = file.with_extension("copy");
    std::fs::copy(file, &copy).expect("the disk has space");
    let file = copy.display().to_string();
    for form in ["simple", "fields", "json", "table"] {
        for words in [["snapshot", "status", &file].as_slice(), &["hashkv", &file]] {
            let words = [words, &["--write-out", form]].concat();
            let [ours, theirs] = [Kind::Sternpost, Kind::Etcd].map(|kind| answer(kind, &words));
            assert_eq!(ours, theirs, "{words:?}");
        }
    }
}

#[test]
fn a_converted_snapshot_has_the_same_data_under_the_older_version() {
    let (cluster, dir) = (start(Kind::Sternpost), dir());
    let put = ["put", "a", "1"].map(str::to_owned);
    assert_eq!(etcdctl(cluster.endpoint(0), &put, "", None).end, "0");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let saved = path("saved");
    save(cluster.endpoint(0), Path::new(&saved));
    for (target, stored) in [("3.5", ""), ("3.6", "3.6.0"), ("3.7", "3.7.0")] {
        let copy = path(target);
        let words = [
            "snapshot",
            "convert",
            &saved,
            "--target-version",
            target,
            "--output",
            &copy,
        ];
        assert_eq!(answer(Kind::Sternpost, &words), "");
        assert_eq!(tool(Kind::Sternpost, &words).code, 1, "the output exists");
        let status = answer(Kind::Etcd, &["snapshot", "status", &copy, "-w", "json"]);
        let status: serde_json::Value = serde_json::from_str(&status).expect("it is JSON");
        assert_eq!(status["version"].as_str().unwrap_or_default(), stored);
        let hashes = [&saved, &copy].map(|file| answer(Kind::Sternpost, &["hashkv", file]));
        assert_eq!(hashes[0], hashes[1]);
    }
    restored(Kind::Etcd, Path::new(&path("3.6")), &[]);
}

/// The snapshot is taken during writes, and while a compaction is still removing old revisions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ours_becomes_an_etcd() {
    let plan = Plan::new(Kind::Sternpost, 1).without_fsync();
    let slow = [
        "--compaction-batch-limit=4",
        "--compaction-sleep-interval=1s",
    ];
    let ours = slow.into_iter().fold(plan, Plan::flag).start();
    let mut client = ours.client(0);
    add_users(&ours);
    work(&mut client, 1, OPERATIONS).await;
    let dir = dir();
    let file = dir.path().join("snapshot");
    let mut writer = ours.client(0);
    let writing = tokio::spawn(async move {
        for number in 0..u64::MAX {
            let put = pb::PutRequest {
                key: "busy".into(),
                value: format!("{number}").into(),
                ..Default::default()
            };
            writer.kv.put(put).await.expect("a put");
        }
    });
    let (endpoint, path) = (ours.endpoint(0).to_owned(), file.clone());
    let saved = tokio::task::spawn_blocking(move || save(&endpoint, &path));
    saved.await.expect("it is saved");
    writing.abort();
    check_tools(&file);
    let etcd = restored(Kind::Etcd, &file, &[]);
    let mut copy = etcd.client(0);
    compare::check_history(&mut client, &mut copy).await;
    compare::check_leases_and_alarms(&mut client, &mut copy).await;
    assert_eq!(users(&etcd), users(&ours));
}

/// Migrates the data by snapshot from etcd to Sternpost, and then back to etcd.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_becomes_ours_and_an_etcd_again() {
    let mut etcd = start(Kind::Etcd);
    let mut client = etcd.client(0);
    add_users(&etcd);
    work(&mut client, 2, OPERATIONS).await;
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: 7,
        alarm: pb::AlarmType::Nospace.into(),
    };
    client.maintenance.alarm(alarm).await.expect("an alarm");
    let dir = dir();
    let [there, back] = ["there", "back"].map(|name| dir.path().join(name));
    save(etcd.endpoint(0), &there);
    check_tools(&there);
    let ours = restored(Kind::Sternpost, &there, &[]);
    let mut copy = ours.client(0);
    compare::check_history(&mut client, &mut copy).await;
    compare::check_leases_and_alarms(&mut client, &mut copy).await;
    assert_eq!(compare::alarms(&mut copy).await.len(), 1);
    assert_eq!(users(&ours), users(&etcd));

    save(ours.endpoint(0), &back);
    let again = restored(Kind::Etcd, &back, &[]);
    let mut copy = again.client(0);
    compare::check_history(&mut client, &mut copy).await;
    compare::check_leases_and_alarms(&mut client, &mut copy).await;
    assert_eq!(users(&again), users(&etcd));

    // Unlike a snapshot, the database file of a killed member has no checksum appended, so a plain
    // restore refuses it.
    etcd.kill(0);
    let database = etcd.member(0).data_dir().join("member/snap/db");
    let refused = tool(
        Kind::Sternpost,
        &[
            "snapshot",
            "restore",
            &database.display().to_string(),
            "--data-dir",
            "nowhere",
        ],
    );
    assert_eq!(refused.code, 1);
    assert!(
        refused.errors.contains("--skip-hash-check"),
        "{}",
        refused.errors
    );
    let _ours = restored(Kind::Sternpost, &database, &["--skip-hash-check"]);
}

fn ctl(cluster: &Cluster, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let output = etcdctl(cluster.endpoint(0), &words, "", None);
    assert_eq!(output.end, "0", "{line}: {output}");
    output.stdout
}

fn add_users(cluster: &Cluster) {
    for line in [
        "role add reader",
        "role grant-permission reader read key/ key0",
        "role grant-permission reader readwrite other",
        "role add root",
        "user add ann:secret",
        "user add bob --no-password",
        "user grant-role ann reader",
        "user grant-role ann root",
    ] {
        ctl(cluster, line);
    }
}

fn users(cluster: &Cluster) -> String {
    let lines = [
        "user list",
        "user get ann",
        "user get bob",
        "role list",
        "role get reader",
    ];
    let actual = lines.map(|line| ctl(cluster, line)).concat();
    assert!(
        actual.contains("ann") && actual.contains("key/"),
        "{actual}"
    );
    // The auth revision is equal as well, so no user or password has changed.
    actual + &ctl(cluster, "auth status")
}

async fn newest(client: &mut Client) -> pb::HashKvResponse {
    let hash = client
        .maintenance
        .hash_kv(pb::HashKvRequest { revision: 0 });
    hash.await.expect("a hash").into_inner()
}

/// `data/make.sh` created the snapshots with etcd 3.4.23, 3.5.21 and 3.6.4. Each server was killed
/// with SIGKILL and restarted before its snapshot was taken. Each snapshot contains a lease, a
/// user, a role and 18 revisions, and is compacted at revision 8. The expected hashes are the
/// HashKV responses of those servers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_old_etcd_versions_are_restored() {
    for (version, hash) in OLD {
        let name = format!("testdata/etcd-{version}.db");
        let ours = restored(Kind::Sternpost, &conformance_dir().join(name), &[]);
        let mut client = ours.client(0);
        let found = newest(&mut client).await;
        let actual = (found.hash, found.hash_revision, found.compact_revision);
        assert_eq!(actual, (hash, 18, 8), "{version}");
        let all = client.lease.lease_leases(pb::LeaseLeasesRequest {});
        assert_eq!(all.await.expect("a list").into_inner().leases.len(), 1);
    }
}

/// The documented restore command, adapted to the names and addresses of this member.
fn documented(cluster: &Cluster, nth: usize, file: &Path) -> Vec<String> {
    let guide = root().join("docs/operating/backups.md");
    let guide = std::fs::read_to_string(guide).expect("the guide is there");
    let begin = guide.find("sternpost snapshot restore backup.db");
    let command = guide[begin.expect("the guide has the command")..]
        .split("```")
        .next();
    let command = command.unwrap_or_default().replace("\\\n", " ");
    let host = format!("urls http://10.0.0.{}:", nth + 1);
    let mut command = command
        .replace("backup.db", &file.display().to_string())
        .replace(
            "--name m1",
            &format!("--name {}", cluster.member(nth).name()),
        )
        .replace("urls http://10.0.0.1:", &host)
        .replace(
            "/var/lib/etcd",
            &cluster.member(nth).data_dir().display().to_string(),
        );
    for other in 0..cluster.size() {
        let url = format!("http://10.0.0.{}:2380", other + 1);
        command = command.replace(&url, &cluster.member(other).peer_url());
    }
    let words = command.split_whitespace().skip(1);
    words.map(str::to_owned).collect()
}

/// Three members are restored from one snapshot with the commands in the manual. A watch
/// that resumes from before the restore gets a compaction error, because it has missed revisions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_from_one_snapshot() {
    let dir = dir();
    let file = dir.path().join("snapshot");
    let source = start(Kind::Sternpost);
    work(&mut source.client(0), 3, OPERATIONS).await;
    save(source.endpoint(0), &file);
    let before = newest(&mut source.client(0)).await.hash_revision;
    let flags = ["--bump-revision", "1000", "--mark-compacted"];
    let mut ours = Plan::new(Kind::Sternpost, 3).without_fsync().prepare();
    for nth in 0..3 {
        let command = documented(&ours, nth, &file);
        let words = command.iter().map(String::as_str).chain(flags);
        let _nothing = answer(Kind::Sternpost, &words.collect::<Vec<_>>());
    }
    for nth in 0..3 {
        ours.spawn(nth);
    }
    ours.wait_healthy_all();
    let etcd = restored(Kind::Etcd, &file, &flags);
    let expected = newest(&mut etcd.client(0)).await;
    assert_eq!(expected.hash_revision, before + 1000);
    for nth in 0..3 {
        let found = newest(&mut ours.client(nth)).await;
        assert_eq!(
            (found.hash, found.hash_revision, found.compact_revision),
            (
                expected.hash,
                expected.hash_revision,
                expected.compact_revision
            )
        );
    }
    let history = sternpost_conformance::history::changes::History::default();
    let watched = history.follow(&mut ours.client(1), before, None).await;
    let expected = sternpost_conformance::history::changes::WatchEnd::Compacted(before + 1000);
    assert_eq!(format!("{watched:?}"), format!("Err({expected:?})"));
    let put = pb::PutRequest {
        key: "after".into(),
        ..Default::default()
    };
    let put = ours
        .client(2)
        .kv
        .put(put)
        .await
        .expect("they have a leader");
    let header = put.into_inner().header.expect("an answer has a header");
    assert_eq!(header.revision, before + 1001);
}

/// A member that was left out of the restore has no data, so the others must not accept it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_not_restored_stays_outside() {
    let dir = dir();
    let file = dir.path().join("snapshot");
    let source = start(Kind::Sternpost);
    work(&mut source.client(0), 7, 100).await;
    save(source.endpoint(0), &file);
    let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
    let mut cluster = plan.prepare();
    restore(&cluster, 0..2, &file, &[]);
    // It would refuse to start if the others answered already.
    cluster.spawn(2);
    wait::until("the empty member runs", LIMIT, || {
        let text = cluster.member(2).log_text();
        text.contains("serving peer traffic").then_some(())
    });
    cluster.spawn(0);
    cluster.spawn(1);
    cluster.wait_healthy(0);
    cluster.wait_healthy(1);
    wait::until("the reason is logged", LIMIT, || {
        let text = cluster.member(0).log_text() + &cluster.member(1).log_text();
        text.contains("belongs to another cluster").then_some(())
    });
    assert!(!cluster.member(2).is_healthy());
}

/// Aborted snapshots leave no memory or files behind, and don't delay other clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_snapshots_leave_nothing_behind() {
    let ours = start(Kind::Sternpost);
    let mut client = ours.client(0);
    work(&mut client, 4, OPERATIONS).await;
    let files = || {
        let member = ours.member(0).data_dir().join("member");
        let entries = std::fs::read_dir(member).expect("a member has a directory");
        let mut names: Vec<_> = entries
            .map(|entry| entry.expect("a name").file_name())
            .collect();
        names.sort_unstable();
        names
    };
    let before = files();
    let mut streams = Vec::new();
    for _ in 0..3 {
        let mut client = ours.client(0);
        let stream = client.maintenance.snapshot(pb::SnapshotRequest {}).await;
        let mut stream = stream.expect("a stream").into_inner();
        let first = stream
            .message()
            .await
            .expect("the stream is open")
            .expect("a first part");
        assert_eq!(first.blob.len(), 32 << 10);
        assert_eq!(first.version, "3.7.0");
        streams.push((client, stream));
    }
    // These clients don't read their snapshots, but other clients must still be served.
    work(&mut client, 5, 100).await;
    assert_eq!(files(), before);
    drop(streams);
    let pinned = || {
        let page = sternpost_conformance::http::get(ours.endpoint(0), "/metrics").ok()?;
        let value = page
            .body
            .lines()
            .find_map(|line| line.strip_prefix("etcd_mvcc_db_open_read_transactions "))?;
        value.parse::<f64>().ok()
    };
    wait::until("no view is held", LIMIT, || {
        pinned().filter(|held| *held <= 1.0)
    });
}

/// A file that is damaged, truncated or not a snapshot is rejected, and no data directory is
/// created. After an interrupted restore, the member refuses to start until the restore has been
/// repeated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_snapshots_and_interrupted_restores_are_refused() {
    let ours = start(Kind::Sternpost);
    work(&mut ours.client(0), 6, 100).await;
    let dir = dir();
    let [file, data] = ["snapshot", "data"].map(|name| dir.path().join(name));
    save(ours.endpoint(0), &file);
    let whole = std::fs::read(&file).expect("it was saved");
    let restored = |bytes: &[u8], flags: &[&str]| {
        std::fs::write(&file, bytes).expect("the directory is ours");
        let (file, data) = (file.display().to_string(), data.display().to_string());
        let words = [&["snapshot", "restore", &file, "--data-dir", &data], flags].concat();
        tool(Kind::Sternpost, &words)
    };
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    let mut headless = whole.clone();
    headless[..8192].fill(0);
    let cut = &whole[..whole.len() / 2 / 4096 * 4096];
    for (bytes, flags, why) in [
        (&damaged[..], &[][..], "Error: expected sha256"),
        (&headless, &[], "Error: expected sha256"),
        (
            &whole[..whole.len() - 32],
            &[],
            "Error: snapshot missing hash",
        ),
        (cut, &["--skip-hash-check"], "truncated bbolt file"),
        (b"no snapshot", &["--skip-hash-check"], "not a bbolt file"),
    ] {
        let output = restored(bytes, flags);
        assert_eq!(output.code, 1);
        assert!(output.errors.contains(why), "{}", output.errors);
        assert!(!data.exists());
    }
    std::fs::create_dir_all(data.join("restoring/state")).expect("the directory is ours");
    let plan = || target::Plan::new(Kind::Sternpost).data_dir(&data);
    let refused = plan()
        .try_start()
        .err()
        .expect("the restore was interrupted");
    assert!(refused.contains("has not finished"), "{refused}");
    assert_eq!(restored(&whole, &[]).code, 0);
    let again = plan().start();
    compare::check_history(&mut ours.client(0), &mut again.client().await).await;
}

/// These values shrink only with zstd, because they resemble each other and not themselves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_store_fits_the_quota_that_its_history_fits_with_zstd() {
    let source = start(Kind::Sternpost);
    let content = Content {
        kind: content::Kind::Random,
        bytes: 4000,
        seed: 1,
    };
    let put = |number| pb::PutRequest {
        key: content.key(number).into(),
        value: content.value(0).into(),
        ..Default::default()
    };
    let mut kv = source.client(0).kv;
    for number in 0..1500 {
        kv.put(put(number)).await.unwrap();
    }
    let dir = dir();
    let file = dir.path().join("snapshot");
    save(source.endpoint(0), &file);
    let plan = Plan::new(Kind::Sternpost, 1).flag("--quota-backend-bytes=2097152");
    let mut copy = plan.prepare();
    restore(&copy, 0..1, &file, &[]);
    copy.start(0);
    copy.client(0).kv.put(put(0)).await.unwrap();
}
