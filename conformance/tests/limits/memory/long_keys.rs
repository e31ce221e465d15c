//! RocksDB keeps parts of long keys in memory. A member with 256 MiB refuses more of them than it can
//! hold, delete and replay.

use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_conformance::wait;
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

const LIMIT_MIB: usize = 256;
/// etcd keeps each key in memory, so it could not hold this much either.
const KEY_BYTES_MAX: usize = 2 * (LIMIT_MIB << 20);

pub(super) fn start() -> Target {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    (plan.flag(&format!("--sternpost-memory-limit={LIMIT_MIB}MiB"))).start()
}

pub(super) fn noise(bytes: usize) -> Bytes {
    let kind = Values::Random;
    let content = Content {
        kind,
        bytes,
        seed: 1,
    };
    content.value(0).into()
}

async fn put(client: &Client, prefix: &[u8], number: usize, lease: i64) -> Result<(), Status> {
    let request = pb::PutRequest {
        key: [b"k", prefix, format!("{number:06}").as_bytes()]
            .concat()
            .into(),
        lease,
        ..Default::default()
    };
    client.kv.clone().put(request).await.map(drop)
}

/// Returns the number of keys, and the revision.
async fn count(client: &Client) -> Result<(usize, i64), Status> {
    let request = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        count_only: true,
        ..Default::default()
    };
    let answer = client.kv.clone().range(request).await?.into_inner();
    Ok((
        answer.count as usize,
        answer.header.expect("a header").revision,
    ))
}

pub(super) fn assert_within_limit(target: &Target, step: &str) {
    let peak = rss_peak_mib(target.pid());
    println!("{step}: {peak:.0} MiB");
    assert!(peak < LIMIT_MIB as f64, "{step}: {peak:.0} MiB");
}

/// Puts keys until one is refused, and returns the number of the accepted ones.
async fn fill(target: &Target, prefix: &[u8], writers: usize, lease: i64) -> usize {
    let (client, mut accepted) = (target.client().await, 0);
    for first in (0..KEY_BYTES_MAX / prefix.len()).step_by(writers) {
        let puts = (first..first + writers).map(|number| put(&client, prefix, number, lease));
        let refusals = Vec::from_iter(join_all(puts).await.into_iter().filter_map(Result::err));
        accepted += writers - refusals.len();
        for refusal in &refusals {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            assert!(refusal.message().contains("long keys"), "{refusal}");
        }
        if refusals.len() == writers || rss_peak_mib(target.pid()) >= LIMIT_MIB as f64 {
            break;
        }
    }
    assert_within_limit(target, &format!("{accepted} keys"));
    accepted
}

/// Fills a member with keys that share `prefix`, and empties it again. Returns how many fitted.
async fn fill_and_empty(prefix: &[u8], writers: usize, lease: i64) -> usize {
    let mut target = start();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 3600 };
    let mut client = target.client().await;
    client.lease.lease_grant(grant).await.expect("a lease");
    let accepted = fill(&target, prefix, writers, lease).await;
    put(&client, b"", 0, 0).await.expect("short keys fit");

    target.kill();
    target.restart();
    let client = target.client().await;
    assert_eq!(count(&client).await.expect("a count").0, accepted + 1);
    let deletion = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    // On a slow machine, the request times out before it is applied.
    if let Err(status) = client.kv.clone().delete_range(deletion).await {
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }
    let is_empty = || async { count(&client).await.ok().filter(|it| it.0 == 0) };
    wait::until_async("no key is left", Duration::from_secs(120), is_empty).await;
    assert_within_limit(&target, "deleted");

    target.kill();
    target.restart();
    let mut client = target.client().await;
    // A compaction keeps the deletions of its own revision.
    put(&client, b"", 0, 0).await.expect("short keys fit");
    let (revision, physical) = (count(&client).await.expect("a count").1, true);
    let compaction = pb::CompactionRequest { revision, physical };
    client.kv.compact(compaction).await.expect("it compacts");
    let defragmentation = client.maintenance.defragment(pb::DefragmentRequest {});
    defragmentation.await.expect("it defragments");
    put(&client, prefix, 0, 0).await.expect("the advice helps");
    assert_within_limit(&target, "compacted");
    accepted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_with_a_long_common_prefix_never_exhaust_the_memory() {
    assert!(fill_and_empty(&noise(100_000), 1, 0).await >= 300);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_keys_that_compress_well_never_exhaust_the_memory() {
    assert!(fill_and_empty(&vec![b'k'; 100_000], 8, 0).await >= 300);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_keys_never_exhaust_the_memory() {
    assert!(fill_and_empty(&noise(1_500_000), 16, 7).await >= 1);
}

/// Adds long names to a new member until one is refused. A name counts twice while it is flushed, so
/// the number that fits can vary.
async fn assert_names_are_refused(add: impl AsyncFn(Client, String) -> Result<(), Status>) {
    let target = start();
    let client = target.client().await;
    let mut added = 0;
    let refusal = loop {
        assert!(added < 10, "no name is refused");
        match add(client.clone(), format!("{added}{}", "n".repeat(1_400_000))).await {
            Ok(()) => added += 1,
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(
        added > 0 && refusal.message().contains("long keys"),
        "{refusal}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_names_count_as_long_keys() {
    assert_names_are_refused(async |mut client, name| {
        let role = pb::AuthRoleAddRequest { name };
        client.auth.role_add(role).await.map(drop)
    })
    .await;
    assert_names_are_refused(async |mut client, name| {
        let user = pb::AuthUserAddRequest {
            name,
            password: "secret".into(),
            ..Default::default()
        };
        client.auth.user_add(user).await.map(drop)
    })
    .await;
}
