//! Lease renewal, and queries for the remaining time and the keys of a lease.
//!
//! The countdown (the in-memory deadlines of all leases) runs on the leader, so other members
//! forward these requests to it. The member that receives a request checks the client's
//! permissions. The leader doesn't repeat the check for forwarded requests.

use super::Leases;
use crate::{
    actor::{Actor, Principal},
    cluster::CurrentLeader,
    error::ApiError,
    memory::Use,
    read::ReadClass,
};
use bytes::Bytes;
use std::{collections::BTreeSet, sync::Arc};
use sternpost_storage::{LeaseId, ReadBudget, ReadError, ReadView, Rights};
use tokio::time::Instant;

/// Limits how much an RPC thread may read while it checks the permissions on a lease's keys. Larger
/// checks run on the read pool.
const RENEWAL_CHECK_BUDGET: ReadBudget = ReadBudget {
    rows: 64,
    bytes: 64 << 10,
};

/// Approximate memory of a renewal that waits, for example for the leader.
pub(super) const RENEWAL_BYTES: usize = 2 << 10;

/// Whether the user may renew a lease. Renewal needs write permission for all attached keys.
fn may_renew(rights: &Rights<'_>, id: i64) -> Result<(), ReadError> {
    rights.login()?;
    rights.write_lease(LeaseId(id))
}

impl Leases {
    /// Renews a lease and returns its TTL, or 0 if the lease doesn't exist. Usually this doesn't
    /// have to wait.
    pub async fn renew(&self, actor: &Actor, id: i64) -> Result<i64, ApiError> {
        let view = self.member.node.reads().view();
        if let Some(ttl_secs) = self.renew_now(actor, &view, id)? {
            return Ok(ttl_secs);
        }
        drop(view);
        let _memory = actor.account().charge(Use::Request, RENEWAL_BYTES);
        let principal = actor.principal();
        Box::pin(async {
            self.check_renewal(principal, id).await?;
            self.renew_with_retries(id).await
        })
        .await
    }

    /// Renews a lease if that is possible without waiting. `None` means that the caller must use
    /// the slow path, `renew`. `view` must be the newest read view.
    pub fn renew_now(
        &self,
        actor: &Actor,
        view: &ReadView,
        id: i64,
    ) -> Result<Option<i64>, ApiError> {
        if !view.auth().is_enabled() {
            return Ok(self.try_renew(id));
        }
        // A lease can have any number of keys. If it has many, the slow path checks them.
        let bounded = view.with_budget(RENEWAL_CHECK_BUDGET);
        let permitted = actor.check_permission(&bounded, |rights| may_renew(rights, id));
        if bounded.budget_exceeded() {
            return Ok(None);
        }
        permitted.map(|()| self.try_renew(id))
    }

    /// Checks the permissions for all keys of a lease. The check runs on the read pool.
    async fn check_renewal(&self, principal: Principal, id: i64) -> Result<(), ApiError> {
        let view = self.member.node.reads().view();
        if !view.auth().is_enabled() {
            return Ok(());
        }
        let check = move || principal.check_permission(&view, |rights| may_renew(rights, id));
        self.reader.pool.run(ReadClass::Short, check).await?
    }

    /// Returns the remaining microseconds and the granted TTL in seconds, or `None` if the lease
    /// doesn't exist. If the result is `Some`, this member has applied the lease's grant, so the
    /// caller can read the lease's keys locally.
    pub async fn remaining(&self, actor: &Actor, id: i64) -> Result<Option<(i64, i64)>, ApiError> {
        self.member
            .check_permission(actor, |rights| rights.login())?;
        let deadline = Instant::now() + self.member.config.request_timeout();
        loop {
            match self.leader_link.find_leader(deadline).await? {
                CurrentLeader::Own => match self.remaining_here(id, deadline).await {
                    Err(ApiError::NotLeader) => {}
                    answer => return answer,
                },
                CurrentLeader::Other(leader, urls) => {
                    let leader = (leader, urls);
                    if let Some(answer) = self
                        .leader_link
                        .lease_time_left_at(&leader, id, deadline)
                        .await
                    {
                        self.member
                            .wait_applied(answer.applied_index, deadline)
                            .await?;
                        return Ok(answer.lease.map(|left| (left.left_us, left.ttl_secs)));
                    }
                }
            }
            self.leader_link.pause_before_retry(deadline).await?;
        }
    }

    /// The keys that are attached to a lease, for an etcd member.
    pub async fn keys(&self, id: i64) -> Result<Vec<Bytes>, ApiError> {
        let view = self.member.node.reads().view();
        let read = move || view.lease_keys(LeaseId(id));
        Ok(self.reader.pool.run(ReadClass::Short, read).await??)
    }

    /// The IDs of all leases. The leader sorts them by deadline, and other members sort them by ID.
    /// The user needs read permission for the keys of all leases.
    pub async fn list(self: &Arc<Self>, actor: &Actor) -> Result<Vec<i64>, ApiError> {
        let (leases, principal) = (self.clone(), actor.principal());
        let read = move || -> Result<_, ApiError> {
            let view = leases.member.node.reads().view();
            let known: BTreeSet<i64> = view.leases()?.iter().map(|lease| lease.id.0).collect();
            let ids: Vec<i64> = match leases.loaded_term() {
                Some(_) => {
                    let mut ids = leases.countdown.by_deadline();
                    // The countdown may still contain a lease that was just revoked.
                    ids.retain(|id| known.contains(id));
                    ids
                }
                None => known.into_iter().collect(),
            };
            principal.check_permission(&view, |rights| -> Result<(), ReadError> {
                rights.login()?;
                let mut each = ids.iter();
                each.try_for_each(|id| rights.read_lease(LeaseId(*id)))
            })?;
            Ok(ids)
        };
        self.reader.pool.run(ReadClass::Short, read).await?
    }

    async fn renew_with_retries(&self, id: i64) -> Result<i64, ApiError> {
        let deadline = Instant::now() + self.member.config.request_timeout();
        loop {
            match self.leader_link.find_leader(deadline).await? {
                CurrentLeader::Own => match self.renew_here(id, deadline).await {
                    Err(ApiError::NotLeader) => {}
                    answer => return answer,
                },
                CurrentLeader::Other(leader, urls) => {
                    let leader = (leader, urls);
                    if let Some(ttl_secs) =
                        self.leader_link.renew_lease_at(&leader, id, deadline).await
                    {
                        return Ok(ttl_secs);
                    }
                }
            }
            self.leader_link.pause_before_retry(deadline).await?;
        }
    }
}
