//! Decides when a leader gives up its leadership. `handover` chooses the successor.
//!
//! **Lost quorum.** openraft's leader stays the leader of its term without a quorum. Here it steps
//! down, as in etcd, so that the followers that it still reaches report that there is no leader.
//!
//! **Stalled disk.** If the leader's log is stalled, the other members still commit the leader's
//! entries, but the leader applies none of them and answers no request. If the leader's store is
//! stalled, the leader accepts entries until its backlog is full. Neither case triggers an
//! election, because the leader still sends heartbeats. openraft stops sending heartbeats when a
//! transfer begins. So if the target does not take over, the other members time out and elect a new
//! leader. The leader keeps its leadership if a transfer would not help. That is the case if the
//! other members have no quorum without the leader, or if every member's disk is full. A leader
//! whose volume has no room for puts hands over too, if a follower has some.
//!
//! **Priority.** A voter with a higher priority takes over when `preference` finds it due.

use super::{
    leading::{LeaderOps, MemberProgress},
    preference::Preference,
};
use crate::{
    housekeeping::StalledData,
    status::{now_us, stopped},
    types::{Observer as _, Timing, TransferError, TypeConfig, membership::is_sole_voter},
};
use openraft::{async_runtime::watch::WatchReceiver as _, type_config::alias::InstantOf};
use std::time::Duration;
use sternpost_proto::internal::FollowerStatus;
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// The task that ends this member's leadership.
pub(crate) struct Abdication {
    pub(crate) lead: LeaderOps,
    pub(crate) stop: watch::Receiver<bool>,
}

/// The state that the task keeps between two checks.
struct AbdicationState {
    /// The term that this member leads, and the time of the last request that a quorum answered.
    confirmed: Option<(u64, Option<InstantOf<TypeConfig>>)>,
    /// The number of checks since that has changed.
    silent_ticks: u32,
    preference: Preference,
    /// At most one transfer. Its result is the preferred member that failed to take over, if any.
    transfer: JoinSet<Option<u64>>,
}

impl Abdication {
    /// Runs until stopped.
    pub(crate) async fn run(mut self) {
        let election_timeout = self.lead.context.election_timeout;
        let mut state = AbdicationState {
            confirmed: None,
            silent_ticks: 0,
            preference: Preference::new(election_timeout),
            transfer: JoinSet::new(),
        };
        let mut checks = tokio::time::interval(self.lead.context.timing().tick());
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let due = tokio::select! {
                biased;
                () = stopped(&mut self.stop) => return,
                due = checks.tick() => due,
            };
            self.compare_heartbeats(due.elapsed());
            let stuck = self.lead.context.disks.stuck().map(|stuck| stuck.part);
            self.note_tick();
            self.check_quorum(&mut state).await;
            self.check_priorities(&mut state);
            self.check_disks(&mut state, stuck);
            self.note_rooms();
        }
    }

    /// Reports late heartbeats. openraft sends them on the same thread, so if this task is late,
    /// the heartbeats are late too.
    fn compare_heartbeats(&self, late: Duration) {
        let interval = Duration::from_millis(self.lead.raft.config().heartbeat_interval);
        if late > 2 * interval && self.lead.leadership.borrow().leads {
            self.lead.context.faults.heartbeats_late(late);
        }
    }

    /// Tells the watchdog that the raft thread runs.
    fn note_tick(&self) {
        let at = if self.is_sole_voter() { 0 } else { now_us() };
        self.lead.context.counters.set_last_tick(at);
    }

    fn is_sole_voter(&self) -> bool {
        let metrics = self.lead.raft.server_metrics();
        is_sole_voter(
            &metrics.borrow_watched().membership_config,
            self.lead.member(),
        )
    }

    /// Steps down if no quorum responds. A response counts when it arrives, however late.
    async fn check_quorum(&self, state: &mut AbdicationState) {
        let acked = self
            .lead
            .raft
            .data_metrics()
            .borrow_watched()
            .last_quorum_acked;
        let acked = acked.map(|at| at.into_inner());
        let term = self.lead.elected_term().filter(|_| !self.is_sole_voter());
        let confirmed = term.map(|term| (term, acked));
        state.silent_ticks = if std::mem::replace(&mut state.confirmed, confirmed) == confirmed {
            state.silent_ticks.saturating_add(1)
        } else {
            0
        };
        let candidacy = &self.lead.context.candidacy;
        if let Some((term, _)) = confirmed
            && state.silent_ticks >= Timing::QUORUM_TICKS
            && !candidacy.has_stepped_down(term)
        {
            candidacy.step_down(term);
            tracing::warn!(term, "stepped down to follower since quorum is not active");
            self.lead.step_down().await;
        }
    }

    fn check_priorities(&self, state: &mut AbdicationState) {
        let (context, now) = (&self.lead.context, Instant::now());
        if let Some(Ok(Some(failed))) = state.transfer.try_join_next() {
            state.preference.note_setback(failed, now);
        }
        if let Some(leader) = self.lead.leadership.borrow().leader {
            state.preference.note_leader(leader, now);
        }
        let committed = context.counters.committed();
        if let Some(to) = state.preference.due(&self.preferred(), committed, now)
            && state.transfer.is_empty()
        {
            let lead = self.lead.clone();
            state.transfer.spawn(async move {
                (lead.yield_to(to).await == Err(TransferError::TimedOut)).then_some(to)
            });
        }
    }

    /// The successors with intact data and a higher priority than this leader's, the best one
    /// first. Empty while a client's choice of the leader overrides the priorities.
    fn preferred(&self) -> Vec<(u64, FollowerStatus)> {
        if self.lead.leads().is_none() || self.lead.context.candidacy.is_overridden() {
            return Vec::new();
        }
        let (context, progress) = (&self.lead.context, self.lead.progress());
        let successors = progress.successors(context.election_timeout).into_iter();
        successors
            .filter(|id| !progress.members[id].is_corrupt && !progress.members[id].is_full)
            .filter_map(|id| Some((id, context.reports.of(id)?.status?)))
            .filter(|(_, status)| status.priority > context.candidacy.priority())
            .collect()
    }

    /// Passes the reported disk space of the responsive voters on. Silent ones count as the worst of
    /// those, since they are no help for a quorum.
    fn note_rooms(&self) {
        let (context, progress) = (&self.lead.context, self.lead.progress());
        let voters = progress.members.iter().filter(|(_, it)| it.is_voter);
        let room = |(id, it): (&u64, &MemberProgress)| {
            let status = context.reports.of(*id)?.status.unwrap_or_default();
            it.is_responsive(context.election_timeout)
                .then(|| status.room())
        };
        let rooms: Vec<_> = voters.map(room).collect();
        let worst = rooms.iter().flatten().max().copied().unwrap_or_default();
        let rooms = rooms.into_iter().map(|room| room.unwrap_or(worst));
        context.disks.space.set_followers(rooms.collect());
    }

    fn check_disks(&self, state: &mut AbdicationState, stuck: Option<StalledData>) {
        let context = &self.lead.context;
        // A member with a stalled log can't vote, so a transfer works only if the others have a
        // quorum without it. They do if they have committed entries that are not durable here.
        let helps =
            stuck.is_some_and(|it| it != StalledData::Log || context.disks.cluster_is_ahead());
        if !(helps || context.disks.space.is_exhausted()) || !state.transfer.is_empty() {
            return;
        }
        let progress = self.lead.progress();
        let mut successors = progress.successors(context.election_timeout);
        successors.retain(|id| helps || !progress.members[id].is_full);
        if !successors.is_empty() {
            if helps {
                tracing::warn!("disk writes stalled; transferring leadership")
            } else {
                tracing::warn!("the volume is nearly full; transferring leadership")
            }
            let lead = self.lead.clone();
            state.transfer.spawn(async move {
                // After a failure, a later check tries again.
                let _ = lead.hand_over(|id| successors.contains(&id)).await;
                None
            });
        }
    }
}
