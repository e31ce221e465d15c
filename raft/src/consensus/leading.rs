//! The leader's view of its followers: their progress, and their order as its successors.

use super::context::Context;
use crate::{
    apply::Raft,
    types::{Leadership, etcd_change::VIRTUAL_VOTER},
};
use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver as _};
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};
use sternpost_proto::{etcdserverpb::AlarmType, internal::Room};
use tokio::sync::watch;

/// A member has caught up if it lags by at most this many entries. Sending that many takes about a
/// tenth of a second. etcd's rule for promoting a learner is too lax on its own, because it accepts
/// a lag of a tenth of the log.
const CAUGHT_UP_LAG_MAX: u64 = 5000;

/// The progress of the other members, as the leader knows it. Indexes start at 1, as in etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The index of the leader's last entry.
    pub last_index: u64,
    /// The other members, voters and learners, by ID.
    pub members: BTreeMap<u64, MemberProgress>,
}

/// The progress of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberProgress {
    /// The last entry that is known to be durable on the member.
    pub matched_index: u64,
    /// The age of the newest request that the member has answered, measured from when the leader
    /// sent it.
    pub heard_ago: Option<Duration>,
    /// The member is a voter.
    pub is_voter: bool,
    /// The member has reported that its disk writes are stalled.
    pub is_stuck: bool,
    /// The member has reported that its volume has no room for puts.
    pub is_full: bool,
    /// The member has reported that it is shutting down.
    pub is_stopping: bool,
    /// The member has a CORRUPT alarm.
    pub is_corrupt: bool,
    /// The member's leader priority; 0 if it reports none.
    pub priority: i64,
}

impl MemberProgress {
    /// Whether the member has answered a request that is younger than `age_max`.
    pub(super) fn is_responsive(&self, age_max: Duration) -> bool {
        self.heard_ago.is_some_and(|ago| ago < age_max)
    }
}

impl Progress {
    /// Whether a member has caught up with this leader.
    pub fn has_caught_up(&self, id: u64) -> bool {
        let member = self.members.get(&id);
        member
            .is_some_and(|it| self.last_index.saturating_sub(it.matched_index) <= CAUGHT_UP_LAG_MAX)
    }

    /// The voters that can take over the leadership, the best one first: intact data counts most,
    /// then disk space, the priority, the length of the log, and the age of the last response.
    pub(super) fn successors(&self, age_max: Duration) -> Vec<u64> {
        let is_fit = |it: &MemberProgress| {
            it.is_voter && !it.is_stuck && !it.is_stopping && it.is_responsive(age_max)
        };
        let mut fit: Vec<_> = self.members.iter().filter(|(_, it)| is_fit(it)).collect();
        fit.sort_by_key(|(_, it)| {
            let merit = Reverse((it.priority, it.matched_index));
            (it.is_corrupt, it.is_full, merit, it.heard_ago)
        });
        fit.into_iter().map(|(id, _)| *id).collect()
    }
}

/// The operations of a leader: report progress, and transfer leadership (`handover`).
#[derive(Clone)]
pub(crate) struct LeaderOps {
    pub(crate) context: Context,
    pub(crate) raft: Raft,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl LeaderOps {
    pub(super) fn member(&self) -> u64 {
        self.context.identity.member_id
    }

    /// The term, if this member is the leader, is confirmed by a quorum and is ready to serve.
    pub(super) fn leads(&self) -> Option<u64> {
        let leadership = *self.leadership.borrow();
        let own = leadership.leader == Some(self.member());
        (own && leadership.leads).then_some(leadership.term)
    }

    /// The term, if this member has won its election and knows of no later one.
    pub(super) fn elected_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
    }

    /// The followers' progress. Empty if this member is not the leader.
    pub(crate) fn progress(&self) -> Progress {
        let server = self.raft.server_metrics().borrow_watched().clone();
        let data = self.raft.data_metrics().borrow_watched().clone();
        let Some(replication) = &data.replication else {
            return Progress::default();
        };
        let count = |index: u64| index + 1;
        let voters: Vec<u64> = server.membership_config.membership().voter_ids().collect();
        let others = replication
            .iter()
            .filter(|(id, _)| ![self.member(), VIRTUAL_VOTER].contains(id));
        let view = self.context.reads.view();
        let is_corrupt = |id: u64| {
            let mut alarms = view.alarms().iter();
            alarms.any(|alarm| alarm.member_id == id && alarm.alarm() == AlarmType::Corrupt)
        };
        let members = others.map(|(id, matched)| {
            let acked = data.heartbeat.as_ref().and_then(|map| map.get(id).copied());
            let report = self.context.reports.of(*id);
            let status = report.and_then(|it| it.status).unwrap_or_default();
            let progress = MemberProgress {
                matched_index: matched.as_ref().map_or(0, |matched| count(matched.index)),
                heard_ago: acked.flatten().map(|acked| acked.elapsed()),
                is_voter: voters.contains(id),
                is_stuck: report.is_some_and(|it| it.is_stuck),
                is_full: status.room() != Room::Enough,
                is_stopping: status.is_stopping,
                is_corrupt: is_corrupt(*id),
                priority: status.priority,
            };
            (*id, progress)
        });
        Progress {
            last_index: data.last_log.as_ref().map_or(0, |last| count(last.index)),
            members: members.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);

    fn member(matched_index: u64, change: impl FnOnce(&mut MemberProgress)) -> MemberProgress {
        let mut member = MemberProgress {
            matched_index,
            heard_ago: Some(Duration::from_millis(100)),
            is_voter: true,
            ..MemberProgress::default()
        };
        change(&mut member);
        member
    }

    fn successors(members: &[MemberProgress]) -> Vec<u64> {
        let progress = Progress {
            last_index: 10,
            members: (1..).zip(members.iter().copied()).collect(),
        };
        progress.successors(ELECTION)
    }

    #[test]
    fn only_healthy_voters_are_successors() {
        let members = [
            member(10, |it| it.is_stuck = true),
            member(10, |it| it.heard_ago = Some(ELECTION)),
            member(10, |it| it.is_voter = false),
            member(10, |it| it.is_stopping = true),
            member(3, |_| ()),
        ];
        assert_eq!(successors(&members), [5]);
    }

    #[test]
    fn successors_are_ordered_by_integrity_priority_log_and_last_response() {
        let members = [
            member(10, |it| (it.is_corrupt, it.priority) = (true, 9)),
            member(10, |it| it.priority = -1),
            member(9, |_| ()),
            member(10, |it| it.heard_ago = Some(ELECTION / 2)),
            member(10, |_| ()),
            member(8, |it| it.priority = 1),
        ];
        assert_eq!(successors(&members), [6, 5, 4, 3, 2, 1]);
    }
}
