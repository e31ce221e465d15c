//! Tests a server under load whose disk fails, is full or is slow. Every acknowledged write is
//! recorded in a ledger, which the tests compare with the server's data afterwards.

use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::ledger::full_disk::{RESUME_LIMIT, wait_until_writable};
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::ledger::{Ledger, check, load};
use sternpost_conformance::seed;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::KeyValue;
use tonic::{Code, Status};

const SEED: u64 = 6;
const LOG: &str = "/member/wal/";
const STATE: &str = "/member/state/";
/// Time limit for a log line to appear.
const LOG_LIMIT: Duration = Duration::from_secs(20);

/// A server with fault injection, and the load for it.
struct Fixture {
    faults: Faults,
    run: Rounds,
    target: Target,
}

impl Fixture {
    fn new() -> Self {
        let faults = Faults::new();
        // Keep the log short, so that the store is flushed often.
        let target = Plan::new(Kind::Sternpost)
            .environment(faults.environment())
            .flag("--snapshot-count=200")
            .start();
        Self {
            faults,
            run: Rounds::new(seed(SEED)),
            target,
        }
    }

    /// Injects a fault under load, waits for the process to exit, and returns its last log line.
    async fn exits_on(&mut self, fault: Fault, part: &str) -> String {
        let faults = &self.faults;
        let mut last = None;
        let crash = async |target: &mut Target| {
            faults.arm(fault, part);
            last = Some(target.wait_end());
        };
        self.run.load_and_crash(&mut self.target, crash).await;
        self.faults.disarm();
        let (status, line) = last.expect("the process was waited for");
        println!("{fault:?} on {part}: {status}: {line}");
        assert_eq!(status.code(), Some(1), "{line}");
        line
    }

    /// Restarts the server without the fault, and checks everything that was acknowledged.
    async fn recover(&mut self) {
        self.target.restart();
        check::report("after the fault", self.run.check(&self.target).await);
    }
}

fn assert_names(line: &str, file: &str, errno: &str) {
    assert!(
        line.contains(file),
        "{line}: does not name a file in {file}"
    );
    assert!(line.contains(errno), "{line}: does not say {errno}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_log_sync_exits_the_process() {
    let mut scene = Fixture::new();
    for fault in [
        Fault::Sync(libc::EIO),
        Fault::Write(libc::EIO),
        Fault::Short(libc::EIO),
    ] {
        let line = scene.exits_on(fault, LOG).await;
        assert_names(&line, LOG, "Input/output error");
        scene.recover().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_state_flush_exits_the_process() {
    let mut scene = Fixture::new();
    for fault in [
        Fault::Sync(libc::EIO),
        Fault::Write(libc::EIO),
        Fault::Short(libc::EIO),
    ] {
        let line = scene.exits_on(fault, STATE).await;
        assert_names(&line, STATE, "Input/output error");
        scene.recover().await;
    }
}

/// A write is acknowledged only after its fsync has returned.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_sync_only_delays() {
    let mut scene = Fixture::new();
    let slow = Duration::from_secs(2);
    let (faults, ledger) = (&scene.faults, scene.run.ledger());
    let crash = async |target: &mut Target| {
        faults.arm(Fault::Slow(slow), LOG);
        // Wait until two fsyncs have hit the fault. By then, no fsync that started before the fault
        // was injected is still in progress.
        faults.wait_hits(2).await;
        let begun = Instant::now();
        put(target, &ledger, "slow")
            .await
            .expect("the put is slow but succeeds");
        let took = begun.elapsed();
        assert!(took >= slow, "acknowledged after {took:?}");
        target.kill();
    };
    scene.run.load_and_crash(&mut scene.target, crash).await;
    scene.faults.disarm();
    scene.recover().await;
}

/// While the directory `part` is full, writes must wait, the log must report the full disk, and
/// reads must still be served. `check_recovery` checks the server after space has been freed.
async fn a_full_disk_only_delays(
    part: &str,
    log_line: &str,
    check_recovery: impl AsyncFn(&mut Target, &Arc<Ledger>),
) {
    for fault in [Fault::Write(libc::ENOSPC), Fault::Short(libc::ENOSPC)] {
        let mut scene = Fixture::new();
        let (faults, ledger) = (&scene.faults, scene.run.ledger());
        let crash = async |target: &mut Target| {
            faults.arm(fault, part);
            // The server retries the write.
            faults.wait_hits(3).await;
            reads(target).await;
            let refused = refused(target, &ledger).await;
            println!("{fault:?}: {refused}");
            assert_eq!(refused.message(), "etcdserver: request timed out");
            reads(target).await;
            faults.disarm();
            check_recovery(target, &ledger).await;
            let log = target.log_text();
            let line = log.lines().find(|line| line.contains(log_line));
            let line = line.expect("the log says so");
            assert_names(line, part, "No space left on device");
            target.kill();
        };
        scene.run.load_and_crash(&mut scene.target, crash).await;
        scene.recover().await;
    }
}

/// RocksDB stops all writes after a failed flush. If the cause is a full disk, the process must not
/// exit, because it can continue once space is freed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_under_the_state_only_delays() {
    let log_line = "state directory: no space left on device; writes are blocked";
    let check_recovery = async |target: &mut Target, ledger: &Arc<Ledger>| {
        if let Some(line) = wait_until_writable(target, ledger).await {
            assert_names(&line, STATE, "No space left on device");
        }
    };
    a_full_disk_only_delays(STATE, log_line, check_recovery).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_under_the_log_only_delays() {
    let log_line = "raft log: no space left on device; appends are blocked";
    a_full_disk_only_delays(LOG, log_line, resumes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_error_at_startup_names_the_file() {
    let mut scene = Fixture::new();
    // Stop the server cleanly, so that all its data is flushed to files.
    let stop = async |target: &mut Target| {
        target.stop();
    };
    scene.run.load_and_crash(&mut scene.target, stop).await;
    for part in [LOG, STATE] {
        scene.faults.arm(Fault::Read(libc::EIO), part);
        let log = scene.target.try_restart().expect_err("it can't be read");
        let (_, line) = scene.target.wait_end();
        println!("{line}");
        assert!(line.contains("failed to start"), "{log}");
        assert_names(&line, part, "Input/output error");
        scene.faults.disarm();
    }
    scene.recover().await;
}

/// A failed read of the store returns an error, never wrong data. If a write depends on the read,
/// the process exits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_error_while_serving_returns_an_error() {
    let mut scene = Fixture::new();
    let stop = async |target: &mut Target| {
        target.stop();
    };
    scene.run.load_and_crash(&mut scene.target, stop).await;
    scene.recover().await;
    let before = range_all(&scene.target).await.expect("all is well");
    // After the restart all data is in files, and nothing is cached.
    scene.target.stop();
    scene.target.restart();
    scene.faults.arm(Fault::Read(libc::EIO), STATE);
    let status = range_all(&scene.target)
        .await
        .expect_err("it can't be read");
    assert_eq!(status.code(), Code::Internal, "{status}");
    assert_eq!(
        status.message(),
        "etcdserver: stored data can't be read, see this member's log"
    );
    assert!(scene.faults.hits() > 0);
    let log_line = wait::until("the log says why", LOG_LIMIT, || {
        let log = scene.target.log_text();
        let mut lines = log.lines();
        let log_line = lines.find(|line| line.contains("Input/output error"));
        log_line.map(str::to_owned)
    });
    assert_names(&log_line, STATE, ".sst");
    scene.faults.disarm();
    let after = range_all(&scene.target).await.expect("the fault is gone");
    assert_eq!(after, before);

    scene.target.stop();
    scene.target.restart();
    let line = scene.exits_on(Fault::Read(libc::EIO), STATE).await;
    assert_names(&line, STATE, "Input/output error");
    scene.recover().await;
}

/// A defragmentation that can't rewrite the files returns an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_defragmentation_returns_an_error() {
    let mut scene = Fixture::new();
    let stop = async |target: &mut Target| {
        target.stop();
    };
    scene.run.load_and_crash(&mut scene.target, stop).await;
    scene.recover().await;
    let mut client = scene.target.client().await;
    scene.faults.arm(Fault::Read(libc::EIO), STATE);
    let request = pb::DefragmentRequest {};
    let result = client.maintenance.defragment(request).await;
    let status = result.expect_err("files that can't be read can't be rewritten");
    println!("{status}");
    assert!(scene.faults.hits() > 0);
    wait::until("the log names the store", LOG_LIMIT, || {
        let log = scene.target.log_text();
        let mut lines = log.lines();
        let names = |line: &&str| line.contains("storage engine") && line.contains(STATE);
        lines.find(names).map(drop)
    });
    scene.faults.disarm();
    scene.target.kill();
    scene.recover().await;
}

/// Writes until a put is rejected because no space is left.
async fn refused(target: &Target, ledger: &Arc<Ledger>) -> Status {
    let until = Instant::now() + RESUME_LIMIT;
    for tries in 0.. {
        if let Err(status) = put(target, ledger, &format!("full {tries}")).await {
            return status;
        }
        assert!(Instant::now() < until, "never full");
    }
    unreachable!("the deadline passes long before the counter overflows")
}

/// Waits until puts are accepted again.
async fn resumes(target: &mut Target, ledger: &Arc<Ledger>) {
    let mut tries = 0;
    let until = Instant::now() + RESUME_LIMIT;
    while let Err(status) = put(target, ledger, &format!("room {tries}")).await {
        assert!(Instant::now() < until, "still refused: {status}");
        tries += 1;
    }
}

/// Checks that linearizable and serializable reads are served.
async fn reads(target: &Target) {
    let mut client = target.client().await;
    for serializable in [true, false] {
        let request = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            serializable,
            ..Default::default()
        };
        client.kv.range(request).await.expect("reads go on");
    }
}

async fn range_all(target: &Target) -> Result<Vec<KeyValue>, Status> {
    let request = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let mut client = target.client().await;
    Ok(client.kv.range(request).await?.into_inner().kvs)
}

async fn put(target: &Target, ledger: &Arc<Ledger>, value: &str) -> Result<(), Status> {
    load::put(&mut target.client().await, ledger, value).await
}
