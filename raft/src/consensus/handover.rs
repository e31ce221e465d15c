//! Transfers leadership. Every transfer goes through this module, whatever its cause: MoveLeader, a
//! shutdown, a stalled disk, corrupt data or a priority.
//!
//! Once a transfer begins, openraft accepts no proposals and sends no heartbeats, so a wrong target
//! costs an election. A member that responded a moment ago may have stopped since. So the target
//! must first answer a heartbeat that was sent for this transfer. If the call that asks it to take
//! over fails nevertheless, the next successor is asked.

use super::leading::{LeaderOps, Progress};
use crate::{peer::routes, types::TransferError};
use openraft::{ServerState, async_runtime::watch::WatchReceiver as _};
use std::time::Duration;
use sternpost_proto::internal as pb;
use tokio::time::{Instant, sleep, timeout};

/// The maximum lag of a transfer target, in entries. A target that lags more must catch up before
/// the transfer begins, because no proposals are accepted during a transfer.
const LAG_MAX: u64 = 1000;

/// How often the progress of a transfer is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How often the target is asked again. It declines while it lacks the leader's last entry.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl LeaderOps {
    /// Transfers leadership to `to` for a client. Gives up after the request timeout.
    pub(crate) async fn transfer(&self, to: u64) -> Result<(), TransferError> {
        let term = self.leads().ok_or(TransferError::NotLeader)?;
        if to == self.member() {
            self.context.candidacy.note_chosen();
            return Ok(());
        }
        let target = self.progress().members.get(&to).copied();
        if !target.is_some_and(|target| target.is_voter) {
            return Err(TransferError::NotVoter);
        }
        let _moving = self.context.candidacy.begin_move();
        let attempts = async {
            loop {
                match self.attempt(term, |id| id == to).await {
                    // The target may recover in time.
                    Err(TransferError::NoSuccessor) => {}
                    result => return result,
                }
            }
        };
        let result = timeout(self.context.timing().request(), attempts).await;
        result.unwrap_or(Err(TransferError::TimedOut))
    }

    /// Transfers leadership to the best successor that `accepts` allows.
    pub(crate) async fn hand_over(
        &self,
        accepts: impl Fn(u64) -> bool,
    ) -> Result<(), TransferError> {
        let term = self.elected_term().ok_or(TransferError::NotLeader)?;
        let limit = self.context.timing().round();
        let result = timeout(limit, self.attempt(term, accepts)).await;
        result.unwrap_or(Err(TransferError::TimedOut))
    }

    /// Transfers leadership before a shutdown, so that the other members don't have to wait for an
    /// election. A member that is just taking over finishes that first.
    pub(crate) async fn resign(&self) {
        let deadline = Instant::now() + self.context.election_timeout / 2;
        while self.is_taking_over() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        if self.leads_other_voters()
            && let Err(error) = self.hand_over(|_| true).await
        {
            tracing::warn!("leadership transfer before shutdown failed: {error}");
        }
    }

    /// Transfers leadership to `to` because of its priority, unless a client has chosen the leader
    /// or a voter would lose its leader by the transfer.
    pub(super) async fn yield_to(&self, to: u64) -> Result<(), TransferError> {
        let member = format!("{to:x}");
        if !self.reaches_all_voters(to).await {
            tracing::warn!(
                member,
                "a member with a higher leader priority can't reach all voters; keeping the leadership"
            );
            return Err(TransferError::NoSuccessor);
        }
        tracing::info!(member, "a member has a higher leader priority");
        let candidacy = &self.context.candidacy;
        self.hand_over(|id| id == to && !candidacy.is_overridden())
            .await
    }

    /// Makes a leader give up its term without a successor. Like a follower, it then campaigns once
    /// a quorum would vote for it. openraft has no call for this, but behaves so after a transfer
    /// that no member completes.
    pub(super) async fn step_down(&self) {
        // An error means that openraft has stopped.
        let _ = self.raft.trigger().transfer_leader(self.member()).await;
    }

    /// Runs until another member leads. Fails if `accepts` allows no successor, or not the new leader.
    async fn attempt(&self, term: u64, accepts: impl Fn(u64) -> bool) -> Result<(), TransferError> {
        let stopped = |_| TransferError::Stopped;
        let begun = Instant::now();
        self.raft.trigger().heartbeat().await.map_err(stopped)?;
        let mut asked: Option<(u64, Instant)> = None;
        while self.leadership.borrow().term <= term {
            let last = asked.map(|(id, _)| id);
            let is_recent =
                |to| asked.is_some_and(|(id, at)| id == to && at.elapsed() < RETRY_INTERVAL);
            if let Some(to) = self.target(begun, last, &accepts)?
                && !is_recent(to)
            {
                if last != Some(to) {
                    tracing::info!(to = format!("{to:x}"), "transferring leadership");
                }
                asked = Some((to, Instant::now()));
                let trigger = self.raft.trigger();
                trigger.transfer_leader(to).await.map_err(stopped)?;
            }
            sleep(POLL_INTERVAL).await;
        }
        let mut leadership = self.leadership.clone();
        let next = leadership.wait_for(|now| now.leader.is_some_and(|id| id != self.member()));
        let leader = next.await.map_err(|_| TransferError::Stopped)?.leader;
        if leader.is_some_and(accepts) {
            Ok(())
        } else {
            Err(TransferError::TimedOut)
        }
    }

    /// The member to ask now, in an attempt that has asked `last` so far; `None` while no successor
    /// is ready. The best successor has one heartbeat interval to respond before the others count.
    fn target(
        &self,
        begun: Instant,
        last: Option<u64>,
        accepts: impl Fn(u64) -> bool,
    ) -> Result<Option<u64>, TransferError> {
        let progress = self.progress();
        let mut successors = progress.successors(self.context.timing().confirmation_age());
        successors.retain(|id| accepts(*id));
        let is_ready = |id: &u64| self.is_ready(&progress, *id, begun);
        if let Some(last) = last {
            let mut in_order = std::iter::once(last).chain(successors);
            return Ok(in_order.find(is_ready).or(Some(last)));
        }
        if begun.elapsed() < Duration::from_millis(self.raft.config().heartbeat_interval) {
            successors.truncate(1);
        } else if successors.is_empty() {
            return Err(TransferError::NoSuccessor);
        }
        Ok(successors.into_iter().find(is_ready))
    }

    /// Whether a member has nearly all entries, and has answered a heartbeat sent after `since`.
    fn is_ready(&self, progress: &Progress, id: u64, since: Instant) -> bool {
        let report = self.context.reports.of(id);
        let matched = progress.members.get(&id).map_or(0, |it| it.matched_index);
        report.is_some_and(|it| it.asked_at >= since)
            && progress.last_index.saturating_sub(matched) <= LAG_MAX
    }

    /// Whether this member campaigns, or has won and waits for the first responses.
    fn is_taking_over(&self) -> bool {
        let state = self.raft.server_metrics().borrow_watched().state;
        let data = self.raft.data_metrics();
        let has_responses = data.borrow_watched().last_quorum_acked.is_some();
        state == ServerState::Candidate || self.leads_other_voters() && !has_responses
    }

    fn leads_other_voters(&self) -> bool {
        self.progress().members.values().any(|it| it.is_voter)
    }

    /// Asks `member` whether it can call this leader and each voter that responds to this leader.
    async fn reaches_all_voters(&self, member: u64) -> bool {
        let election_timeout = self.context.election_timeout;
        let mut voters = self.progress().members;
        voters.retain(|id, it| *id != member && it.is_voter && it.is_responsive(election_timeout));
        let members: Vec<u64> = voters.into_keys().chain([self.member()]).collect();
        let context = &self.context;
        let Some(route) = routes(context.identity, &context.reads, &[member]).pop() else {
            return false;
        };
        let channel = self.context.transport.channel(route);
        let call = channel.reach(pb::ReachRequest {
            members: members.clone(),
        });
        let Ok(Ok(answer)) = timeout(context.timing().request(), call).await else {
            return false;
        };
        members.iter().all(|id| answer.reached.contains(id))
    }
}
