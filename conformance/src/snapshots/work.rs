//! Writes data of every kind that a snapshot has to contain: several versions of a key, deletes,
//! revisions with several changes, leases, compactions, and values of many sizes.

use crate::client::Client;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use sternpost_proto::etcdserverpb as pb;

use pb::request_op::Request;

/// Number of keys, which are written repeatedly.
const KEYS: u32 = 40;
/// One in this many operations is a compaction.
const COMPACTS: u32 = 80;

/// Executes `operations` random operations. The final operations include no compaction, so that the
/// snapshot contains past revisions.
///
/// # Panics
/// When an operation fails.
pub async fn work(client: &mut Client, seed: u64, operations: u32) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut leases = vec![grant(client).await];
    let hash = client
        .maintenance
        .hash_kv(pb::HashKvRequest { revision: 0 });
    let mut compacted = hash.await.expect("a hash").into_inner().compact_revision;
    for left in (0..operations).rev() {
        match random.random_range(0..COMPACTS) {
            0 if left > COMPACTS => compacted = compact(client, &mut random, compacted).await,
            1 => leases.push(grant(client).await),
            2 if leases.len() > 2 => {
                let id = leases.swap_remove(random.random_range(0..leases.len()));
                let revoked = client.lease.lease_revoke(pb::LeaseRevokeRequest { id });
                revoked.await.expect("the lease is there");
            }
            3..20 => {
                let range = pb::DeleteRangeRequest {
                    key: key(&mut random).into(),
                    ..Default::default()
                };
                client.kv.delete_range(range).await.expect("a delete");
            }
            20..30 => {
                let (one, other) = (put(&mut random, 0), put(&mut random, leases[0]));
                // A transaction must not write a key twice.
                let puts = if one.key == other.key {
                    vec![one]
                } else {
                    vec![one, other]
                };
                let success = puts.into_iter().map(|put| pb::RequestOp {
                    request: Some(Request::RequestPut(put)),
                });
                let txn = pb::TxnRequest {
                    success: success.collect(),
                    ..Default::default()
                };
                client.kv.txn(txn).await.expect("a transaction");
            }
            word => {
                let lease = if word % 4 == 0 {
                    leases[leases.len() - 1]
                } else {
                    0
                };
                let put = put(&mut random, lease);
                client.kv.put(put).await.expect("a put");
            }
        }
    }
}

async fn grant(client: &mut Client) -> i64 {
    let request = pb::LeaseGrantRequest { ttl: 3600, id: 0 };
    let granted = client.lease.lease_grant(request).await;
    granted.expect("a lease").into_inner().id
}

/// Compacts a random part of the history. Returns the compacted revision.
async fn compact(client: &mut Client, random: &mut StdRng, before: i64) -> i64 {
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    let header = status.expect("a status").into_inner().header;
    let now = header.expect("an answer has a header").revision;
    let from = before.max(1) + 1;
    if from >= now {
        return before;
    }
    let revision = random.random_range(from..=now);
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    client.kv.compact(request).await.expect("a compaction");
    revision
}

fn key(random: &mut StdRng) -> String {
    format!("key/{}", random.random_range(0..KEYS))
}

fn put(random: &mut StdRng, lease: i64) -> pb::PutRequest {
    let length = match random.random_range(0..40) {
        0 => 700_000,
        1..4 => 20_000,
        _ => random.random_range(0..300),
    };
    pb::PutRequest {
        key: key(random).into(),
        value: vec![random.random(); length].into(),
        lease,
        ..Default::default()
    }
}
