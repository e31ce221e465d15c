//! Decides when a voter with a higher priority is due to take over the leadership.
//!
//! The voter must have been healthy and caught up without interruption for a while. That time
//! doubles whenever the voter loses the leadership or fails to take it, so a member that keeps
//! failing disturbs the cluster less and less often. Every member counts the losses, because any
//! member may be the next leader.

use std::{collections::BTreeMap, time::Duration};
use sternpost_proto::internal::FollowerStatus;
use tokio::time::Instant;

/// For how many election timeouts a voter without setbacks must have been healthy.
const HEALTHY_ELECTIONS: u32 = 10;

/// The maximum number of setbacks that count.
const SETBACKS_MAX: u32 = 6;

/// A member's setbacks are forgotten this many election timeouts after the last one.
const FORGET_ELECTIONS: u32 = 3600;

/// The history of the members that may be preferred as the leader.
pub(super) struct Preference {
    election_timeout: Duration,
    /// The last known leader.
    leader: Option<u64>,
    /// The number of each member's setbacks, and the time of the last one.
    setbacks: BTreeMap<u64, (u32, Instant)>,
    healthy: BTreeMap<u64, Healthy>,
}

/// A period in which a follower has been healthy.
struct Healthy {
    since: Instant,
    /// The follower keeps up if it applies this many entries within an election timeout after
    /// `goal_set_at`. A limit in entries would ignore their size and the follower's speed.
    goal: u64,
    goal_set_at: Instant,
}

impl Preference {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            leader: None,
            setbacks: BTreeMap::new(),
            healthy: BTreeMap::new(),
        }
    }

    /// Records the current leader. A change is a setback for the previous one.
    pub(super) fn note_leader(&mut self, leader: u64, now: Instant) {
        if let Some(previous) = self.leader.replace(leader).filter(|id| *id != leader) {
            self.note_setback(previous, now);
        }
    }

    /// Records that a member has lost the leadership, or has failed to take it.
    pub(super) fn note_setback(&mut self, member: u64, now: Instant) {
        let count = (self.setbacks_of(member, now) + 1).min(SETBACKS_MAX);
        self.setbacks.insert(member, (count, now));
    }

    /// Takes the followers that are healthy now and have a higher priority, the best one first.
    /// Returns the first that is due to lead. Its healthy period then starts again.
    pub(super) fn due(
        &mut self,
        preferred: &[(u64, FollowerStatus)],
        committed: u64,
        now: Instant,
    ) -> Option<u64> {
        let mut before = std::mem::take(&mut self.healthy);
        for (id, status) in preferred {
            let mut healthy = before.remove(id).unwrap_or(Healthy {
                since: now,
                goal: committed,
                goal_set_at: now,
            });
            if status.applied >= healthy.goal {
                (healthy.goal, healthy.goal_set_at) = (committed, now);
            }
            if now - healthy.goal_set_at < self.election_timeout {
                self.healthy.insert(*id, healthy);
            }
        }
        let (id, _) = preferred
            .iter()
            .find(|(id, it)| self.is_due(*id, it, now))?;
        self.healthy.remove(id);
        Some(*id)
    }

    fn is_due(&self, member: u64, status: &FollowerStatus, now: Instant) -> bool {
        let required = self.election_timeout * (HEALTHY_ELECTIONS << self.setbacks_of(member, now));
        // A quick restart may fall between two heartbeats.
        let uptime = Duration::from_millis(status.uptime_millis);
        let healthy = self.healthy.get(&member);
        healthy.is_some_and(|it| (now - it.since).min(uptime) >= required)
    }

    fn setbacks_of(&self, member: u64, now: Instant) -> u32 {
        match self.setbacks.get(&member) {
            Some((count, at)) if now - *at < self.election_timeout * FORGET_ELECTIONS => *count,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_secs(1);
    const MEMBER: u64 = 7;

    fn status(applied: u64, uptime_secs: u64) -> Option<FollowerStatus> {
        Some(FollowerStatus {
            applied,
            uptime_millis: uptime_secs * 1000,
            ..FollowerStatus::default()
        })
    }

    /// The second after `start` in which the member is due, if it is within a quarter of an hour.
    /// One entry is committed in each second.
    fn due_after(
        preference: &mut Preference,
        start: Instant,
        status_at: impl Fn(u64) -> Option<FollowerStatus>,
    ) -> Option<u64> {
        (0..900).find(|second| {
            let preferred = Vec::from_iter(status_at(*second).map(|it| (MEMBER, it)));
            let now = start + Duration::from_secs(*second);
            preference.due(&preferred, *second, now).is_some()
        })
    }

    #[test]
    fn a_member_is_due_after_ten_election_timeouts_of_unbroken_health() {
        let due = |status_at: fn(u64) -> Option<FollowerStatus>| {
            due_after(&mut Preference::new(ELECTION), Instant::now(), status_at)
        };
        assert_eq!(due(|at| status(at, 99)), Some(10));
        assert_eq!(due(|at| status(at, 99).filter(|_| at != 5)), Some(16));
        assert_eq!(due(|at| status(at, at % 9)), None, "it keeps restarting");
        assert_eq!(due(|at| status(at.saturating_sub(3), 99)), None, "it lags");
    }

    #[test]
    fn each_setback_doubles_the_time_until_the_setbacks_are_forgotten() {
        let (mut preference, mut now) = (Preference::new(ELECTION), Instant::now());
        let healthy = |at| status(at, 9999);
        for expected in [20, 40, 80, 160, 320, 640, 640] {
            preference.note_leader(MEMBER, now);
            preference.note_leader(MEMBER, now);
            preference.note_leader(1, now);
            assert_eq!(due_after(&mut preference, now, healthy), Some(expected));
            now += Duration::from_secs(expected);
        }
        now += ELECTION * FORGET_ELECTIONS;
        assert_eq!(due_after(&mut preference, now, healthy), Some(10));
    }
}
