//! A member with 256 MiB deletes any number of keys, also while they are watched and archived, and
//! when it replays the entry.

use bytes::Bytes;
use std::path::Path;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_conformance::{size, wait};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use tonic::{Code, Status, Streaming};

const LIMIT: Duration = Duration::from_secs(600);
const KEYS_PER_TXN: usize = 5000;

fn plan() -> Plan {
    let plan = Plan::new(Kind::Sternpost)
        .without_fsync()
        .start_limit(LIMIT);
    plan.flag("--sternpost-memory-limit=256MiB")
        .flag(&format!("--max-txn-ops={KEYS_PER_TXN}"))
}

fn span(prefix: &str) -> (Bytes, Bytes) {
    (prefix.to_owned().into(), format!("{prefix}~").into())
}

/// Puts keys of 40 bytes, of which the last eight are their number.
pub async fn fill(
    client: &Client,
    prefix: &str,
    keys: usize,
    (keys_per_txn, value_bytes): (usize, usize),
    lease: i64,
) {
    let value = Bytes::from(vec![b'v'; value_bytes]);
    let put = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: format!("{prefix:-<32}{number:08}").into(),
            value: value.clone(),
            lease,
            ..Default::default()
        })),
    };
    for first in (0..keys).step_by(keys_per_txn) {
        let txn = pb::TxnRequest {
            success: (first..keys.min(first + keys_per_txn)).map(put).collect(),
            ..Default::default()
        };
        client.kv.clone().txn(txn).await.expect("keys are written");
    }
}

pub async fn delete_prefix(mut client: Client, prefix: &str) -> Result<(), Status> {
    let (key, range_end) = span(prefix);
    let request = pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    };
    client.kv.delete_range(request).await.map(drop)
}

pub async fn watch_prefix(
    client: &Client,
    prefix: &str,
    start_revision: i64,
    prev_kv: bool,
) -> Streaming<pb::WatchResponse> {
    let (key, range_end) = span(prefix);
    let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        prev_kv,
        ..Default::default()
    }));
    let requests = tokio_stream::iter([pb::WatchRequest { request_union }]);
    let stream = client.watch.clone().watch(requests).await;
    let mut stream = stream.expect("a stream is opened").into_inner();
    let response = stream.message().await.expect("the stream is open");
    assert!(response.is_some_and(|it| it.created));
    stream
}

/// Returns the revision at which the store has no keys.
async fn until_empty(client: &Client) -> i64 {
    let count = || async {
        let request = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            count_only: true,
            ..Default::default()
        };
        let answer = client.kv.clone().range(request).await.ok()?.into_inner();
        answer.header.filter(|_| answer.count == 0)
    };
    wait::until_async("the keys are gone", LIMIT, count)
        .await
        .revision
}

fn assert_within_limit(target: &Target, step: &str, began: Instant) {
    let peak = rss_peak_mib(target.pid());
    println!("{step}: {peak:.0} MiB, {:.1?}", began.elapsed());
    assert!(peak < 256.0, "{step}: {peak:.0} MiB");
}

fn has_staged_files(dir: &Path) -> bool {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|it| it.path())
        .any(|path| path.extension().is_some_and(|it| it == "staged") || has_staged_files(&path))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_deletion_is_replayed_after_a_kill() {
    let (keys, mut target) = (size(400_000, 5_000_000), plan().start());
    let client = target.client().await;
    fill(&client, "k", keys, (KEYS_PER_TXN, 10), 0).await;
    let began = Instant::now();
    let deletion = tokio::spawn(delete_prefix(client, "k"));
    let was_interrupted = wait::until("the deletion is under way", LIMIT, || {
        let is_staged = has_staged_files(target.data_dir());
        (is_staged || deletion.is_finished()).then_some(is_staged)
    });
    assert_within_limit(&target, "until the kill", began);
    target.kill();
    target.restart();
    let client = target.client().await;
    let revision = until_empty(&client).await;
    assert_within_limit(&target, &format!("replayed: {was_interrupted}"), began);

    let thousand = format!("{:-<32}00123", "k");
    let mut few = watch_prefix(&client, &thousand, revision, true).await;
    assert_eq!(few.message().await.unwrap().unwrap().events.len(), 1000);
    // The largest response holds about two million of these events.
    let mut all = watch_prefix(&client, "k", revision, false).await;
    let response = all.message().await.unwrap().unwrap();
    let outcome = (
        response.events.len(),
        response.cancel_reason.contains("too large"),
    );
    assert_eq!(outcome, size((keys, false), (0, true)));
    assert_within_limit(&target, "watched", began);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn very_long_keys_are_passed_and_deleted() {
    let target = plan().start();
    let mut client = target.client().await;
    let noise = Content {
        kind: Values::Random,
        bytes: 33_000,
        seed: 1,
    };
    for number in 0..4900 {
        let request = pb::PutRequest {
            key: [&b"m0"[..], &noise.value(number)].concat().into(),
            ..Default::default()
        };
        client.kv.put(request).await.unwrap();
    }
    let began = Instant::now();
    // With so many keys, the transaction first lists the keys between them.
    let absent = (0..KEYS_PER_TXN).map(|number| pb::RequestOp {
        request: Some(Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: format!("{}{number}", ["a", "z"][number % 2]).into(),
            ..Default::default()
        })),
    });
    let txn = pb::TxnRequest {
        success: absent.collect(),
        ..Default::default()
    };
    client.kv.txn(txn).await.unwrap();
    assert_within_limit(&target, "passed", began);
    let deletion = tokio::spawn(delete_prefix(client.clone(), "m"));
    until_empty(&client).await;
    deletion.abort();
    assert_within_limit(&target, "deleted", began);
}

/// A user's quota doesn't show in the free space of the volume.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replay_of_a_large_deletion_waits_for_a_disk_quota() {
    let (faults, limit) = (Faults::new(), Duration::from_secs(60));
    let mut target = plan().environment(faults.environment()).start();
    let client = target.client().await;
    fill(&client, "k", 40_000, (KEYS_PER_TXN, 10), 0).await;
    faults.arm(Fault::Write(libc::EDQUOT), ".staged");
    tokio::spawn(delete_prefix(client, "k"));
    let is_blocked = |target: &Target| target.log_text().contains("writes are blocked");
    wait::until("the deletion meets the quota", limit, || {
        (target.has_ended() || is_blocked(&target)).then_some(())
    });
    target.kill();

    // More writes than fail before a member first waits.
    let hits = faults.hits() + 12;
    std::thread::scope(|scope| {
        scope.spawn(|| target.restart());
        wait::until("the replay tries again", limit, || {
            (faults.hits() >= hits).then_some(())
        });
        faults.disarm();
    });
    until_empty(&target.client().await).await;
    assert!(is_blocked(&target), "{}", target.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_with_very_many_keys_is_revoked_under_a_watch_and_an_archive() {
    let (keys, backups) = (size(250_000, 1_000_000), tempfile::tempdir().unwrap());
    let location = format!("--sternpost-backup-url=file://{}", backups.path().display());
    let target = plan().flag(&location).start();
    let mut client = target.client().await;
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 3600 };
    client.lease.lease_grant(grant).await.unwrap();
    fill(&client, "k", keys, (KEYS_PER_TXN, 10), 7).await;
    let mut all = watch_prefix(&client, "k", 0, false).await;
    let mut other = watch_prefix(&client, "other", 0, false).await;

    let began = Instant::now();
    let revoked = client.lease.lease_revoke(pb::LeaseRevokeRequest { id: 7 });
    // On a slow machine, the request times out before it is applied.
    if let Err(status) = revoked.await {
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }
    until_empty(&client).await;
    assert_eq!(all.message().await.unwrap().unwrap().events.len(), keys);
    fill(&client, "other", 1, (1, 0), 0).await;
    assert_eq!(other.message().await.unwrap().unwrap().events.len(), 1);
    wait::until("the archive skips the revision", LIMIT, || {
        let log = target.log_text();
        log.contains("more keys than fit into memory").then_some(())
    });
    assert_within_limit(&target, "revoked", began);
}
