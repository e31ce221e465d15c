//! The backend quota and the NOSPACE alarm.
//!
//! The state machine stores the alarms but doesn't check sizes, because the size of the store
//! differs between members. So each member checks the quota here: before it proposes a command, and
//! again after the command is applied. The second check can't undo the write. It can only replace
//! the response with an error.
//!
//! etcd reuses the space of compacted versions at once, but here they count until their files are
//! rewritten. So a write at the quota waits for that before it raises the alarm.
//!
//! A write must also fit on this member's volume, or on those of a quorum without it. One that doesn't
//! gets the same error, but raises no alarm.

use super::propose::Proposer;
use crate::{actor::Actor, error::ApiError, read::Reader};
use futures_util::{FutureExt as _, future::select_ok};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::{
    etcdserverpb::{self as pb, AlarmType, request_op::Request},
    internal::{AlarmChange, command::Verb},
};
use sternpost_raft::{Growth, NoRoom};
use tokio::time::timeout;

/// The estimated overhead of a put besides its key and value.
const PUT_OVERHEAD_BYTES: u64 = 256;
/// The estimated size of a lease.
pub const LEASE_COST_BYTES: u64 = 64;
/// The number of bytes by which a put may enlarge the store.
pub fn put_cost(request: &pb::PutRequest) -> u64 {
    PUT_OVERHEAD_BYTES + request.key.len() as u64 + request.value.len() as u64
}

/// The number of bytes by which a transaction may enlarge the store, according to its larger
/// branch. It is 0 for a transaction without puts, which the quota never rejects.
pub fn txn_cost(request: &pb::TxnRequest) -> u64 {
    let branch = |ops: &[pb::RequestOp]| ops.iter().map(op_cost).sum::<u64>();
    branch(&request.success).max(branch(&request.failure))
}

fn op_cost(op: &pb::RequestOp) -> u64 {
    match &op.request {
        Some(Request::RequestPut(put)) => put_cost(put),
        Some(Request::RequestTxn(nested)) => txn_cost(nested),
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => 0,
    }
}

/// The limit for `dbSize`; `None` if there is no limit.
struct Limit(Option<u64>);

impl Limit {
    /// Whether a request that adds `cost` bytes would exceed the limit. `known` is the last known
    /// size of the store. The exact size is measured only if `known + cost` reaches the limit.
    fn is_exceeded(&self, cost: u64, known: u64, measure: impl Fn() -> u64) -> bool {
        let Some(limit) = self.0 else {
            return false;
        };
        known.saturating_add(cost) >= limit && measure().saturating_add(cost) >= limit
    }
}

/// Keeps the store below its quota.
pub struct Quota {
    pub(super) proposer: Arc<Proposer>,
    reader: Arc<Reader>,
    limit: Limit,
    /// Whether a proposal that raises the alarm is in progress.
    raising: AtomicBool,
}

impl Quota {
    /// The quota from the flags.
    pub fn new(proposer: Arc<Proposer>, reader: Arc<Reader>) -> Self {
        Self {
            limit: Limit(proposer.member.config.effective_quota_bytes()),
            proposer,
            reader,
            raising: AtomicBool::new(false),
        }
    }

    /// The limit for `dbSize`; `None` if there is no limit.
    pub(super) fn limit(&self) -> Option<u64> {
        self.limit.0
    }

    /// Rejects a request that doesn't fit on the volume, or would exceed the quota. In the second case,
    /// also raises the NOSPACE alarm, which makes every member reject requests that need space.
    pub async fn check(&self, cost: u64) -> Result<(), ApiError> {
        if cost == 0
            || !self.exceeds(cost) && self.proposer.member.node.space().fits(Growth::Put(cost))
        {
            return Ok(());
        }
        // Boxed, so that this rare case doesn't enlarge the future of every request.
        Box::pin(async {
            self.enforce_limit(cost).await?;
            self.wait_until_fits(Growth::Put(cost)).await
        })
        .await
    }

    /// Checks the quota after a request of this size was applied. If the store is full, the client
    /// gets the NOSPACE error, although the data was written.
    pub async fn recheck(&self, cost: u64) -> Result<(), ApiError> {
        if cost == 0 || !self.exceeds(0) {
            return Ok(());
        }
        match Box::pin(self.enforce_limit(0)).await {
            // That error would tell the client that nothing was written.
            Err(ApiError::RequestTooManyRequests) => Ok(()),
            result => result,
        }
    }

    /// Raises the alarm if `cost` exceeds the quota even without the compacted versions.
    async fn enforce_limit(&self, cost: u64) -> Result<(), ApiError> {
        if self.exceeds(cost) && !self.has_raised_no_space() {
            // The alarm affects all members, so this one's lag or disk is no reason for it.
            self.in_time(self.drop_compacted(cost))
                .await?
                .ok_or(ApiError::RequestTooManyRequests)
                .inspect_err(|_| AdmissionEvent::SpaceRefused.count())?;
        }
        if !self.exceeds(cost) {
            return Ok(());
        }
        AdmissionEvent::SpaceRefused.count();
        self.raise_no_space().await;
        Err(ApiError::NoSpace)
    }

    /// Waits until `cost` fits, or the store has no versions that the cluster has compacted. `None`
    /// if this member can't get there.
    async fn drop_compacted(&self, cost: u64) -> Option<()> {
        let node = &self.proposer.member.node;
        let compacted = || node.reads().view().compact_revision();
        loop {
            let dropped = compacted();
            node.wait_reclaimed().await.ok()?;
            if self.exceeds(cost) {
                self.reader.read_index().await.ok()?;
            }
            if !self.exceeds(cost) || compacted() == dropped {
                return Some(());
            }
        }
    }

    /// Waits until a write fits on the volume, unless the cluster doesn't depend on that.
    pub(super) async fn wait_until_fits(&self, growth: Growth) -> Result<(), ApiError> {
        let space = self.proposer.member.node.space();
        let room = growth.room_bytes() + Growth::Put(space.in_flight()).room_bytes();
        let others = self.proposer.member.others_have_room(room);
        let others = others.map(|has_room| has_room.then_some(()).ok_or(NoRoom));
        self.in_time(select_ok([
            space.wait_until_fits(growth).boxed(),
            others.boxed(),
        ]))
        .await?
        .map(drop)
        .map_err(|NoRoom| ApiError::NoSpace)
        .inspect_err(|_| AdmissionEvent::SpaceRefused.count())
    }

    /// Waits for space to be freed, at most for the request timeout.
    async fn in_time<T>(&self, freed: impl Future<Output = T>) -> Result<T, ApiError> {
        let freed = timeout(self.proposer.member.config.request_timeout(), freed);
        freed
            .await
            .map_err(|_elapsed| ApiError::RequestTooManyRequests)
            .inspect_err(|_| AdmissionEvent::SpaceRefused.count())
    }

    fn exceeds(&self, cost: u64) -> bool {
        let reads = self.proposer.member.node.reads();
        // While the alarm is active, the state machine rejects requests that need space anyway.
        // Skip measuring the store's size, which would otherwise happen for every such request.
        let measure = || {
            if self.has_raised_no_space() {
                u64::MAX
            } else {
                reads.sizes().db_bytes
            }
        };
        self.limit.is_exceeded(cost, reads.db_bytes(), measure)
    }

    fn has_raised_no_space(&self) -> bool {
        let view = self.proposer.member.node.reads().view();
        view.alarms().iter().any(|alarm| {
            alarm.member_id == self.proposer.member.identity.member_id
                && alarm.alarm() == AlarmType::Nospace
        })
    }

    async fn raise_no_space(&self) {
        if self.has_raised_no_space() || self.raising.swap(true, Relaxed) {
            return;
        }
        let _guard = ClearOnDrop(&self.raising);
        tracing::warn!(
            "quota-size-bytes" = self.limit.0,
            "message exceeded backend quota; raising alarm"
        );
        let change = AlarmChange {
            clear: false,
            member_id: self.proposer.member.identity.member_id,
            alarm: AlarmType::Nospace.into(),
        };
        let raised = self.proposer.propose(&Actor::System, Verb::Alarm(change));
        if let Err(error) = raised.await {
            tracing::warn!(
                error = error.text(),
                "the alarm NOSPACE could not be raised"
            );
        }
    }
}

/// Clears a flag on drop, even if the request that set the flag is cancelled.
struct ClearOnDrop<'a>(&'a AtomicBool);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: usize, value: usize) -> pb::RequestOp {
        let put = pb::PutRequest {
            key: vec![b'k'; key].into(),
            value: vec![0; value].into(),
            ..Default::default()
        };
        pb::RequestOp {
            request: Some(Request::RequestPut(put)),
        }
    }

    fn nested(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
        let txn = pb::TxnRequest {
            compare: Vec::new(),
            success,
            failure,
        };
        pb::RequestOp {
            request: Some(Request::RequestTxn(txn)),
        }
    }

    #[test]
    fn txn_cost_is_its_larger_branch_including_nested_txns() {
        let delete = pb::RequestOp {
            request: Some(Request::RequestDeleteRange(
                pb::DeleteRangeRequest::default(),
            )),
        };
        let range = pb::RequestOp {
            request: Some(Request::RequestRange(pb::RangeRequest::default())),
        };
        let free = pb::TxnRequest {
            success: vec![delete],
            failure: vec![range],
            ..Default::default()
        };
        assert_eq!(txn_cost(&free), 0);
        let txn = pb::TxnRequest {
            compare: Vec::new(),
            success: vec![
                put(1, 9),
                nested(vec![put(2, 0)], vec![put(3, 0), put(3, 0)]),
            ],
            failure: vec![put(10, 100)],
        };
        assert_eq!(txn_cost(&txn), (256 + 10) + 2 * (256 + 3));
    }

    #[test]
    fn reaching_the_limit_exactly_is_refused() {
        let quota = Limit(Some(1000));
        assert!(!quota.is_exceeded(399, 600, || unreachable!("must not measure")));
        assert!(quota.is_exceeded(400, 600, || 600));
        assert!(
            !quota.is_exceeded(400, 600, || 599),
            "the measured size overrides the last known size"
        );
        assert!(!Limit(None).is_exceeded(u64::MAX, u64::MAX, || unreachable!("no limit")));
    }
}
