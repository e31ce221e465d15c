//! Keeps further candidates out of an election that is under way.
//!
//! With long round trips and slow syncs, an election outlasts the turns of several voters. Each
//! would pass its pre-vote, and split or void the votes. So a member that has backed one candidate
//! refuses the pre-votes of others for an election timeout. A pre-vote has this effect only once in
//! a term, so a candidate that can't win doesn't block one that can.

use crate::types::Timing;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

/// The candidate that this member has last backed.
pub(super) struct Backing {
    timing: Timing,
    last: Mutex<Option<Backed>>,
    /// Has a receiver for each vote that is being cast.
    voting: watch::Sender<()>,
}

#[derive(Clone, Copy)]
struct Backed {
    candidate: u64,
    term: u64,
    until: Instant,
}

impl Backing {
    pub(super) fn new(timing: Timing) -> Self {
        Self {
            timing,
            last: Mutex::new(None),
            voting: watch::Sender::default(),
        }
    }

    /// Marks a vote as being cast, until the result is dropped.
    pub(super) fn begin_vote(&self) -> watch::Receiver<()> {
        self.voting.subscribe()
    }

    pub(super) fn is_voting(&self) -> bool {
        self.voting.receiver_count() > 0
    }

    pub(super) fn back(&self, candidate: u64, term: u64) {
        let until = Instant::now() + self.timing.lease();
        *self.last.lock() = Some(Backed {
            candidate,
            term,
            until,
        });
    }

    /// Decides about a pre-vote that raft would grant.
    pub(super) fn grant_pre_vote(&self, candidate: u64, term: u64) -> bool {
        let last = *self.last.lock();
        if last.is_some_and(|it| it.candidate != candidate && Instant::now() < it.until) {
            return false;
        }
        if last.is_none_or(|it| it.term < term) {
            self.back(candidate, term);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_candidate_keeps_others_out_once_for_its_pre_vote_and_once_for_its_vote() {
        let election = Duration::from_secs(1);
        let backing = Backing::new(Timing::new(election));
        assert!(backing.grant_pre_vote(1, 5) && !backing.grant_pre_vote(2, 5));
        tokio::time::advance(election).await;
        assert!(backing.grant_pre_vote(1, 5) && backing.grant_pre_vote(2, 5));
        backing.back(2, 5);
        assert!(!backing.grant_pre_vote(1, 6) && backing.grant_pre_vote(2, 6));
    }
}
