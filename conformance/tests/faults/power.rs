//! Power loss under mixed load: everything that was acknowledged must have been synced.
//!
//! The tests need root to set up a loop device. Without root they are skipped.

use std::io::Read as _;
use std::process::{Command, Stdio};
use sternpost_conformance::ledger::restarts::Restarts;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::volume::power::Disk;
use sternpost_conformance::{repeat_with, seeds, size};

/// A server that never syncs must be detected with this seed, within this many rounds.
const DETECTION_SEED: u64 = 5;
const DETECTION_ROUNDS: u64 = 5;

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
