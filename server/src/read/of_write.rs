//! Memory for the values that a write returns: ranges in a transaction, and `prev_kv`.
//!
//! Such a response is built when the entry is applied, where no local limit may change the result.
//! So it is measured before the write is proposed. The values of a few single keys are not, since
//! that would slow down every conditional update. A queue limits how many of those are built at once.

use super::{ReadClass, Reader, branches, may_range, response_too_large};
use crate::{
    actor::Actor,
    admission::Flow,
    error::ApiError,
    memory::{ReadReservation, SMALL_MESSAGE_BYTES},
};
use bytes::Bytes;
use prost::Message as _;
use sternpost_proto::{
    etcdserverpb::{self as pb, range_request::SortTarget, request_op::Request},
    every_operation,
    mvccpb::KeyValue,
};
use sternpost_storage::{EncodedResponse, Growth};

/// The values exist twice while the response is encoded.
const COPIES: usize = 2;
/// Until the response is encoded, each key is a struct in a list that may be half empty.
const KEY_BYTES: usize = size_of::<KeyValue>();
/// That list has room for at least four keys.
const RANGE_BYTES: usize = 2 * KEY_BYTES;
/// A response isn't measured if it can't exceed this fraction of the largest response.
const UNMEASURED_DIVISOR: usize = 8;

/// The single keys of a transaction with at most this many operations are not measured.
const FEW_OPERATIONS: usize = 4;

/// The values that a write may return.
#[derive(Default)]
pub struct Returned {
    ranges: Vec<pb::RangeRequest>,
    /// The size of the write's own puts, once for each of those ranges that contains them.
    written_bytes: usize,
}

/// The values that a deletion of several keys returns.
pub fn returned_by_delete(delete: &pb::DeleteRangeRequest) -> Returned {
    let is_large = delete.prev_kv && !delete.range_end.is_empty();
    Returned {
        ranges: Vec::from_iter(is_large.then(|| range_of(&delete.key, &delete.range_end))),
        written_bytes: 0,
    }
}

/// The values that a transaction may return, in either branch.
pub fn returned_by_txn(txn: &pb::TxnRequest) -> Returned {
    let is_single = |operation: &pb::RequestOp| match &operation.request {
        Some(Request::RequestRange(range)) => range.range_end.is_empty(),
        Some(Request::RequestDeleteRange(delete)) => delete.range_end.is_empty(),
        Some(Request::RequestTxn(_)) => false,
        Some(Request::RequestPut(_)) | None => true,
    };
    let mut ranges = Vec::new();
    if branches(txn).count() > FEW_OPERATIONS || !branches(txn).all(is_single) {
        push_returned(txn, &mut ranges);
    }
    Returned {
        written_bytes: written_bytes(txn, &ranges),
        ranges,
    }
}

/// See [`Returned::written_bytes`]. A transaction may have 100,000 of both, so the puts are sorted.
fn written_bytes(txn: &pb::TxnRequest, ranges: &[pb::RangeRequest]) -> usize {
    if ranges.is_empty() {
        return 0;
    }
    let puts = every_operation(txn).filter_map(|request| match request {
        Request::RequestPut(put) => Some((&put.key, KEY_BYTES + put.encoded_len())),
        _ => None,
    });
    let mut puts: Vec<_> = puts.collect();
    puts.sort_unstable();
    let mut before = vec![0];
    for (_, bytes) in &puts {
        before.push(before[before.len() - 1] + bytes);
    }
    let bytes_in = |range: &pb::RangeRequest| {
        let first = puts.partition_point(|(key, _)| **key < range.key);
        let end = match &range.range_end[..] {
            [] => puts.partition_point(|(key, _)| **key <= range.key),
            [0] => puts.len(),
            _ => puts.partition_point(|(key, _)| **key < range.range_end),
        };
        before[end].saturating_sub(before[first])
    };
    ranges.iter().map(bytes_in).sum()
}

fn push_returned(txn: &pb::TxnRequest, ranges: &mut Vec<pb::RangeRequest>) {
    for request in branches(txn).filter_map(|it| it.request.as_ref()) {
        match request {
            Request::RequestRange(range) if !range.count_only => ranges.push(range.clone()),
            Request::RequestPut(put) if put.prev_kv => {
                ranges.push(range_of(&put.key, &Bytes::new()))
            }
            Request::RequestDeleteRange(it) if it.prev_kv => {
                ranges.push(range_of(&it.key, &it.range_end))
            }
            Request::RequestTxn(nested) => push_returned(nested, ranges),
            _ => {}
        }
    }
}

fn range_of(key: &Bytes, range_end: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        ..Default::default()
    }
}

impl Reader {
    /// Waits for the memory of a write's response. Fails if it can never fit.
    pub async fn reserve_for_write(
        &self,
        actor: &Actor,
        returned: Returned,
    ) -> Result<Option<ReadReservation>, ApiError> {
        if returned.ranges.is_empty() {
            return Ok(None);
        }
        Box::pin(self.measure_and_reserve(actor, returned)).await
    }

    async fn measure_and_reserve(
        &self,
        actor: &Actor,
        Returned {
            ranges,
            written_bytes,
        }: Returned,
    ) -> Result<Option<ReadReservation>, ApiError> {
        let (account, principal) = (actor.account(), actor.principal());
        let (view, bytes_max) = (
            self.member.node.reads().view(),
            account.response_max() / COPIES,
        );
        let keys = ranges.iter().map(|range| match range.limit {
            _ if range.range_end.is_empty() => 1,
            1.. => range.limit as usize,
            _ if range.revision > 0 => usize::MAX,
            _ => view.count_at_most(&range.key, &range.range_end) as usize,
        });
        let keys = keys.fold(0, usize::saturating_add);
        if keys
            .saturating_mul(self.member.config.max_request_bytes)
            .saturating_add(written_bytes)
            <= bytes_max / UNMEASURED_DIVISOR
        {
            return Ok(None);
        }
        let flow = Flow::of(&self.member, actor, &ranges[0].key);
        let measure = move || {
            let mut all = written_bytes;
            for range in ranges {
                if all <= bytes_max && may_range(&principal, &view, &range).is_ok() {
                    let in_key_order = pb::RangeRequest {
                        // Sorting by value loads the values.
                        keys_only: range.keys_only && range.sort_target() != SortTarget::Value,
                        sort_order: 0,
                        sort_target: 0,
                        ..range
                    };
                    let mut answer = EncodedResponse::default();
                    let mut grow = |bytes| Growth::measure_up_to(bytes_max, all + bytes);
                    // The write reports its own errors.
                    let _ = view.encode_range(&in_key_order, &mut answer, &mut grow);
                    all += answer.bytes() + RANGE_BYTES + answer.keys() * KEY_BYTES;
                }
            }
            all
        };
        match self
            .pool
            .run_for((flow, keys as u64), ReadClass::Writes, measure)
            .await?
        {
            bytes if bytes > bytes_max => Err(response_too_large()),
            bytes if bytes <= SMALL_MESSAGE_BYTES => Ok(None),
            bytes => account.reserve_read(bytes * COPIES).await.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_puts_count_once_for_each_range_that_contains_them() {
        let put = |key: &'static str| {
            let put = pb::PutRequest {
                key: key.into(),
                value: "value".into(),
                ..Default::default()
            };
            let request = Some(Request::RequestPut(put));
            pb::RequestOp { request }
        };
        let txn = pb::TxnRequest {
            success: vec![put("d"), put("b")],
            failure: vec![put("c")],
            ..Default::default()
        };
        for (key, end, puts) in [
            ("b", "", 1),
            ("a", "", 0),
            ("b", "d", 2),
            ("c", "\0", 2),
            ("d", "a", 0),
        ] {
            let range = range_of(&key.into(), &end.into());
            assert_eq!(
                written_bytes(&txn, &[range.clone(), range]),
                2 * puts * (KEY_BYTES + 10),
                "{key}..{end}"
            );
        }
    }

    #[test]
    fn a_deletion_is_measured_only_if_it_returns_a_range() {
        for (range_end, prev_kv, ranges) in [("l", true, 1), ("l", false, 0), ("", true, 0)] {
            let delete = pb::DeleteRangeRequest {
                key: "k".into(),
                range_end: range_end.into(),
                prev_kv,
            };
            assert_eq!(
                returned_by_delete(&delete).ranges.len(),
                ranges,
                "{delete:?}"
            );
        }
    }
}
