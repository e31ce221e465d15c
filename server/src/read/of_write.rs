//! Memory for the values that a write returns: ranges in a transaction, and `prev_kv`.
//!
//! Such a response is built when the entry is applied, where no local limit may change the result.
//! So its memory is reserved before the write is proposed: for the largest possible values while the
//! pool has that to spare, and otherwise for their measured size.

use super::{ReadClass, Reader, may_range, response_too_large};
use crate::{
    actor::{Actor, Principal},
    admission::Flow,
    error::ApiError,
    memory::{CALL_BYTES, ResponseMemory},
};
use bytes::Bytes;
use prost::Message as _;
use sternpost_metrics::AdmissionEvent::ResponseQueued;
use sternpost_proto::{
    etcdserverpb::{self as pb, request_op::Request},
    every_operation,
    mvccpb::KeyValue,
};
use sternpost_storage::ReadView;

/// The values exist twice while the response is encoded.
const COPIES: usize = 2;
/// Until the response is encoded, each key is a struct in a list that may be half empty.
const KEY_BYTES: usize = size_of::<KeyValue>();
/// That list has room for at least four keys.
const RANGE_BYTES: usize = 2 * KEY_BYTES;
/// This many single keys are measured on the RPC thread.
const INLINE_KEYS_MAX: usize = 4;

/// The values that a write may return.
#[derive(Default)]
pub struct Returned {
    ranges: Vec<pb::RangeRequest>,
    /// The size of the write's own puts, once for each of those ranges that contains them.
    written_bytes: usize,
}

impl Returned {
    /// The values that a put or a deletion returns.
    pub fn previous(prev_kv: bool, key: &Bytes, range_end: &Bytes) -> Self {
        Self {
            ranges: Vec::from_iter(prev_kv.then(|| range_of(key, range_end))),
            written_bytes: 0,
        }
    }

    /// The values that a transaction may return, in either branch.
    pub fn by_txn(txn: &pb::TxnRequest) -> Self {
        let ranges = Vec::from_iter(every_operation(txn).filter_map(|request| match request {
            Request::RequestRange(it) if !it.count_only => Some(it.clone()),
            Request::RequestPut(it) if it.prev_kv => Some(range_of(&it.key, &Bytes::new())),
            Request::RequestDeleteRange(it) if it.prev_kv => Some(range_of(&it.key, &it.range_end)),
            _ => None,
        }));
        // Kubernetes' update puts in one branch, and reads in the other.
        let is_one_step = |branch: &[pb::RequestOp]| match branch {
            [only] => !matches!(only.request, Some(Request::RequestTxn(_))),
            _ => branch.is_empty(),
        };
        let reads_no_put =
            ranges.is_empty() || is_one_step(&txn.success) && is_one_step(&txn.failure);
        Self {
            written_bytes: if reads_no_put {
                0
            } else {
                written_bytes(txn, &ranges)
            },
            ranges,
        }
    }

    fn keys_max(&self, view: &ReadView) -> usize {
        let keys = self.ranges.iter().map(|range| match range.limit {
            _ if range.range_end.is_empty() => 1,
            1.. => range.limit as usize,
            _ if range.revision > 0 => usize::MAX,
            _ => view.count_at_most(&range.key, &range.range_end) as usize,
        });
        keys.fold(0, usize::saturating_add)
    }

    /// Stops above `bytes_max`.
    fn measure(self, principal: &Principal, view: &ReadView, bytes_max: usize) -> usize {
        let mut all = self.written_bytes;
        for range in self.ranges {
            if all <= bytes_max && may_range(principal, view, &range).is_ok() {
                // The write reports its own errors.
                all += RANGE_BYTES + view.range_bytes(range, bytes_max - all).unwrap_or(0);
            }
        }
        all
    }
}

/// See [`Returned::written_bytes`]. A transaction may have 100,000 of both, so the puts are sorted.
fn written_bytes(txn: &pb::TxnRequest, ranges: &[pb::RangeRequest]) -> usize {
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
    ) -> Result<Option<ResponseMemory>, ApiError> {
        if returned.ranges.is_empty() {
            return Ok(None);
        }
        let keys = returned.keys_max(&self.member.node.reads().view());
        let bytes_max = keys.saturating_mul(self.member.config.max_request_bytes);
        match actor
            .account()
            .spare(bytes_max.saturating_add(returned.written_bytes))
        {
            None => Box::pin(self.reserve_measured(actor, returned, keys)).await,
            spare => Ok(spare),
        }
    }

    async fn reserve_measured(
        &self,
        actor: &Actor,
        returned: Returned,
        keys: usize,
    ) -> Result<Option<ResponseMemory>, ApiError> {
        let (account, principal) = (actor.account(), actor.principal());
        let (view, ranges) = (self.member.node.reads().view(), &returned.ranges);
        let is_long = keys > INLINE_KEYS_MAX || ranges.iter().any(|it| !it.range_end.is_empty());
        let work = is_long.then(|| (Flow::of(&self.member, actor, &ranges[0].key), keys as u64));
        let bytes_max = account.response_max() / COPIES;
        let measure = move || returned.measure(&principal, &view, bytes_max);
        let bytes = match work {
            Some(work) => self.pool.run_for(work, ReadClass::Writes, measure).await?,
            None => measure(),
        };
        match bytes {
            ..=CALL_BYTES => Ok(None),
            _ if bytes > bytes_max => Err(response_too_large()),
            _ => Ok(Some(account.reserve(bytes * COPIES, ResponseQueued).await?)),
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
}
