//! The methods of [`RaftNode`] that only a cluster with etcd members needs.

use super::handle::RaftNode;
use crate::{
    consensus::{ChangeRequest, MembershipChange, next_as_etcd},
    types::{
        EtcdChange, MembershipError, StoredMembership,
        codec::{etcd_change_to_message, log_id_to_message},
        etcd_change::{settled, while_uncommitted},
        membership::is_removed,
    },
};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::internal as pb;

impl RaftNode {
    /// Like [`RaftNode::change_membership`], but the entry also has `encoded`, etcd's form of the
    /// same change. As in etcd, an invalid change gets an entry too, which its proposer waits for.
    pub async fn change_as_etcd(
        &self,
        change: MembershipChange,
        encoded: Bytes,
    ) -> Result<u64, MembershipError> {
        let request = |done| ChangeRequest {
            change,
            etcd: Some(encoded),
            done,
        };
        self.request_change(request).await
    }

    /// Whether `change` is valid for the newest membership in the log.
    pub async fn check_as_etcd(&self, change: &MembershipChange) -> Result<(), MembershipError> {
        let last = self.membership_before(u64::MAX).await?;
        next_as_etcd(change, &settled(last.membership()), |id| {
            is_removed(self.reads(), id)
        })
        .map(drop)
    }

    /// The content of the entry `index`, in which an etcd leader has sent `change`. The log must
    /// match the leader's up to the previous entry.
    pub async fn entry_of_change(
        &self,
        index: u64,
        (change, encoded): (&MembershipChange, Bytes),
        is_committed: bool,
    ) -> Result<pb::EtcdChange, MembershipError> {
        let before = self.membership_before(index).await?;
        let last = settled(before.membership());
        let membership = match next_as_etcd(change, &last, |id| is_removed(self.reads(), id)) {
            Ok(next) if is_committed => next,
            Ok(next) => while_uncommitted(&last, next),
            Err(_rejected) => last,
        };
        Ok(etcd_change_to_message(&EtcdChange {
            membership,
            encoded,
            after: before.log_id().map_or(0, |id| id.index),
        }))
    }

    async fn membership_before(
        &self,
        index: u64,
    ) -> Result<Arc<StoredMembership>, MembershipError> {
        let before = self.raft().with_raft_state(move |state| {
            let (memberships, effective) =
                (&state.membership_state, state.membership_state.effective());
            // At most one membership is uncommitted. If both are at or after `index`, that entry is
            // committed here, and openraft doesn't look at it again.
            if effective.log_id().is_some_and(|id| id.index >= index) {
                memberships.committed().clone()
            } else {
                effective.clone()
            }
        });
        before.await.map_err(|_| MembershipError::Stopped)
    }

    /// The position of the entry `index`; `None` if the log ends before it, or has been purged
    /// beyond it.
    pub async fn log_id_at(&self, index: u64) -> Option<pb::LogId> {
        let found = self
            .raft()
            .with_raft_state(move |state| state.log_ids.get(index));
        found.await.ok()?.as_ref().map(log_id_to_message)
    }
}
