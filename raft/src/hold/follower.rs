//! The follower's side of the hold: the time before which it casts no vote.

use crate::types::{HOLD_MAX, Timing, Vote};
use parking_lot::Mutex;
use std::time::Duration;
use sternpost_proto::internal as pb;
use tokio::time::{Instant, sleep_until};

/// A leader that names holds, and so may be replaced early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) vote: Vote,
    /// Tells the leader's process from a later one.
    pub(crate) started_unix_nanos: u64,
}

impl Leader {
    pub(crate) fn id(self) -> u64 {
        self.vote.leader_id.voted_for
    }
}

/// The promise that this member has made to its leader.
pub(crate) struct FollowerHold {
    timing: Timing,
    state: Mutex<State>,
}

struct State {
    /// The vote of the latest leader.
    vote: Option<Vote>,
    /// `None` unless that leader's last heartbeat has named a hold.
    started_unix_nanos: Option<u64>,
    until: Instant,
    /// The number of [`Release`]s for that leader.
    releases: usize,
    /// See [`FollowerHold::keep_out`].
    kept_out_until: Option<Instant>,
}

/// While it exists, this member makes no new promise to the leader, and so may vote.
pub(crate) struct Release<'a>(&'a FollowerHold, Vote);

impl FollowerHold {
    /// `followed` is the stored vote for another member. This member may have promised that leader a
    /// hold just before it stopped.
    pub(crate) fn new(timing: Timing, followed: Option<Vote>) -> Self {
        let state = State {
            until: Instant::now() + timing.longest_hold(),
            ..State::following(followed)
        };
        Self {
            timing,
            state: Mutex::new(state),
        }
    }

    /// Makes the promise that a heartbeat asks for. Must be called before openraft gets the heartbeat.
    /// Returns false if the heartbeat must be refused.
    pub(crate) fn promise(&self, leader: Vote, hold: Option<pb::Hold>) -> bool {
        let mut state = self.state.lock();
        let term = |vote: Vote| vote.leader_id.term;
        // The election of a later leader has outlasted all earlier holds.
        if state.vote.map(term) < Some(term(leader)) {
            *state = State::following(Some(leader));
        }
        if state.vote != Some(leader) {
            // openraft refuses a deposed leader.
            return true;
        }
        if state.is_closed() {
            return false;
        }
        let length = Duration::from_micros(hold.map_or(0, |it| it.micros.into()));
        state.until = state.until.max(Instant::now() + length.min(HOLD_MAX));
        state.started_unix_nanos = hold.map(|it| it.leader_started_unix_nanos);
        true
    }

    /// Whether a vote for `candidate` would break the promise. A leader that campaigns has given up its
    /// hold.
    pub(crate) fn forbids(&self, candidate: u64) -> bool {
        let state = self.state.lock();
        let is_for_another = |vote: Vote| vote.leader_id.voted_for != candidate;
        state.vote.is_some_and(is_for_another) && Instant::now() < state.until
    }

    /// Waits until the promises so far have ended.
    pub(crate) async fn ended(&self) {
        let until = self.state.lock().until;
        if Instant::now() < until {
            sleep_until(until).await;
        }
    }

    /// The latest leader, if it names holds.
    pub(crate) fn leader(&self) -> Option<Leader> {
        let state = self.state.lock();
        Some(Leader {
            vote: state.vote?,
            started_unix_nanos: state.started_unix_nanos?,
        })
    }

    /// Waits until the promise to `leader` has ended, before an early vote. `None` if that leader has
    /// named no hold, so that it may rely on the whole election timeout.
    pub(crate) async fn release(&self, leader: Vote) -> Option<Release<'_>> {
        {
            let mut state = self.state.lock();
            state
                .started_unix_nanos
                .filter(|_| state.vote == Some(leader))?;
            state.releases += 1;
        }
        let release = Release(self, leader);
        self.ended().await;
        Some(release)
    }

    /// Refuses the leader for a moment, so that this member's log doesn't outgrow a candidate's. That
    /// works once for each leader, because a failed election must not keep it out for good.
    pub(crate) fn keep_out(&self) {
        let until = Instant::now() + 2 * self.timing.shortest_hold();
        self.state.lock().kept_out_until.get_or_insert(until);
    }

    /// Whether the calls of `member` are refused for an election.
    pub(crate) fn is_closed_to(&self, member: u64) -> bool {
        let state = self.state.lock();
        state
            .vote
            .is_some_and(|it| it.leader_id.voted_for == member)
            && state.is_closed()
    }
}

impl State {
    fn following(vote: Option<Vote>) -> Self {
        Self {
            vote,
            started_unix_nanos: None,
            until: Instant::now(),
            releases: 0,
            kept_out_until: None,
        }
    }

    fn is_closed(&self) -> bool {
        self.releases > 0 || self.kept_out_until.is_some_and(|it| Instant::now() < it)
    }
}

impl Drop for Release<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if state.vote == Some(self.1) {
            state.releases -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    const HOLD: Duration = Duration::from_millis(300);
    const NAMED: Option<pb::Hold> = Some(pb::Hold {
        micros: HOLD.as_micros() as u32,
        leader_started_unix_nanos: 1,
    });

    fn leader(term: u64) -> Vote {
        Vote::new_committed(term, 2)
    }

    /// Its election timeout is shorter than the hold.
    fn follower(followed: Option<Vote>) -> FollowerHold {
        FollowerHold::new(Timing::new(HOLD / 3), followed)
    }

    #[tokio::test(start_paused = true)]
    async fn no_vote_is_cast_within_the_hold_whatever_the_election_timeout() {
        let hold = follower(None);
        assert!(!hold.forbids(3));
        assert!(hold.promise(leader(5), NAMED));
        advance(HOLD * 2 / 3).await;
        // Neither a shorter hold nor a deposed leader ends the promise.
        assert!(hold.promise(leader(5), None) && hold.promise(Vote::new_committed(4, 3), NAMED));
        assert!(hold.forbids(3) && !hold.forbids(2));
        advance(HOLD / 3).await;
        assert!(!hold.forbids(3));
    }

    #[tokio::test(start_paused = true)]
    async fn an_early_vote_waits_for_the_hold_and_no_new_one_begins_meanwhile() {
        let (hold, begun) = (follower(None), Instant::now());
        hold.promise(leader(5), NAMED);
        let mut releasing = Box::pin(hold.release(leader(5)));
        assert!(releasing.as_mut().now_or_never().is_none());
        assert!(!hold.promise(leader(5), NAMED) && hold.is_closed_to(2) && !hold.is_closed_to(3));
        let release = releasing.await;
        assert!(begun.elapsed() >= HOLD && !hold.promise(leader(5), NAMED));
        drop(release);
        assert!(hold.promise(leader(5), NAMED));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_has_named_no_hold_gets_the_whole_election_timeout() {
        let hold = follower(Some(leader(5)));
        assert!(hold.forbids(3), "a promise from before the start");
        assert!(hold.release(leader(5)).await.is_none());
        hold.promise(leader(6), None);
        assert!(hold.release(leader(6)).await.is_none() && hold.leader().is_none());
        hold.promise(leader(7), NAMED);
        assert!(hold.release(leader(6)).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_kept_out_only_once() {
        let hold = follower(None);
        hold.promise(leader(5), NAMED);
        hold.keep_out();
        assert!(!hold.promise(leader(5), NAMED));
        advance(HOLD).await;
        hold.keep_out();
        assert!(hold.promise(leader(5), NAMED));
    }
}
