//! Tests the server on real file systems that are full or lose writes. No acknowledged write may be
//! lost, reads must be served, and writes must resume once space is available.
//!
//! The tests need root to mount volumes. Without root they are skipped.

mod defragment;

use bytes::Bytes;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::ledger::full_disk::{RESUME_LIMIT, wait_until_writable};
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::ledger::{check, load};
use sternpost_conformance::seed;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::volume::power::Disk;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::work::content::{self, Content};
use sternpost_conformance::{cluster, http, usage, wait};
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

const SEED: u64 = 7;
const MIB: u64 = 1 << 20;
/// Sizes of the volumes. The log volume is smaller than the data that is written.
const LOG_SPACE: u64 = 100 * MIB;
const STATE_SPACE: u64 = 200 * MIB;
const MORE: u64 = 1000 * MIB;
/// Time limit for a member to notice free space.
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

/// A full disk must not end the process: puts are refused until there is space.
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
    let mut run = Rounds::new(seed(SEED));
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
        assert_eq!(wait_until_writable(target, &ledger).await, None);
        target.kill();
    };
    run.load_and_crash(&mut target, crash).await;
    recover(&mut target, &mut run).await;
}

/// The reserve lets a member start, and it accepts puts again as soon as a few MiB are free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_starts_on_a_full_volume_and_resumes_with_little_space() {
    let Some(space) = ok_or_skip(Space::create(LOG_SPACE)) else {
        return;
    };
    let mut target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .start();
    put_random(&mut target.client().await, 0).await;
    for is_killed in [true, false] {
        if is_killed {
            target.kill()
        } else {
            assert!(target.stop().code().is_none_or(|code| code == 0))
        }
        space.fill();
        target.restart();
        let mut client = target.client().await;
        assert_eq!(count(&mut client).await, 1);
        let refused = put(&mut client, 0).await.expect_err("the volume is full");
        assert_eq!(
            refused.message(),
            "etcdserver: mvcc: database space exceeded"
        );
        space.fill_except(12 * MIB);
        let accepted = || async { put(&mut client.clone(), 0).await.ok() };
        wait::until_async("a put is accepted", RETRY_LIMIT, accepted).await;
        space.release();
    }
}

/// Blob files are rewritten a few at a time, so the free space may be less than their live values.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blob_files_are_rewritten_with_less_space_than_they_keep() {
    let Some(space) = ok_or_skip(Space::create(2 * STATE_SPACE)) else {
        return;
    };
    let log = tempfile::tempdir().expect("the temporary directory is writable");
    let target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .flag(&format!("--wal-dir={}", log.path().join("wal").display()))
        .start();
    let mut client = target.client().await;
    // Half of each blob file becomes garbage.
    let mut revision = 0;
    for key in (0..120).flat_map(|key| [key; 2]) {
        revision = put_random(&mut client, key).await;
    }
    let flushed = client
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await;
    flushed.expect("there is no garbage yet");
    space.fill_except(30 * MIB);
    let request = pb::CompactionRequest {
        revision,
        physical: true,
    };
    client.kv.compact(request).await.expect("it is answered");
    let defragmented = client
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await;
    defragmented.expect("a step needs less than the 60 MiB that are kept");
    let used = usage::disk_mib(target.data_dir());
    assert!(used < 115.0, "{used} MiB, with a reserve of up to 50 MiB");
    put_random(&mut client, 120).await;
    assert_eq!(count(&mut client).await, 121);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_without_a_size_accepts_puts_and_drops_garbage() {
    let Some(space) = ok_or_skip(Space::without_size()) else {
        return;
    };
    let target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .start();
    let mut client = target.client().await;
    for key in 0..150 {
        put_random(&mut client, key).await;
    }
    delete_from(&mut client, 1).await;
    let store = target.data_dir().join("member/state");
    let is_small = || (usage::disk_mib(&store) < 40.0).then_some(());
    wait::until("the garbage is dropped", RETRY_LIMIT, is_small);
}

/// btrfs counts blocks as free that not even root can use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_does_not_fill_btrfs() {
    let Some(space) = ok_or_skip(Space::btrfs(256 * MIB)) else {
        return;
    };
    let target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .start();
    let mut client = target.client().await;
    fill_with_puts(&mut client).await;
    assert!(!target.log_text().contains("IO error: No space left"));
    delete_from(&mut client, 0).await;
    let accepted = || async { put(&mut client.clone(), 0).await.ok() };
    wait::until_async("a put is accepted", RETRY_LIMIT, accepted).await;
}

/// btrfs needs space even to overwrite a file, and frees an extent only as a whole.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_starts_on_full_btrfs() {
    let Some(space) = ok_or_skip(Space::btrfs(256 * MIB)) else {
        return;
    };
    let data = space.path().join("data");
    let mut target = Plan::new(Kind::Sternpost).data_dir(&data).start();
    put_random(&mut target.client().await, 0).await;
    wait::until("there is a reserve", RETRY_LIMIT, || {
        let reserve = std::fs::metadata(data.join("member/state/RESERVE")).ok()?;
        (reserve.len() >= 4 * MIB).then_some(())
    });
    target.kill();
    // A commit of the file system frees some more space.
    for ballast in ["a", "b", "c"] {
        let mut file = std::fs::File::create(space.path().join(ballast)).expect("it is mounted");
        std::io::copy(&mut std::io::repeat(0), &mut file).expect_err("the volume fills up");
        let sync = std::process::Command::new("sync")
            .arg("-f")
            .arg(space.path())
            .status();
        assert!(sync.is_ok_and(|it| it.success()));
    }
    target.restart();
    let mut client = target.client().await;
    assert_eq!(count(&mut client).await, 1);
    delete_from(&mut client, 0).await;
}

/// The rewrite fails after ten seconds. A rest in proportion to that would exceed `RETRY_LIMIT`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_rewrite_does_not_rest_while_puts_wait() {
    let Some(space) = ok_or_skip(Space::create(LOG_SPACE)) else {
        return;
    };
    let faults = Faults::new();
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 1)
        .environment(faults.environment())
        .prepare();
    cluster.place_data(0, space.path());
    cluster.start(0);
    let mut client = cluster.client(0);
    fill_with_puts(&mut client).await;
    faults.arm(Fault::Slow(Duration::from_secs(10)), ".blob");
    delete_from(&mut client, 128).await;
    faults.wait_hits(1).await;
    faults.arm(Fault::Write(libc::ENOSPC), ".sst");
    let has_failed = || {
        cluster
            .member(0)
            .log_text()
            .contains("dropping garbage failed")
            .then_some(())
    };
    wait::until("the rewrite fails", RETRY_LIMIT, has_failed);
    faults.disarm();
    let accepted = || async { put_all(&mut client.clone(), (0..2).map(random)).await.ok() };
    for _ in 0..12 {
        wait::until_async("a put is accepted", RETRY_LIMIT, accepted).await;
    }
}

/// A short request can write far more than the volume holds: by copying values, or by revoking a lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_short_request_fills_the_volume() {
    let Some(space) = ok_or_skip(Space::create(LOG_SPACE)) else {
        return;
    };
    let target = Plan::new(Kind::Sternpost)
        .data_dir(&space.path().join("data"))
        .start();
    let mut client = target.client().await;
    for key in 0..80 {
        put_random(&mut client, key).await;
    }
    let copies = (0..80).map(|key| pb::PutRequest {
        key: vec![key].into(),
        ignore_value: true,
        ..Default::default()
    });
    let refused = put_all(&mut client, copies)
        .await
        .expect_err("40 MiB don't fit twice");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");

    let lease = pb::LeaseGrantRequest { ttl: 1000, id: 1 };
    client.lease.lease_grant(lease).await.expect("it fits");
    let keys = Content {
        kind: content::Kind::Random,
        bytes: 1000,
        seed: SEED,
    };
    let leased = |number| pb::PutRequest {
        key: keys.value(number).into(),
        lease: 1,
        ..Default::default()
    };
    for first in (0..).step_by(100) {
        match put_all(&mut client, (first..first + 100).map(leased)).await {
            Err(status) if status.code() == Code::ResourceExhausted => break,
            _ => assert!(first < 50_000, "never full"),
        }
    }
    let revoked = client
        .lease
        .lease_revoke(pb::LeaseRevokeRequest { id: 1 })
        .await;
    let revision = revoked
        .expect("it is applied")
        .into_inner()
        .header
        .expect("it has one")
        .revision;
    let compacted = client
        .kv
        .compact(pb::CompactionRequest {
            revision,
            physical: true,
        })
        .await;
    compacted.expect("it is answered");
    let accepted = || async { put(&mut client.clone(), 0).await.ok() };
    wait::until_async("a put is accepted", RETRY_LIMIT, accepted).await;
    assert_eq!(count(&mut client).await, 80);
    assert!(!target.log_text().contains("IO error: No space left"));
}

/// Entries that fit only on the leader would block the followers, and the deletions behind them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_refuses_puts_that_fit_on_no_quorum() {
    let spaces: Result<Vec<_>, _> = (0..3).map(|_| Space::create(STATE_SPACE)).collect();
    let Some(spaces) = ok_or_skip(spaces) else {
        return;
    };
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 3).prepare();
    for (nth, space) in spaces.iter().enumerate() {
        cluster.place_data(nth, space.path());
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    let leader = cluster.wait_leader().await;
    let [first, second] = [1, 2].map(|offset| &spaces[(leader + offset) % 3]);
    let client = cluster.client(leader);
    let answer = || async { put(&mut client.clone(), 0).await.err() };
    first.fill();
    second.fill();
    let refused = wait::until_async("a refusal", RETRY_LIMIT, answer).await;
    assert_eq!(
        refused.message(),
        "etcdserver: mvcc: database space exceeded"
    );
    let request = pb::DeleteRangeRequest {
        key: vec![0].into(),
        ..Default::default()
    };
    client
        .clone()
        .kv
        .delete_range(request)
        .await
        .expect("deletions go on");
    let ready = http::get(cluster.endpoint((leader + 1) % 3), "/readyz").expect("it answers");
    assert_eq!(ready.status, 200, "{}", ready.body);
    first.release();
    let accepted = || async { answer().await.is_none().then_some(()) };
    wait::until_async("one full member stops no put", RETRY_LIMIT, accepted).await;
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
    let mut run = Rounds::new(seed(SEED));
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

async fn put_all(
    client: &mut Client,
    puts: impl Iterator<Item = pb::PutRequest>,
) -> Result<(), Status> {
    let operation = |put| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put)),
    };
    let txn = pb::TxnRequest {
        success: puts.map(operation).collect(),
        ..Default::default()
    };
    client.kv.txn(txn).await.map(drop)
}

/// Puts until that is refused. Every other key is above 127.
async fn fill_with_puts(client: &mut Client) {
    for key in (0..=255).cycle().take(1000).map(u8::reverse_bits) {
        let put = client.kv.put(random(key)).await;
        if put.is_err_and(|status| status.code() == Code::ResourceExhausted) {
            return;
        }
    }
    panic!("puts are never refused");
}

/// Deletes this key and all later ones, and compacts.
async fn delete_from(client: &mut Client, key: u8) {
    let request = pb::DeleteRangeRequest {
        key: vec![key].into(),
        range_end: "\0".into(),
        prev_kv: false,
    };
    let deleted = client
        .kv
        .delete_range(request)
        .await
        .expect("deletions go on");
    let revision = deleted.into_inner().header.expect("it has one").revision;
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    client.kv.compact(request).await.expect("it is answered");
}

/// A put of 512 KiB that can't be compressed.
fn random(key: u8) -> pb::PutRequest {
    // Large values are compressed one by one, so they may be equal.
    static VALUE: OnceLock<Bytes> = OnceLock::new();
    let content = Content {
        kind: content::Kind::Random,
        bytes: 512 << 10,
        seed: SEED,
    };
    pb::PutRequest {
        key: vec![key].into(),
        value: VALUE.get_or_init(|| content.value(0).into()).clone(),
        ..Default::default()
    }
}

/// Returns the revision.
async fn put_random(client: &mut Client, key: u8) -> i64 {
    let reply = client.kv.put(random(key)).await.expect("writes go on");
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
