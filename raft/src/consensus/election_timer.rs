//! Decides when this member campaigns.
//!
//! openraft's timer can't be used. It waits for the leader's lease and then for a time below that
//! lease, and gives an election only the second part, however long the votes take to sync. This
//! timer stands still while a vote is synced. The voters also take turns instead of random times,
//! because with long round trips, random times split most votes.

use super::context::Context;
use crate::{
    apply::Raft,
    housekeeping::StalledData,
    status::stopped,
    types::{Leadership, TypeConfig, Vote, etcd_change::VIRTUAL_VOTER},
};
use openraft::{
    Instant as _, ServerState, async_runtime::watch::WatchReceiver as _,
    type_config::alias::InstantOf,
};
use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// After this many election timeouts without a leader, a member campaigns even if its store is
/// stalled, provided that its log is not. The reason is that it may be the only member that has all
/// committed entries, and so the only one that can win. It transfers leadership once another member
/// has those entries.
const LEADERLESS_ELECTIONS: u32 = 5;

/// A late tick counts as up to this many. The timer then keeps its pace on a busy host, but a freeze
/// doesn't use it up.
const STEP_TICKS_MAX: u32 = 3;

/// The task that starts elections.
pub(crate) struct ElectionTimer {
    pub(crate) context: Context,
    pub(crate) raft: Raft,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

/// openraft's vote. Any change restarts the timer.
#[derive(Clone, Copy, PartialEq, Eq)]
struct VoteState {
    vote: Vote,
    /// When the vote was cast, or its leader last sent a message.
    renewed: Option<InstantOf<TypeConfig>>,
    is_leader: bool,
}

impl ElectionTimer {
    /// Runs until stopped.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = stopped(&mut stop) => {}
            // It ends if openraft has stopped, which `LeadershipTracker` reports.
            _ = self.count_down() => {}
        }
    }

    async fn count_down(&self) -> Option<()> {
        let timing = self.context.timing();
        let mut last = self.vote_state().await?;
        let mut left = self.turn(last.vote);
        if last.vote.committed && last.vote.leader_id.term > 0 {
            left += timing.lease();
        }
        let (mut votes, mut had_leader) = (0, Instant::now());
        loop {
            let begun = Instant::now();
            sleep(left.min(timing.tick())).await;
            let now = self.vote_state().await?;
            let step = begun.elapsed().min(STEP_TICKS_MAX * timing.tick());
            left = left.saturating_sub(step);
            if self.leadership.borrow().leader.is_some() {
                had_leader = Instant::now();
            }
            let may_campaign = self.may_campaign(had_leader.elapsed());
            self.allow_leader_to_campaign(may_campaign && now.is_leader);
            if now != last || now.is_leader {
                votes = if now.vote.committed {
                    0
                } else {
                    votes + u32::from(now.vote != last.vote)
                };
                let passed = now.renewed.map_or(step, |at| at.elapsed());
                let passed = passed.min(timing.tick());
                left = timing.after_vote(votes) + self.turn(now.vote) - passed;
            } else if !may_campaign {
                left = left.max(self.turn(now.vote));
            } else if left.is_zero() {
                self.raft.trigger().elect(true).await.ok()?;
                left = timing.after_pre_vote() + self.turn(now.vote);
            }
            last = now;
        }
    }

    /// Waits while openraft syncs a vote.
    async fn vote_state(&self) -> Option<VoteState> {
        let state = self.raft.with_raft_state(|state| VoteState {
            vote: *state.vote_ref(),
            renewed: state.vote_last_modified(),
            is_leader: state.server_state == ServerState::Leader,
        });
        state.await.ok()
    }

    /// A leader that has stepped down, or whose transfer has failed, is still openraft's leader.
    /// Only openraft's timer can make it campaign.
    fn allow_leader_to_campaign(&self, is_allowed: bool) {
        let switches = self.raft.runtime_config();
        if switches.is_elect_enabled() != is_allowed {
            switches.elect(is_allowed);
        }
    }

    fn voters(&self) -> Vec<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids();
        voters.filter(|id| *id != VIRTUAL_VOTER).collect()
    }

    fn turn(&self, vote: Vote) -> Duration {
        let member = self.context.identity.member_id;
        let order = campaign_order(self.voters(), vote);
        let place = order.iter().take_while(|id| **id != member).count();
        let random = RandomState::new().hash_one(member) as u32;
        let timing = self.context.timing();
        timing.turn(place as u32, order.len() as u32, random)
    }

    fn may_campaign(&self, leaderless: Duration) -> bool {
        let context = &self.context;
        let stuck = context.disks.stuck().map(|stuck| stuck.part);
        context.permit.may_campaign()
            && !context.follower_hold.forbids(context.identity.member_id)
            && (disks_allow_campaign(stuck, leaderless, context.election_timeout)
                || self.voters() == [context.identity.member_id])
    }
}

/// The voters in the order of their turns, which changes with the term. The lost leader has none.
pub(super) fn campaign_order(mut voters: Vec<u64>, vote: Vote) -> Vec<u64> {
    let term = vote.leader_id.term;
    // In term 0, each member has a committed vote for itself.
    voters.retain(|id| !(vote.committed && term > 0 && *id == vote.leader_id.voted_for));
    let first = term.checked_rem(voters.len() as u64).unwrap_or(0);
    voters.rotate_left(first as usize);
    voters
}

fn disks_allow_campaign(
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
        let may = |stuck, secs| disks_allow_campaign(stuck, Duration::from_secs(secs), election);
        assert!(may(None, 0));
        assert!(!may(Some(StalledData::Log), 600));
        assert!(!may(Some(StalledData::State), 4));
        assert!(may(Some(StalledData::State), 5), "a leader is needed");
    }

    #[test]
    fn members_agree_on_their_turns_and_skip_the_lost_leader() {
        let order = |vote| campaign_order(vec![1, 2, 3], vote);
        assert_eq!(order(Vote::new_committed(4, 1)), [2, 3]);
        assert_eq!(order(Vote::new_committed(5, 1)), [3, 2]);
        for own in 1..=3 {
            assert_eq!(order(Vote::new_committed(0, own)), [1, 2, 3]);
            assert_eq!(order(Vote::new(4, own)), [2, 3, 1]);
        }
    }
}
