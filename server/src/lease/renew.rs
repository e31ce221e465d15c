//! Lease renewal, and queries for the remaining time and the keys of a lease.
//!
//! The countdown (the in-memory deadlines of all leases) runs on the leader, so other members
//! forward these requests to it. The member that receives a request checks the client's
//! permissions. The leader doesn't repeat the check for forwarded requests.

use super::{Leases, clock::Renewal};
use crate::{
    actor::{Actor, Principal},
    cluster::CurrentLeader,
    error::ApiError,
    read::ReadClass,
};
use bytes::Bytes;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};
use sternpost_proto::internal::{LeaseCheckpoints, LeaseRemaining, command::Verb};
use sternpost_storage::{LeaseId, ReadBudget, ReadError, ReadView, Rights};
use tokio::time::{Instant, timeout_at};

/// How long the leader waits until committed entries are applied, as in etcd.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Limits how much an RPC thread may read while it checks the permissions on a lease's keys. Larger
/// checks run on the read pool.
const RENEWAL_CHECK_BUDGET: ReadBudget = ReadBudget {
    rows: 64,
    bytes: 64 << 10,
};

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

    fn try_renew(&self, id: i64) -> Option<i64> {
        let term = self.loaded_term()?;
        if !self.is_renewal_safe() {
            return None;
        }
        match self.countdown.renew(id, self.now_us()) {
            Renewal::Renewed(ttl_secs) => {
                self.member.metrics.lease.renewed.inc();
                Some(ttl_secs)
            }
            // In a single-member cluster, a lease that is missing from the countdown doesn't exist,
            // unless the term has ended meanwhile. In a larger cluster, the lease may have been
            // granted through another member, and this member may not have applied the grant yet.
            Renewal::Unknown if self.member.node.is_alone() && self.loaded_term() == Some(term) => {
                Some(0)
            }
            Renewal::Unknown
            | Renewal::Expired
            | Renewal::Checkpointing
            | Renewal::Checkpointed => None,
        }
    }

    /// Whether the next leader will honor a renewal that succeeds now. A new leader extends all
    /// leases by one election timeout, counted from its election. So a renewal is safe if a quorum
    /// has confirmed the current leader within the last election timeout.
    fn is_renewal_safe(&self) -> bool {
        self.member
            .node
            .is_confirmed_within(self.member.config.election_timeout)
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

    /// The remaining time of a lease, if this member leads.
    pub async fn remaining_here(
        &self,
        id: i64,
        deadline: Instant,
    ) -> Result<Option<(i64, i64)>, ApiError> {
        loop {
            let term = self.wait_loaded(deadline).await?;
            let remaining = self.countdown.remaining(id, self.now_us());
            // If the term has ended in the meantime, `remaining` may be wrong.
            if self.loaded_term() != Some(term) {
                return Err(ApiError::LeaderChanged);
            }
            if remaining.is_some() {
                // A revocation is visible in the store, and to watchers, a moment before the
                // countdown removes the lease.
                let known = self.member.node.reads().view().lease(LeaseId(id))?;
                return Ok(known.and(remaining));
            }
            if !self.may_be_granted(id, deadline).await? {
                return Ok(None);
            }
        }
    }

    /// The keys that are attached to a lease. The user needs read permission for all of them.
    pub async fn keys(&self, actor: &Actor, id: i64) -> Result<Vec<Bytes>, ApiError> {
        let (view, principal) = (self.member.node.reads().view(), actor.principal());
        let read = move || -> Result<_, ApiError> {
            principal.check_permission(&view, |rights| rights.read_lease(LeaseId(id)))?;
            Ok(view.lease_keys(LeaseId(id))?)
        };
        self.reader.pool.run(ReadClass::Short, read).await?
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

    /// The term in which this member leads, if all leases are loaded for that term.
    fn loaded_term(&self) -> Option<u64> {
        self.member
            .leadership
            .leading_term()
            .filter(|term| *term == self.term.load(SeqCst))
    }

    async fn wait_loaded(&self, deadline: Instant) -> Result<u64, ApiError> {
        let mut followed = self.followed.subscribe();
        loop {
            followed.borrow_and_update();
            if let Some(term) = self.loaded_term() {
                return Ok(term);
            }
            if self.member.leadership.leading_term().is_none() {
                return Err(ApiError::NotLeader);
            }
            // This channel is notified when the leases are loaded, and when the term ends.
            let changed = timeout_at(deadline, followed.changed()).await;
            changed
                .map_err(|_| ApiError::Timeout)?
                .map_err(|_| ApiError::Stopped)?;
        }
    }

    /// Whether a lease exists even though it is missing from the countdown. That can happen if its
    /// grant is committed but not yet applied.
    async fn may_be_granted(&self, id: i64, deadline: Instant) -> Result<bool, ApiError> {
        if self.member.node.is_alone() {
            return Ok(false);
        }
        let committed = self.member.node.status().committed_index;
        let limit = (Instant::now() + APPLY_TIMEOUT).min(deadline);
        if let Some(last) = committed.checked_sub(1) {
            let applied = self.member.wait_applied(last, limit).await;
            applied.map_err(|_| ApiError::TimeoutWaitAppliedIndex)?;
        }
        let mut followed = self.followed.subscribe();
        followed.borrow_and_update();
        let granted = self
            .member
            .node
            .reads()
            .view()
            .lease(LeaseId(id))?
            .is_some();
        if granted && self.countdown.remaining(id, 0).is_none() {
            // Wait for the countdown to pick up the grant.
            let _ = timeout_at(limit, followed.changed()).await;
        }
        Ok(granted)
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

    /// Renews a lease locally, provided that a quorum confirms this member's leadership.
    pub async fn renew_here(&self, id: i64, deadline: Instant) -> Result<i64, ApiError> {
        let mut followed = self.followed.subscribe();
        loop {
            let term = self.wait_loaded(deadline).await?;
            if !self.is_renewal_safe() && !self.is_confirmed(term, deadline).await {
                // The caller has to ask the new leader.
                return Err(ApiError::NotLeader);
            }
            followed.borrow_and_update();
            match self.countdown.renew(id, self.now_us()) {
                Renewal::Renewed(ttl_secs) => {
                    self.member.metrics.lease.renewed.inc();
                    return Ok(ttl_secs);
                }
                Renewal::Unknown if self.loaded_term() == Some(term) => {
                    if !self.may_be_granted(id, deadline).await? {
                        return Ok(0);
                    }
                }
                Renewal::Unknown => {}
                Renewal::Expired | Renewal::Checkpointing => {
                    let changed = timeout_at(deadline, followed.changed()).await;
                    changed
                        .map_err(|_| ApiError::Timeout)?
                        .map_err(|_| ApiError::Stopped)?;
                }
                Renewal::Checkpointed => self.clear_checkpoint(id, term).await?,
            }
        }
    }

    /// Whether a quorum confirms that this member still leads in `term`.
    async fn is_confirmed(&self, term: u64, deadline: Instant) -> bool {
        tokio::select! {
            biased;
            confirmed = timeout_at(deadline, self.member.node.confirm_leadership()) => {
                matches!(confirmed, Ok(Ok(confirmed)) if confirmed == term)
            }
            () = self.member.leadership.lost(self.member.identity.member_id) => false,
        }
    }

    async fn clear_checkpoint(&self, id: i64, term: u64) -> Result<(), ApiError> {
        let cleared = LeaseCheckpoints {
            leases: vec![LeaseRemaining {
                id,
                remaining_secs: 0,
            }],
        };
        let cleared = Verb::LeaseCheckpoints(cleared);
        match self.proposer.propose_in_term(cleared, term).await {
            Ok(outcome) => self.wait_followed(&outcome).await,
            // The term ended before the proposal took effect.
            Err(ApiError::TimeoutDueToLeaderFail) => return Err(ApiError::NotLeader),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
