//! The leader's answers to renewals and time-to-live queries.
//!
//! They come from the countdown, which can be outdated in three ways: another member may lead by
//! now, followers may have applied entries that this member's disk is still writing, and the
//! countdown follows the store with a delay. Each answer rules out all three. The only time limit is
//! the request's deadline.

use super::{Leases, clock::Renewal};
use crate::error::ApiError;
use std::sync::atomic::Ordering::SeqCst;
use sternpost_storage::LeaseId;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

impl Leases {
    /// Like [`Self::renew_here`], but returns `None` instead of waiting or failing.
    pub(super) fn try_renew(&self, id: i64) -> Option<i64> {
        let term = self.loaded_term()?;
        if !self.is_within_hold(term) || !self.has_followed(self.last_entry(id)) {
            return None;
        }
        match self.countdown.renew(id, self.now_us()) {
            Renewal::Renewed(ttl_secs) => {
                self.member.metrics.lease.renewed.inc();
                Some(ttl_secs)
            }
            // The end of a term also removes the lease from the countdown.
            Renewal::Unknown => (self.loaded_term() == Some(term)).then_some(0),
            Renewal::Expired | Renewal::Checkpointing | Renewal::Checkpointed => None,
        }
    }

    /// Renews a lease, if this member leads. Returns its TTL, or 0 if the lease doesn't exist.
    pub async fn renew_here(&self, id: i64, deadline: Instant) -> Result<i64, ApiError> {
        if let Some(ttl_secs) = self.try_renew(id) {
            return Ok(ttl_secs);
        }
        // A renewal that has arrived in time counts, even if its answer has to wait.
        self.countdown.renew(id, self.now_us());
        loop {
            let term = self.confirmed_term(deadline).await?;
            self.wait_committed_applied(self.last_entry(id), deadline)
                .await?;
            let followed = self.followed.subscribe();
            if !self.exists(id, term, deadline).await? {
                return Ok(0);
            }
            match self.countdown.renew(id, self.now_us()) {
                Renewal::Renewed(ttl_secs) => {
                    self.member.metrics.lease.renewed.inc();
                    return Ok(ttl_secs);
                }
                Renewal::Unknown | Renewal::Expired | Renewal::Checkpointing => {
                    next_change(followed, deadline).await?;
                }
                Renewal::Checkpointed => self.clear_checkpoint(id, term, deadline).await?,
            }
        }
    }

    /// The remaining time of a lease, if this member leads.
    pub async fn remaining_here(
        &self,
        id: i64,
        deadline: Instant,
    ) -> Result<Option<(i64, i64)>, ApiError> {
        let term = self.confirmed_term(deadline).await?;
        // The caller may read the lease's keys next, which any entry can change.
        self.wait_committed_applied(u64::MAX, deadline).await?;
        while self.exists(id, term, deadline).await? {
            if let Some(remaining) = self.countdown.remaining(id, self.now_us()) {
                return Ok(Some(remaining));
            }
        }
        Ok(None)
    }

    /// The term in which this member leads, if all leases are loaded for that term.
    pub(super) fn loaded_term(&self) -> Option<u64> {
        self.member
            .leadership
            .leading_term()
            .filter(|term| *term == self.term.load(SeqCst))
    }

    /// Whether no other member can lead now. A later leader honors a renewal that succeeds now,
    /// because it starts the countdown of each lease again.
    fn is_within_hold(&self, term: u64) -> bool {
        self.member.node.is_within_hold(term)
    }

    /// The raft index after which no entry grants or revokes this lease.
    fn last_entry(&self, id: i64) -> u64 {
        self.member.node.last_lease_entry(id)
    }

    /// Waits until the leases are loaded and a quorum has confirmed this leader.
    async fn confirmed_term(&self, deadline: Instant) -> Result<u64, ApiError> {
        let term = loop {
            let followed = self.followed.subscribe();
            if let Some(term) = self.loaded_term() {
                break term;
            }
            if self.member.leadership.leading_term().is_none() {
                return Err(ApiError::NotLeader);
            }
            next_change(followed, deadline).await?;
        };
        let is_confirmed = self.is_within_hold(term) || self.is_confirmed(term, deadline).await;
        is_confirmed.then_some(term).ok_or(ApiError::NotLeader)
    }

    /// Waits until the committed entries up to `index_max` are applied. If the disk hangs, the wait
    /// ends with the leadership, and the caller asks the next leader.
    async fn wait_committed_applied(
        &self,
        index_max: u64,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let member = &self.member;
        // The status counts entries from 1, and raft from 0.
        let committed = member.node.status().committed_index.saturating_sub(1);
        tokio::select! {
            biased;
            applied = member.wait_applied(committed.min(index_max), deadline) => applied,
            () = member.leadership.lost(member.identity.member_id) => Err(ApiError::NotLeader),
        }
    }

    /// Whether the store has the lease. If so, waits until the countdown has it, too.
    async fn exists(&self, id: i64, term: u64, deadline: Instant) -> Result<bool, ApiError> {
        loop {
            let followed = self.followed.subscribe();
            if self.loaded_term() != Some(term) {
                return Err(ApiError::NotLeader);
            }
            let stored = self.member.node.reads().view().lease(LeaseId(id))?;
            match stored {
                None => return Ok(false),
                Some(lease) if self.countdown.contains(&lease) => return Ok(true),
                Some(_) => next_change(followed, deadline).await?,
            }
        }
    }

    /// Whether a quorum confirms that this member still leads in `term`.
    async fn is_confirmed(&self, term: u64, deadline: Instant) -> bool {
        tokio::select! {
            biased;
            confirmed = timeout_at(deadline, self.member.node.confirm_hold(term)) => confirmed == Ok(true),
            () = self.member.leadership.lost(self.member.identity.member_id) => false,
        }
    }
}

/// Waits for the first notification of `Leases::followed` since the subscription.
async fn next_change(
    mut followed: watch::Receiver<u64>,
    deadline: Instant,
) -> Result<(), ApiError> {
    let changed = timeout_at(deadline, followed.changed()).await;
    changed
        .map_err(|_| ApiError::Timeout)?
        .map_err(|_| ApiError::Stopped)
}
