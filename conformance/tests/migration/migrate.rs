//! Tests live migration with `sternpost migrate`. The copy must be complete, and writes may only be
//! interrupted during the switch to the copy. The source is etcd or another Sternpost.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use sternpost_conformance::auth::log_in;
use sternpost_conformance::binaries;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::command;
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::environment::security::{PASSWORD, ROOT, Security};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::snapshots::{compare, work::work};
use sternpost_conformance::target::{self, Kind, Target};
use sternpost_conformance::tls::authority::Subject;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::work::fill::{fill, writes};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;
use tonic::Status;

/// Number of keys before the migration.
const KEYS: u64 = 2_000;
/// Writes per second during the whole test.
const RATE: u32 = 200;
/// How long writes may be interrupted during the switch, on a very busy machine.
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// Time limit until a copy is ready.
const LIMIT: Duration = Duration::from_secs(120);

/// A quota that no test reaches.
const QUOTA: &str = "--quota-backend-bytes=8589934592";
/// Number of values of 1 MiB. With this much data, the migration uses a snapshot of the source to
/// verify the copy.
const LARGE_VALUES: u8 = 70;
/// Number of large values to write while the migration is paused. Together they are more than the
/// buffers between the source and the migration process can hold.
const UNREAD: u8 = 250;
/// The message with which `migrate` announces that the writers may be stopped.
const READY: &str = "ready to switch";

/// A running `sternpost migrate`. Dropping it kills it.
struct Migration {
    child: Child,
    captured: Arc<(Mutex<String>, Condvar)>,
    reader: Option<JoinHandle<()>>,
}

impl Migration {
    fn start(from: &str, data: &Path, flags: &[&str]) -> Self {
        Self::start_with(Vec::new(), from, data, flags)
    }

    fn start_with(
        variables: Vec<(String, PathBuf)>,
        from: &str,
        data: &Path,
        flags: &[&str],
    ) -> Self {
        let mut child = Command::new(binaries::sternpost())
            .envs(variables)
            .args(["migrate", "--from", from, "--data-dir"])
            .arg(data)
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let errors = child.stderr.take().expect("it is piped");
        let captured: Arc<(Mutex<String>, Condvar)> = Arc::default();
        let shared = Arc::clone(&captured);
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(errors).lines().map_while(Result::ok) {
                let mut text = shared.0.lock().expect("no holder panics");
                *text += &(line + "\n");
                shared.1.notify_all();
            }
        });
        Self {
            child,
            captured,
            reader: Some(reader),
        }
    }

    fn wait_for_message(&self, words: &str) {
        let text = self.captured.0.lock().expect("no holder panics");
        let is_missing = |text: &mut String| !text.contains(words) && !text.contains("Error: ");
        let waited = self.captured.1.wait_timeout_while(text, LIMIT, is_missing);
        let (text, _) = waited.expect("no holder panics");
        assert!(text.contains(words), "{text}");
    }

    fn request_switch(&self) {
        self.signal(libc::SIGINT);
    }

    fn signal(&self, signal: libc::c_int) {
        let pid = libc::pid_t::try_from(self.child.id()).expect("a process id is small");
        // SAFETY: the process is ours and has not been waited for.
        assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
    }

    /// Waits for the process to exit. Returns its exit code, stdout and stderr.
    fn wait_end(mut self) -> (i32, String, String) {
        let mut answer = String::new();
        let output = self.child.stdout.as_mut().expect("it is piped");
        output.read_to_string(&mut answer).expect("it is text");
        let status = self.child.wait().expect("it is ours");
        let reader = self.reader.take().expect("it is joined only once");
        reader.join().expect("it does not panic");
        let stderr = self.captured.0.lock().expect("no holder panics").clone();
        (status.code().unwrap_or(-1), answer, stderr)
    }
}

impl Drop for Migration {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn dir() -> TempDir {
    tempfile::tempdir().expect("the temporary directory is writable")
}

fn ctl(endpoint: &str, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let output = etcdctl(endpoint, &words, "", None);
    assert_eq!(output.end, "0", "{line}: {output}");
    output.stdout
}

/// Writes at a steady rate until a write is rejected. Returns the time of the last acknowledged
/// write, the number of writes, and the error.
async fn write_until_rejected(mut client: Client) -> (Instant, u64, Status) {
    let make = writes(KEYS);
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / RATE);
    let (mut last, mut count) = (Instant::now(), 0);
    loop {
        ticks.tick().await;
        match client.kv.put(make(count)).await {
            Ok(_) => (last, count) = (Instant::now(), count + 1),
            Err(refusal) => return (last, count, refusal),
        }
    }
}

fn serve(data: &Path) -> Target {
    let plan = target::Plan::new(Kind::Sternpost).flag(QUOTA);
    plan.data_dir(data).start()
}

fn source(kind: Kind, size: usize) -> Plan {
    Plan::new(kind, size).flag(QUOTA).without_fsync()
}

/// Changes data that watches don't report: users, passwords, and leases without keys. The test
/// creates such data before the migration starts to copy, and replaces that data while it is
/// copying.
async fn change_unwatched_data(source: &Cluster, leases: [i64; 2], lines: [&str; 3]) {
    let mut client = source.client(0);
    let all = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await;
    for lease in all.expect("a list").into_inner().leases {
        if (76..80).contains(&lease.id) {
            let revoke = pb::LeaseRevokeRequest { id: lease.id };
            let revoked = client.lease.lease_revoke(revoke).await;
            revoked.expect("it is there");
        }
    }
    for id in leases {
        let grant = pb::LeaseGrantRequest { ttl: 4000 + id, id };
        client.lease.lease_grant(grant).await.expect("a lease");
    }
    for line in lines {
        ctl(source.endpoint(0), line);
    }
}

async fn migrate_from(kind: Kind) {
    let source = source(kind, 1).start();
    let mut client = source.client(0);
    fill(&source, 0, KEYS, KEYS).await;
    for number in 0..LARGE_VALUES {
        put_large(&mut client, number, 1 << 20).await;
    }
    work(&mut client, 21, 300).await;
    let ann = [
        "role add root",
        "user add ann:first",
        "user grant-role ann root",
    ];
    change_unwatched_data(&source, [76, 77], ann).await;
    let writer = tokio::spawn(write_until_rejected(source.client(0)));
    let dir = dir();
    let data = dir.path().join("data");
    let migration = Migration::start(source.endpoint(0), &data, &["--stop-writes"]);
    migration.wait_for_message(READY);
    work(&mut client, 22, 300).await;
    let bob = [
        "user delete ann",
        "user add bob:second",
        "user grant-role bob root",
    ];
    change_unwatched_data(&source, [78, 79], bob).await;
    migration.request_switch();
    let (code, answer, stderr) = migration.wait_end();
    assert_eq!(code, 0, "{stderr}");
    let (last, count, refusal) = writer.await.expect("it does not panic");
    let full = "etcdserver: mvcc: database space exceeded";
    assert_eq!(refusal.message(), full);

    let ours = serve(&data);
    let mut copy = ours.client().await;
    let after = pb::PutRequest {
        key: "after".into(),
        ..Default::default()
    };
    copy.kv.put(after.clone()).await.expect("it serves");
    let pause = last.elapsed();
    println!("{count} writes meanwhile, none for {pause:?}\n{stderr}{answer}");
    assert!(pause <= PAUSE_MAX);

    // The copy contains neither the source's alarm nor writes after the switch.
    assert!(compare::alarms(&mut copy).await.is_empty());
    ctl(source.endpoint(0), "alarm disarm");
    client.kv.put(after).await.expect("it serves again");
    compare::check_history(&mut client, &mut copy).await;
    compare::check_leases_and_alarms(&mut client, &mut copy).await;
    for line in ["user list", "auth status", "role list"] {
        assert_eq!(ctl(source.endpoint(0), line), ctl(ours.endpoint(), line));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_in_use_becomes_ours() {
    migrate_from(Kind::Etcd).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_sternpost_is_migrated() {
    migrate_from(Kind::Sternpost).await;
}

#[test]
fn limits_that_change_during_a_migration_are_copied() {
    let source = source(Kind::Sternpost, 1).start();
    let limit = |endpoint: &str, line: &str| {
        let mut limit = Command::new(binaries::sternpost());
        limit.arg("limit").args(line.split(' '));
        let output = limit
            .args(["--endpoints", endpoint])
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("it is text")
    };
    limit(source.endpoint(0), "set --prefix /old/ --quota-keys 5");
    let dir = dir();
    let data = dir.path().join("data");
    let migration = Migration::start(source.endpoint(0), &data, &[]);
    migration.wait_for_message(READY);
    limit(source.endpoint(0), "set --prefix /new/ --quota-keys 5");
    limit(source.endpoint(0), "remove --prefix /old/");
    migration.request_switch();
    let (code, _, stderr) = migration.wait_end();
    assert_eq!(code, 0, "{stderr}");
    let rules = limit(serve(&data).endpoint(), "list");
    assert!(
        rules.contains("/new/") && !rules.contains("/old/"),
        "{rules}"
    );
}

/// Tests three failures during a migration. The migration process is killed and restarted. The
/// member that it reads from dies. A client continues to write after the switch was requested.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failures_during_a_migration_lose_no_data() {
    let mut source = source(Kind::Etcd, 3).start();
    work(&mut source.client(1), 23, 300).await;
    let dir = dir();
    let data = dir.path().join("data");
    let endpoints = source.endpoints();
    let killed = Migration::start(&endpoints, &data, &[]);
    killed.wait_for_message(READY);
    drop(killed);
    let refused = target::Plan::new(Kind::Sternpost)
        .data_dir(&data)
        .try_start();
    let refused = refused.err().expect("the migration was interrupted");
    assert!(refused.contains("has not finished"), "{refused}");

    let migration = Migration::start(&endpoints, &data, &[]);
    migration.wait_for_message(READY);
    source.kill(0);
    source.wait_leader().await;
    let writer = tokio::spawn(write_until_rejected(source.client(1)));
    migration.request_switch();
    migration.wait_for_message("waiting for writes to stop");
    writer.abort();
    let (code, _, stderr) = migration.wait_end();
    assert_eq!(code, 0, "{stderr}");
    let ours = serve(&data);
    let mut copy = ours.client().await;
    compare::check_history(&mut source.client(1), &mut copy).await;
    compare::check_leases_and_alarms(&mut source.client(1), &mut copy).await;
}

/// If the source compacts revisions that weren't copied yet, the migration restarts the copy
/// automatically.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_early_compaction_restarts_the_copy() {
    let source = source(Kind::Etcd, 1).start();
    let mut client = source.client(0);
    work(&mut client, 25, 100).await;
    let dir = dir();
    let data = dir.path().join("data");
    let migration = Migration::start(source.endpoint(0), &data, &[]);
    migration.wait_for_message(READY);
    migration.signal(libc::SIGSTOP);
    let mut newest = 0;
    for number in 0..UNREAD {
        newest = put_large(&mut client, number, 100_000).await;
    }
    let compaction = pb::CompactionRequest {
        revision: newest,
        physical: true,
    };
    client.kv.compact(compaction).await.expect("a compaction");
    migration.signal(libc::SIGCONT);
    migration.wait_for_message("restarting the copy");
    migration.request_switch();
    let (code, _, stderr) = migration.wait_end();
    assert_eq!(code, 0, "{stderr}");
    let ours = serve(&data);
    // For the compact revision itself, etcd returns a hash from before the compaction. So write
    // once more, and compare the hashes of the new revision.
    let mut copy = ours.client().await;
    assert_eq!(hash_after(&mut copy).await, hash_after(&mut client).await);
}

/// Writes a large value and returns its revision.
async fn put_large(client: &mut Client, number: u8, bytes: usize) -> i64 {
    let put = pb::PutRequest {
        key: "large".into(),
        value: vec![number; bytes].into(),
        ..Default::default()
    };
    let put = client.kv.put(put).await.expect("a put").into_inner();
    put.header.expect("an answer has a header").revision
}

/// Writes once more and returns the fields of the HashKV response.
async fn hash_after(client: &mut Client) -> (u32, i64, i64) {
    let put = pb::PutRequest {
        key: "after".into(),
        ..Default::default()
    };
    client.kv.put(put).await.expect("a put");
    let request = pb::HashKvRequest { revision: 0 };
    let hash = client.maintenance.hash_kv(request).await;
    let hash = hash.expect("a hash").into_inner();
    (hash.hash, hash.hash_revision, hash.compact_revision)
}

/// The source uses mutual TLS and authentication.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secured_cluster_is_migrated_with_root_credentials() {
    let files = Arc::new(Pki::new());
    files.issue("client", &Subject::client("conformance"));
    let flags = files.mutual([]);
    let security = Security::by(&files, flags, files.client("conformance")).with_users();
    let plan = target::Plan::new(Kind::Etcd).without_fsync();
    let source = plan.secured(&security).start();
    let mut client = source.client().await;
    work(&mut client, 24, 100).await;
    let dir = dir();
    let data = dir.path().join("data");
    let path = |name: &str| files.path(name).display().to_string();
    let (ca, cert, key) = (path("ca.crt"), path("client.crt"), path("client.key"));
    let tls = ["--now", "--cacert", &ca, "--cert", &cert, "--key", &key];
    let ends = |flags: &[&str]| {
        let flags = [&tls, flags].concat();
        Migration::start(source.endpoint(), &data, &flags).wait_end()
    };
    for (flags, why) in [
        (&[][..], "--user"),
        (&["--user", "root:wrong"], "authentication failed"),
    ] {
        let (code, _, stderr) = ends(flags);
        assert_eq!(code, 1, "{stderr}");
        assert!(stderr.contains(why), "{stderr}");
    }
    let (code, _, stderr) = ends(&["--user", ROOT, "--password", PASSWORD]);
    assert_eq!(code, 0, "{stderr}");
    // The copy has the users and passwords of the source.
    let ours = serve(&data);
    let login = pb::AuthenticateRequest {
        name: ROOT.to_owned(),
        password: PASSWORD.to_owned(),
    };
    let login = ours.client().await.auth.authenticate(login).await;
    let token = login
        .expect("the password is the old one")
        .into_inner()
        .token;
    let mut copy = ours.client().await.with_token(&token);
    compare::check_history(&mut client, &mut copy).await;
}

/// If authentication is enabled on the source during the migration, it is also enabled in the copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_secured_meanwhile_has_a_secured_copy() {
    let source = source(Kind::Etcd, 1).start();
    let mut client = source.client(0);
    work(&mut client, 26, 100).await;
    let root = format!("user add {ROOT}:{PASSWORD}");
    for line in [&root, "role add root", "user grant-role root root"] {
        ctl(source.endpoint(0), line);
    }
    let dir = dir();
    let data = dir.path().join("data");
    let login = ["--user", ROOT, "--password", PASSWORD];
    let migration = Migration::start(source.endpoint(0), &data, &login);
    migration.wait_for_message(READY);
    ctl(source.endpoint(0), "auth enable");
    migration.request_switch();
    let (code, _, stderr) = migration.wait_end();
    assert_eq!(code, 0, "{stderr}");

    let ours = serve(&data);
    let mut copy = ours.client().await;
    let keys = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        count_only: true,
        ..Default::default()
    };
    let refused = copy.kv.range(keys.clone()).await;
    let refused = refused.expect_err("the client has no token");
    assert_eq!(refused.message(), "etcdserver: user name is empty");
    let token = log_in(&copy, ROOT, PASSWORD).await;
    let mut copy = copy.with_token(&token.expect("the password is the old one"));
    copy.kv.range(keys).await.expect("root may read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_that_comes_too_late_fails_the_copy_and_disarms_the_alarm() {
    let (source, dir, faults) = (Target::fresh(Kind::Sternpost), dir(), Faults::new());
    ctl(source.endpoint(), "put key value");
    // The copy gets its raft log after the last change has been copied.
    faults.arm(Fault::Slow(Duration::from_secs(5)), "/wal");
    let (data, flags) = (dir.path().join("data"), ["--now", "--stop-writes"]);
    let migration = Migration::start_with(faults.environment(), source.endpoint(), &data, &flags);
    faults.wait_hits(1).await;
    ctl(source.endpoint(), "del key");
    faults.disarm();
    let (code, _, stderr) = migration.wait_end();
    assert!(code == 1 && stderr.contains("1 more revisions"), "{stderr}");
    ctl(source.endpoint(), "put key again");
}

#[test]
fn a_copy_of_sternpost_has_its_limits() {
    let (source, dir) = (Target::fresh(Kind::Sternpost), dir());
    let limit = |target: &Target, line: &str| {
        let line = format!("limit {line} --endpoints {}", target.endpoint());
        let output = command::tool(Kind::Sternpost, &Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, 0, "{}", output.errors);
        output.answer
    };
    ctl(source.endpoint(), "put /a/key value");
    limit(&source, "set --prefix /a/ --quota-keys 5");
    let data = dir.path().join("data");
    let (code, _, stderr) = Migration::start(source.endpoint(), &data, &["--now"]).wait_end();
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(limit(&serve(&data), "list"), limit(&source, "list"));
}
