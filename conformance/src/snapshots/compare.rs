//! Compares the data of two servers: keys, hashes, events, leases and alarms.

use crate::client::Client;
use crate::history::changes::History;
use std::collections::BTreeMap;
use sternpost_proto::etcdserverpb as pb;

/// Number of revisions to compare.
const SAMPLES: i64 = 20;
/// Maximum number of keys that one range request reads.
const PAGE: i64 = 10_000;
/// If the store has more keys than this, the keys are compared at only some of the sampled
/// revisions.
const MANY: i64 = 100_000;

/// Compares keys, hashes and events of the servers `one` and `copy`, from the last compaction up to
/// the newest revision of `copy`. Returns that newest revision. `one` may have newer revisions, but
/// must have the same compacted revision.
///
/// # Panics
/// When the servers differ.
pub async fn check_history(one: &mut Client, copy: &mut Client) -> i64 {
    let newest = hash(copy, 0).await;
    let (first, last) = (newest.compact_revision.max(1) + 1, newest.hash_revision);
    assert!(first + SAMPLES < last, "there is something to compare");
    let count = page(copy, "\0".into(), last).await.count;
    let step = if count > MANY { SAMPLES / 2 } else { 1 };
    for sample in 0..=SAMPLES {
        let revision = first + (last - first) * sample / SAMPLES;
        let (mine, copied) = (hash(one, revision).await, hash(copy, revision).await);
        let fields =
            |hash: &pb::HashKvResponse| (hash.hash, hash.hash_revision, hash.compact_revision);
        assert_eq!(fields(&mine), fields(&copied), "HashKV at {revision}");
        if sample % step == 0 {
            check_keys(one, copy, revision).await;
        }
    }
    // `History` records the events of the first server, and reports every revision for which the
    // second server returns different events.
    let history = History::default();
    for client in [one, copy] {
        let wrong = history.follow(client, first, Some(last)).await;
        assert_eq!(wrong.expect("nothing is compacted"), [""; 0]);
    }
    last
}

/// Compares leases and alarms.
///
/// # Panics
/// When the servers differ.
pub async fn check_leases_and_alarms(one: &mut Client, copy: &mut Client) {
    let found = leases(one).await;
    assert!(!found.is_empty(), "there are leases to compare");
    assert_eq!(found, leases(copy).await, "leases");
    assert_eq!(alarms(one).await, alarms(copy).await, "alarms");
}

/// The active alarms.
///
/// # Panics
/// When the request fails.
pub async fn alarms(client: &mut Client) -> Vec<pb::AlarmMember> {
    let alarms = client.maintenance.alarm(pb::AlarmRequest::default());
    alarms.await.expect("a list of alarms").into_inner().alarms
}

async fn hash(client: &mut Client, revision: i64) -> pb::HashKvResponse {
    let hash = client.maintenance.hash_kv(pb::HashKvRequest { revision });
    hash.await.expect("a hash").into_inner()
}

async fn check_keys(one: &mut Client, copy: &mut Client, revision: i64) {
    let mut from = b"\0".to_vec();
    loop {
        let mine = page(one, from.clone(), revision).await;
        let copied = page(copy, from, revision).await;
        let is_same = mine.kvs == copied.kvs && mine.count == copied.count;
        assert!(is_same, "different keys at revision {revision}");
        match mine.kvs.last() {
            Some(last) if mine.more => from = [&last.key[..], b"\0"].concat(),
            _ => return,
        }
    }
}

async fn page(client: &mut Client, from: Vec<u8>, revision: i64) -> pb::RangeResponse {
    let range = pb::RangeRequest {
        key: from.into(),
        range_end: "\0".into(),
        revision,
        limit: PAGE,
        ..Default::default()
    };
    client.kv.range(range).await.expect("a list").into_inner()
}

/// The leases with their granted TTL and keys.
async fn leases(client: &mut Client) -> BTreeMap<i64, (i64, Vec<Vec<u8>>)> {
    let all = client.lease.lease_leases(pb::LeaseLeasesRequest {});
    let mut found = BTreeMap::new();
    for lease in all.await.expect("a list of leases").into_inner().leases {
        let request = pb::LeaseTimeToLiveRequest {
            id: lease.id,
            keys: true,
        };
        let response = client.lease.lease_time_to_live(request).await;
        let response = response.expect("a lease").into_inner();
        let mut keys: Vec<Vec<u8>> = response.keys.iter().map(|key| key.to_vec()).collect();
        keys.sort_unstable();
        found.insert(lease.id, (response.granted_ttl, keys));
    }
    found
}
