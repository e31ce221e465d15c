//! Transfers leadership away from a leader whose disk writes are stalled.
//!
//! If the leader's log is stalled, the other members still commit the leader's entries, but the
//! leader applies none of them and answers no request. If the leader's store is stalled, the leader
//! accepts entries until its backlog is full. Neither case triggers an election, because the leader
//! still sends heartbeats. openraft stops sending heartbeats when a transfer begins. So if the
//! target does not take over, the other members time out and elect a new leader.
//!
//! The leader keeps its leadership if a transfer would not help. That is the case if the other
//! members have no quorum without the leader, or if every member's disk is full.

use super::leading::LeaderOps;
use crate::{
    apply::Raft,
    housekeeping::{Disks, StalledData},
    peer::{ConsensusPermit, StuckMembers},
    status::{FaultReporter, now_us, stopped},
    types::{Leadership, Observer as _, membership::is_sole_voter},
};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// The number of checks per election timeout.
const CHECKS_PER_ELECTION: u32 = 8;

/// After this many election timeouts without a leader, a member campaigns even if its store is
/// stalled, provided that its log is not. The reason is that it may be the only member that has all
/// committed entries, and so the only one that can win. It transfers leadership once another member
/// has those entries.
const LEADERLESS_ELECTIONS: u32 = 5;

/// The task that transfers leadership away from a member that can't write.
pub(crate) struct Abdication {
    pub(crate) member: u64,
    pub(crate) raft: Raft,
    pub(crate) disks: Disks,
    pub(crate) stuck: Arc<StuckMembers>,
    pub(crate) permit: Arc<ConsensusPermit>,
    pub(crate) faults: FaultReporter,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// The state that the task keeps between two checks.
#[derive(Default)]
struct AbdicationState {
    leaderless_since: Option<Instant>,
    /// When a transfer was last requested.
    asked: Option<Instant>,
}

impl Abdication {
    /// Runs until stopped.
    pub(crate) async fn run(mut self) {
        let mut state = AbdicationState::default();
        let mut checks = tokio::time::interval(self.disks.election_timeout / CHECKS_PER_ELECTION);
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let due = tokio::select! {
                biased;
                () = stopped(&mut self.stop) => return,
                due = checks.tick() => due,
            };
            self.compare_heartbeats(due.elapsed());
            self.check(&mut state).await;
        }
    }

    /// Reports late heartbeats. openraft sends them on the same thread, so if this task is late,
    /// the heartbeats are late too.
    fn compare_heartbeats(&self, late: Duration) {
        let interval = Duration::from_millis(self.raft.config().heartbeat_interval);
        if late > 2 * interval && self.leadership.borrow().leads {
            self.faults.heartbeats_late(late);
        }
    }

    async fn check(&self, state: &mut AbdicationState) {
        let is_sole = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            is_sole_voter(&metrics.membership_config, self.member)
        };
        self.disks
            .counters
            .set_last_tick(if is_sole { 0 } else { now_us() });
        let now = Instant::now();
        let is_leaderless = self.leadership.borrow().leader.is_none();
        let since = state.leaderless_since.unwrap_or(now);
        state.leaderless_since = is_leaderless.then_some(since);
        let election_timeout = self.disks.election_timeout;
        let stuck = self.disks.stuck().map(|stuck| stuck.part);
        let leaderless = now.duration_since(since);
        let campaigns = is_sole || may_campaign(stuck, leaderless, election_timeout);
        // The startup check for stale data (`startup_check`) also disables elections through this
        // setting. So enable them only if both the disk's state and that check allow it.
        let campaigns = campaigns && self.permit.may_campaign();
        if self.raft.runtime_config().is_elect_enabled() != campaigns {
            self.raft.runtime_config().elect(campaigns);
        }
        let Some(part) = stuck else { return };
        let is_asked = |asked: Instant| now.duration_since(asked) < election_timeout / 2;
        if state.asked.is_some_and(is_asked) {
            return;
        }
        if let Some(transfer_target) = self.transfer_target(part) {
            state.asked = Some(now);
            tracing::warn!(
                to = format!("{transfer_target:x}"),
                "disk writes stalled; transferring leadership"
            );
            // An error means that openraft has stopped.
            let _ = self.raft.trigger().transfer_leader(transfer_target).await;
        }
    }

    /// The member to transfer leadership to. `None` if this member is not the leader, or if a
    /// transfer would not help.
    fn transfer_target(&self, part: StalledData) -> Option<u64> {
        // A member with a stalled log can't vote, so a transfer works only if the others have a
        // quorum without it. They do if they have committed entries that are not durable here.
        if part == StalledData::Log && !self.disks.cluster_is_ahead() {
            return None;
        }
        let lead = LeaderOps {
            member: self.member,
            raft: &self.raft,
            counters: &self.disks.counters,
            stuck: &self.stuck,
            leadership: self.leadership.clone(),
            election_timeout: self.disks.election_timeout,
        };
        lead.progress().transfer_target(self.disks.election_timeout)
    }
}

/// Whether this member may campaign.
fn may_campaign(
    stuck: Option<StalledData>,
    leaderless: Duration,
    election_timeout: Duration,
) -> bool {
    match stuck {
        None => true,
        Some(StalledData::Log) => false,
        Some(StalledData::State) => leaderless >= LEADERLESS_ELECTIONS * election_timeout,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_can_not_write_does_not_campaign() {
        let election = Duration::from_secs(1);
        let may = |stuck, secs| may_campaign(stuck, Duration::from_secs(secs), election);
        assert!(may(None, 0));
        assert!(!may(Some(StalledData::Log), 600));
        assert!(!may(Some(StalledData::State), 4));
        assert!(may(Some(StalledData::State), 5), "a leader is needed");
    }
}
