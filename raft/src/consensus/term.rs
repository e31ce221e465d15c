//! Raises this member's term to one from the clock. The next election carries it to the others.

use crate::{
    apply::Raft,
    guard::Guard,
    hold::FollowerHold,
    types::{Vote, clock_term, log_id},
};
use openraft::raft::VoteRequest;

/// The candidate of a vote that only raises the term. No member has this ID.
const NOBODY: u64 = u64::MAX;

/// Raises the term of a restored member, unless it has passed the time of the restore. `None` means
/// that openraft has stopped.
pub(super) async fn raise_if_restored(raft: &Raft, guard: &Guard) -> Option<()> {
    match guard.restored_term() {
        Some(restored) if vote(raft).await?.leader_id.term < restored => {
            raise_to(raft, restored.max(clock_term::now())).await
        }
        _ => Some(()),
    }
}

/// Raises the term of a running member, whose cluster then elects a leader again. Returns the term of
/// that election.
pub(crate) async fn raise(raft: &Raft, hold: &FollowerHold) -> Option<u64> {
    raise_to(raft, clock_term::now()).await?;
    hold.ended().await;
    raft.trigger().elect(false).await.ok()?;
    Some(vote(raft).await?.leader_id.term)
}

async fn raise_to(raft: &Raft, term: u64) -> Option<()> {
    loop {
        let own = vote(raft).await?;
        if own.leader_id.term >= term {
            return Some(());
        }
        // openraft grants a vote only for a log that is no shorter, and in the name of the leader.
        let mut request = VoteRequest::new(Vote::new(term, NOBODY), Some(log_id(term, 0)));
        request.leadership_transfer_from = Some(own);
        raft.vote(request).await.ok()?;
    }
}

async fn vote(raft: &Raft) -> Option<Vote> {
    raft.with_raft_state(|state| *state.vote_ref()).await.ok()
}
