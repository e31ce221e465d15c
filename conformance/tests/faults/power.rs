//! Power loss under mixed load: everything that was acknowledged must have been synced.
//!
//! The tests need root to set up a loop device. Without root they are skipped.

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};
use sternpost_conformance::client::Client;
use sternpost_conformance::ledger::restarts::Restarts;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::volume::power::Disk;
use sternpost_conformance::{repeat_with, seeds, size};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// A server that never syncs must be detected with this seed, within this many rounds.
const DETECTION_SEED: u64 = 5;
const DETECTION_ROUNDS: u64 = 5;
/// Deleting these keys takes several times the 8 MiB of a write batch.
const LONG_KEYS: i64 = 15_000;
const LONG_KEY_BYTES: usize = 1000;
/// More entries than a short log keeps plus those that one purge removes.
const PURGING_WRITES: usize = 1400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_loss_loses_nothing() {
    for seed in seeds("5", "5-9") {
        let Some(disk) = disk() else { return };
        let mut target = plan(&disk).start();
        if let Err(wrong) = lose_power(&disk, &mut target, seed, size(3, 10)).await {
            panic!("{}\n{}", wrong.join("\n"), repeat_with(&[seed]));
        }
    }
}

/// Checks the simulated disk: if it lost no unsynced writes, the test above would always pass.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_does_not_sync_is_detected() {
    let Some(disk) = disk() else { return };
    // Create the empty store with syncs enabled, so that the power loss can only affect the writes
    // that follow.
    plan(&disk).start().stop();
    let mut target = plan(&disk).without_fsync().start();
    let found = lose_power(&disk, &mut target, DETECTION_SEED, DETECTION_ROUNDS).await;
    let wrong = found.expect_err("a log that is not synced loses what was acknowledged");
    println!("detected: {}", wrong.join("\n"));
}

/// Other suites create mount namespaces, which keep a copy of every mount that exists at that time.
#[test]
fn the_disk_recovers_while_another_namespace_has_it_mounted() {
    let Some(disk) = disk() else { return };
    let mut holder = Command::new("unshare")
        .args(["--mount", "sh", "-c", "echo; cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut started = holder.stdout.take().unwrap();
    started.read_exact(&mut [0]).unwrap();
    disk.lose_power();
    disk.power_on();
    let written = std::fs::write(disk.mount_point().join("file"), "text");
    holder.wait().unwrap();
    written.unwrap();
}

async fn lose_power(
    disk: &Disk,
    target: &mut Target,
    seed: u64,
    rounds: u64,
) -> Result<(), Vec<String>> {
    let mut run = Rounds::new(seed);
    let mut restarts = Restarts::default();
    for round in 0..rounds {
        let crash = async |target: &mut Target| {
            disk.lose_power();
            target.kill();
        };
        run.load_and_crash(target, crash).await;
        disk.power_on();
        if run.one_in(3) {
            run.kill_starts(target);
        }
        let took = target.try_restart().map_err(|log| vec![log])?;
        restarts.note(took, target.pid());
        let seen = run.check(target).await?;
        println!("round {round}: restart {took:?}, {seen:?}");
    }
    println!("{restarts}");
    restarts.assert_quick();
    Ok(())
}

fn plan(disk: &Disk) -> Plan {
    // Keep the log short, so that some power losses happen during flushes and log purges.
    Plan::new(Kind::Sternpost)
        .data_dir(&disk.mount_point().join("data"))
        .flag("--snapshot-count=100")
}

fn disk() -> Option<Disk> {
    match Disk::create() {
        Ok(disk) => Some(disk),
        Err(why) => {
            sternpost_conformance::skip(&format!("no disk that can lose power here: {why}"));
            None
        }
    }
}

/// When the power is lost, relative to a deletion that is too large for a write batch.
#[derive(Clone, Copy, Debug)]
enum Moment {
    /// Its files are being written, unless that has ended between two checks.
    Staging,
    Acknowledged,
    /// The log no longer has the entry, so no replay can repair the files.
    Purged,
}

/// Such a deletion bypasses the memtables (ADR 0046).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_deletion_survives_as_a_whole() {
    for moment in [Moment::Staging, Moment::Acknowledged, Moment::Purged] {
        let Some(disk) = disk() else { return };
        let plan = plan(&disk).flag("--snapshot-catchup-entries=100");
        let mut target = plan.start();
        let client = target.client().await;
        let revision = put_long_keys(client.clone()).await;
        delete_until(&target, client, moment).await;
        disk.lose_power();
        target.kill();
        disk.power_on();
        target.restart();
        let client = target.client().await;
        let counts = [count(&client, revision).await, count(&client, 0).await];
        assert_eq!(counts, [LONG_KEYS, 0], "{moment:?}");
    }
}

/// Returns the last revision.
async fn put_long_keys(mut client: Client) -> i64 {
    let put = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: format!("k{number:0>LONG_KEY_BYTES$}").into(),
            ..Default::default()
        })),
    };
    let mut revision = 0;
    for first in (0..LONG_KEYS).step_by(100) {
        let txn = pb::TxnRequest {
            success: (first..first + 100).map(put).collect(),
            ..Default::default()
        };
        let answer = client.kv.txn(txn).await.expect("keys are written");
        revision = answer.into_inner().header.expect("a header").revision;
    }
    revision
}

async fn delete_until(target: &Target, mut client: Client, moment: Moment) {
    let request = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    let store = target.data_dir().join("member/state");
    let staging = async {
        while !has_staged_file(&store) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        answer = client.kv.delete_range(request) => drop(answer.expect("keys are deleted")),
        () = staging, if matches!(moment, Moment::Staging) => println!("a file is staged"),
    }
    if matches!(moment, Moment::Purged) {
        let put = pb::PutRequest {
            key: "other".into(),
            ..Default::default()
        };
        for _ in 0..PURGING_WRITES {
            client.kv.put(put.clone()).await.expect("a put is served");
        }
    }
}

fn has_staged_file(store: &Path) -> bool {
    let mut files = std::fs::read_dir(store)
        .expect("the store exists")
        .flatten();
    files.any(|it| it.path().extension() == Some("staged".as_ref()))
}

async fn count(client: &Client, revision: i64) -> i64 {
    let request = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        revision,
        count_only: true,
        ..Default::default()
    };
    let answer = client.kv.clone().range(request).await;
    answer.expect("the keys are counted").into_inner().count
}
