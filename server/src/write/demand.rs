//! What a write needs from a member, as far as its request tells.

use super::{footprint::Footprint, quota};
use crate::{
    actor::Actor,
    admission::{CALL_COST, Charges},
    member::Member,
    read::of_write::Returned,
};
use bytes::Bytes;
use prost::Message as _;
use sternpost_proto::{
    etcdserverpb::{self as pb, request_op::Request},
    every_operation,
    sternpostpb::limit_rule::Kind,
};
use sternpost_storage::long_key_cost;

/// The input of [`super::admission::WriteAdmission::admit`].
#[derive(Default)]
pub struct Demand {
    /// The first key, which selects the flow.
    pub(super) key: Bytes,
    /// Its part of the work in flight.
    pub(super) weight: u64,
    /// By how much it may enlarge the store.
    pub(super) growth: u64,
    /// The memory that its long keys will take in the store.
    pub(super) key_cost: u64,
    pub(super) charges: Charges,
    pub(super) footprint: Footprint,
    pub(super) returned: Returned,
}

impl Demand {
    /// The demand of a put.
    pub fn of_put(member: &Member, actor: &Actor, put: &pb::PutRequest) -> Self {
        let growth = quota::put_cost(put);
        Self {
            key: put.key.clone(),
            weight: CALL_COST + growth,
            growth,
            key_cost: key_cost(put),
            charges: Charges::of(member, actor, Kind::Writes, || [(&put.key[..], &[][..])])
                .shared_only_if(member, actor, |rights| rights.put(put)),
            footprint: Footprint::of_put(put),
            returned: Returned::previous(put.prev_kv, &put.key, &Bytes::new()),
        }
    }

    /// The demand of a deletion.
    pub fn of_delete(member: &Member, actor: &Actor, delete: &pb::DeleteRangeRequest) -> Self {
        let span = (&delete.key[..], &delete.range_end[..]);
        Self {
            key: delete.key.clone(),
            weight: CALL_COST + delete.encoded_len() as u64,
            growth: 0,
            key_cost: 0,
            charges: Charges::of(member, actor, Kind::Writes, || [span]).shared_only_if(
                member,
                actor,
                |rights| rights.delete_range(delete),
            ),
            footprint: Footprint::of(delete),
            returned: Returned::previous(delete.prev_kv, &delete.key, &delete.range_end),
        }
    }

    /// The demand of a validated transaction, whichever branches it takes.
    pub fn of_txn(member: &Member, actor: &Actor, txn: &pb::TxnRequest, growth: u64) -> Self {
        let first = every_operation(txn).find_map(|request| match request {
            Request::RequestPut(put) => Some(&put.key),
            Request::RequestDeleteRange(delete) => Some(&delete.key),
            Request::RequestRange(_) | Request::RequestTxn(_) => None,
        });
        let puts = every_operation(txn).filter_map(|request| match request {
            Request::RequestPut(put) => Some(put),
            _ => None,
        });
        Self {
            key: first.cloned().unwrap_or_default(),
            weight: CALL_COST + txn.encoded_len() as u64,
            growth,
            key_cost: puts.map(key_cost).sum(),
            charges: Charges::of(member, actor, Kind::Writes, || {
                every_operation(txn).filter_map(written_span)
            })
            .shared_only_if(member, actor, |rights| rights.txn(txn)),
            footprint: Footprint::of_txn(txn),
            returned: Returned::by_txn(txn),
        }
    }

    /// The demand of a grant or a revocation.
    pub fn of_lease(member: &Member, actor: &Actor, growth: u64) -> Self {
        Self {
            weight: CALL_COST,
            growth,
            charges: Charges::of(member, actor, Kind::Writes, || []),
            ..Self::default()
        }
    }
}

/// A second row attaches a key to its lease.
fn key_cost(put: &pb::PutRequest) -> u64 {
    let rows = if put.lease == 0 { 1 } else { 2 };
    rows * long_key_cost(put.key.len())
}

fn written_span(request: &Request) -> Option<(&[u8], &[u8])> {
    match request {
        Request::RequestPut(put) => Some((&put.key, &[])),
        Request::RequestDeleteRange(delete) => Some((&delete.key, &delete.range_end)),
        Request::RequestRange(_) | Request::RequestTxn(_) => None,
    }
}
