//! Tests the server on real file systems that are full or lose writes. No acknowledged write may be
//! lost, reads must be served, and writes must resume once space is available.
//!
//! The tests need root to mount volumes. Without root they are skipped.

use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::ledger::full_disk::{RESUME_LIMIT, wait_until_writable};
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::ledger::{check, load};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::volume::power::Disk;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::work::content::{self, Content};
use sternpost_conformance::{usage, wait};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

const SEED: u64 = 7;
const MIB: u64 = 1 << 20;
/// Sizes of the volumes. The log volume is smaller than the data that is written.
const LOG_SPACE: u64 = 100 * MIB;
const STATE_SPACE: u64 = 200 * MIB;
const MORE: u64 = 1000 * MIB;
/// Time limit for the next attempts to rewrite the blob files.
const RETRY_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_can_exceed_the_size_of_the_log_volume() {
    let Some(space) = ok_or_skip(Space::create(LOG_SPACE)) else {
        return;
    };
    let wal_dir = space.path().join("wal");
    let mut target = Plan::new(Kind::Sternpost)
        .flag(&format!("--wal-dir={}", wal_dir.display()))
        .start();
    let mut client = target.client().await;
    for value in 0..=255 {
        let put = put(&mut client, value).await;
        put.expect("entries that are flushed to the store are purged from the log");
    }
    target.kill();
    target.restart();
    let mut client = target.client().await;
    for value in 0..=255 {
        let request = pb::RangeRequest {
            key: vec![value].into(),
            ..Default::default()
        };
        let reply = client.kv.range(request).await.expect("it is served");
        let kvs = reply.into_inner().kvs;
        assert!(
            kvs.len() == 1 && kvs[0].value == vec![value; 512 << 10],
            "{value}"
        );
    }
}

/// A flush that finds the disk full must not end the process: writes wait until there is space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_state_volume_only_delays_writes() {
    let Some(space) = ok_or_skip(Space::create(STATE_SPACE)) else {
        return;
    };
    let log = tempfile::tempdir().expect("the temporary directory is writable");
    let mut target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .flag(&format!("--wal-dir={}", log.path().join("wal").display()))
        .flag("--snapshot-count=200")
        .start();
    let mut run = Rounds::new(SEED);
    let ledger = run.ledger();
    let crash = async |target: &mut Target| {
        space.fill();
        let mut client = target.client().await;
        let mut tries = 0;
        let mut one = async |client: &mut Client| {
            tries += 1;
            load::put(client, &ledger, &format!("beside {tries}")).await
        };
        let until = Instant::now() + RESUME_LIMIT;
        while one(&mut client).await.is_ok() {
            assert!(Instant::now() < until, "never full");
        }
        count(&mut client).await;
        space.release();
        if let Some(line) = wait_until_writable(target, &ledger).await {
            assert!(line.contains("No space left on device"), "{line}");
        }
        // A server that starts on a full disk fails and logs the reason.
        space.fill();
        target.kill();
        let log = target.try_restart().expect_err("the disk is full");
        println!("{log}");
        assert!(log.contains("No space left on device"), "{log}");
        space.release();
    };
    run.load_and_crash(&mut target, crash).await;
    recover(&mut target, &mut run).await;
}

/// A rewrite of the blob files needs space for the values that it keeps. If it began without that
/// space, it would fill the volume and block writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blob_files_are_rewritten_only_once_the_volume_has_space() {
    let Some(space) = ok_or_skip(Space::create(2 * STATE_SPACE)) else {
        return;
    };
    let log = tempfile::tempdir().expect("the temporary directory is writable");
    let target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .flag(&format!("--wal-dir={}", log.path().join("wal").display()))
        .start();
    let mut client = target.client().await;
    let defragment = async |client: &mut Client| {
        let request = pb::DefragmentRequest {};
        client.maintenance.defragment(request).await.map(drop)
    };
    // Two thirds of each blob file become garbage.
    let mut revision = 0;
    for key in (0..100).flat_map(|key| [key; 3]) {
        revision = put_random(&mut client, key).await;
    }
    defragment(&mut client).await.expect("it flushes the store");
    space.fill_except(30 * MIB);
    let request = pb::CompactionRequest {
        revision,
        physical: true,
    };
    client.kv.compact(request).await.expect("it is answered");
    let status = defragment(&mut client).await.expect_err("50 MiB are kept");
    assert!(status.message().contains("needs 63 MiB"), "{status}");
    let refusals = || target.log_text().matches("MiB of free space, but").count();
    wait::until("the member tries by itself", RETRY_LIMIT, || {
        (refusals() >= 2).then_some(())
    });
    for key in 100..140 {
        put_random(&mut client, key).await;
    }
    assert!(!target.log_text().contains("No space left on device"));

    space.release();
    wait::until("the garbage is gone", RETRY_LIMIT, || {
        (usage::disk_mib(target.data_dir()) < 90.0).then_some(())
    });
    assert_eq!(count(&mut client).await, 140);
}

/// The device that holds the file system runs out of space, although the file system reports free
/// space. The file system then can't store a write that it has accepted, and the next fsync fails
/// with an I/O error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_loses_writes() {
    let Some(space) = ok_or_skip(Space::create(MORE)) else {
        return;
    };
    let Some(disk) = ok_or_skip(Disk::create_in(space.path())) else {
        return;
    };
    disk.write_by_pages();
    let mut target = Plan::new(Kind::Sternpost)
        .data_dir(&disk.mount_point().join("data"))
        .flag("--snapshot-count=200")
        .start();
    let mut run = Rounds::new(SEED);
    let crash = async |target: &mut Target| {
        space.fill();
        let (status, line) = target.wait_end();
        println!("{status}: {line}");
        assert_eq!(status.code(), Some(1));
        assert!(line.contains("/member/"), "{line}: names no file");
        // The error comes from the disk, or from the file system, which turns read-only when it
        // loses its journal.
        let errors = [
            "No space left on device",
            "Input/output error",
            "Read-only file system",
        ];
        assert!(errors.iter().any(|text| line.contains(text)), "{line}");
    };
    run.load_and_crash(&mut target, crash).await;
    space.release();
    disk.power_on();
    recover(&mut target, &mut run).await;
}

async fn recover(target: &mut Target, run: &mut Rounds) {
    target.restart();
    check::report("after the restart", run.check(target).await);
}

async fn put(client: &mut Client, value: u8) -> Result<(), Status> {
    let request = pb::PutRequest {
        key: vec![value].into(),
        value: vec![value; 512 << 10].into(),
        ..Default::default()
    };
    client.kv.put(request).await.map(|_| ())
}

/// Puts 512 KiB that can't be compressed. Returns the revision.
async fn put_random(client: &mut Client, key: u8) -> i64 {
    let content = Content {
        kind: content::Kind::Random,
        bytes: 512 << 10,
        seed: SEED,
    };
    let request = pb::PutRequest {
        key: vec![key].into(),
        value: content.value(key.into()).into(),
        ..Default::default()
    };
    let reply = client.kv.put(request).await.expect("writes go on");
    reply.into_inner().header.expect("it has one").revision
}

async fn count(client: &mut Client) -> usize {
    let request = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        count_only: true,
        ..Default::default()
    };
    let reply = client.kv.range(request).await.expect("reads go on");
    usize::try_from(reply.into_inner().count).unwrap_or(0)
}

fn ok_or_skip<T>(made: Result<T, String>) -> Option<T> {
    match made {
        Ok(made) => Some(made),
        Err(why) => {
            sternpost_conformance::skip(&format!("no mounts here: {why}"));
            None
        }
    }
}
