//! The leader's operations: report the followers' progress, confirm leadership, and transfer it.

use crate::{
    apply::Raft,
    peer::{StuckMembers, read_position},
    status::NodeCounters,
    types::{Leadership, ReadIndexError, TransferError, etcd_change::WITNESS},
};
use openraft::{Instant as _, async_runtime::watch::WatchReceiver as _};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The maximum lag of a transfer target, in entries. A target that lags more must catch up before
/// the transfer begins, because no proposals are accepted during a transfer.
const LAG_MAX: u64 = 1000;

/// A member has caught up if it lags by at most this many entries. Sending that many takes about a
/// tenth of a second. etcd's rule for promoting a learner is too lax on its own, because it accepts
/// a lag of a tenth of the log.
const CAUGHT_UP_LAG_MAX: u64 = 5000;

/// How often an unsuccessful transfer is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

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
}

impl MemberProgress {
    /// Whether the member has responded within an election timeout.
    pub(super) fn is_responsive(&self, election_timeout: Duration) -> bool {
        self.heard_ago.is_some_and(|ago| ago < election_timeout)
    }
}

impl Progress {
    /// Whether a member has caught up with this leader.
    pub fn has_caught_up(&self, id: u64) -> bool {
        let member = self.members.get(&id);
        member
            .is_some_and(|it| self.last_index.saturating_sub(it.matched_index) <= CAUGHT_UP_LAG_MAX)
    }

    /// Selects the target of a leadership transfer: the voter with the longest log among those that
    /// are reachable and whose disk writes are not stalled.
    pub(crate) fn transfer_target(&self, election_timeout: Duration) -> Option<u64> {
        let is_eligible = |member: &MemberProgress| {
            member.is_voter && !member.is_stuck && member.is_responsive(election_timeout)
        };
        let candidates = self
            .members
            .iter()
            .filter(|(_, member)| is_eligible(member));
        candidates
            .max_by_key(|(_, member)| member.matched_index)
            .map(|(id, _)| *id)
    }
}

/// The operations of a leader: report progress, confirm leadership, transfer leadership.
pub(crate) struct LeaderOps<'a> {
    pub(crate) member: u64,
    pub(crate) raft: &'a Raft,
    pub(crate) counters: &'a Arc<NodeCounters>,
    pub(crate) stuck: &'a StuckMembers,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) election_timeout: Duration,
}

impl LeaderOps<'_> {
    fn leads(&self) -> Option<u64> {
        let leadership = *self.leadership.borrow();
        let own = leadership.leader == Some(self.member);
        (own && leadership.leads).then_some(leadership.term)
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
            .filter(|(id, _)| ![self.member, WITNESS].contains(id));
        let members = others.map(|(id, matched)| {
            let acked = data.heartbeat.as_ref().and_then(|map| map.get(id).copied());
            let progress = MemberProgress {
                matched_index: matched.as_ref().map_or(0, |matched| count(matched.index)),
                heard_ago: acked.flatten().map(|acked| acked.elapsed()),
                is_voter: voters.contains(id),
                is_stuck: self.stuck.has(*id),
            };
            (*id, progress)
        });
        Progress {
            last_index: data.last_log.as_ref().map_or(0, |last| count(last.index)),
            members: members.collect(),
        }
    }

    /// Confirms the leadership with a quorum, and returns the term.
    pub(crate) async fn confirm(&self) -> Result<u64, ReadIndexError> {
        let term = self.leads().ok_or(ReadIndexError::NoLeader)?;
        if !self.counters.is_sole_leader() {
            read_position(self.raft).await?;
        }
        if self.leads() == Some(term) {
            Ok(term)
        } else {
            Err(ReadIndexError::LeaderChanged)
        }
    }

    /// Transfers leadership to `to`. Gives up after `limit`.
    pub(crate) async fn transfer(&self, to: u64, limit: Duration) -> Result<(), TransferError> {
        let term = self.leads().ok_or(TransferError::NotLeader)?;
        if to == self.member {
            return Ok(());
        }
        let target = self.progress().members.get(&to).copied();
        if !target.is_some_and(|target| target.is_voter) {
            return Err(TransferError::NotVoter);
        }
        tokio::time::timeout(limit, self.push(to, term))
            .await
            .map_err(|_elapsed| TransferError::TimedOut)?
    }

    /// Keeps requesting the transfer until the leader has changed. After a request, openraft
    /// accepts no proposals until there is a new leader. So the request is only made once the
    /// target is reachable and nearly caught up.
    async fn push(&self, to: u64, term: u64) -> Result<(), TransferError> {
        let mut leadership = self.leadership.clone();
        loop {
            let changed = leadership.borrow_and_update().term > term;
            let leader = leadership.borrow().leader;
            if changed && leader.is_some_and(|leader| leader != self.member) {
                return Ok(());
            }
            if !changed && self.is_ready(to) {
                let asked = self.raft.trigger().transfer_leader(to).await;
                asked.map_err(|_| TransferError::Stopped)?;
            }
            let change = tokio::time::timeout(RETRY_INTERVAL, leadership.changed());
            if let Ok(Err(_closed)) = change.await {
                return Err(TransferError::Stopped);
            }
        }
    }

    fn is_ready(&self, to: u64) -> bool {
        let progress = self.progress();
        progress.members.get(&to).is_some_and(|target| {
            let lag = progress.last_index.saturating_sub(target.matched_index);
            lag <= LAG_MAX && !target.is_stuck && target.is_responsive(self.election_timeout)
        })
    }

    /// Selects the member to transfer leadership to before a shutdown.
    pub(crate) fn transfer_target(&self) -> Option<u64> {
        self.leads()?;
        self.progress().transfer_target(self.election_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);

    fn member(matched_index: u64) -> MemberProgress {
        MemberProgress {
            matched_index,
            heard_ago: Some(Duration::from_millis(100)),
            is_voter: true,
            is_stuck: false,
        }
    }

    fn transfer_target(members: &[MemberProgress]) -> Option<u64> {
        let progress = Progress {
            last_index: 10,
            members: (1..).zip(members.iter().copied()).collect(),
        };
        progress.transfer_target(ELECTION)
    }

    #[test]
    fn the_healthy_voter_with_the_longest_log_is_the_transfer_target() {
        assert_eq!(transfer_target(&[]), None);
        assert_eq!(
            transfer_target(&[member(9), member(10), member(8)]),
            Some(2)
        );
        let stuck = MemberProgress {
            is_stuck: true,
            ..member(10)
        };
        let silent = MemberProgress {
            heard_ago: Some(ELECTION),
            ..member(10)
        };
        let learner = MemberProgress {
            is_voter: false,
            ..member(10)
        };
        assert_eq!(
            transfer_target(&[stuck, silent, learner, member(3)]),
            Some(4)
        );
        assert_eq!(transfer_target(&[stuck, silent, learner]), None);
    }
}
