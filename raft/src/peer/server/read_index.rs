//! The read index: the entry that a member must have applied before it serves a linearizable read.
//! Only the leader knows it.

use crate::{
    apply::Raft,
    types::{LogId, ReadIndexError, Timing, TypeConfig, Vote},
};
use openraft::{
    RaftState, ReadPolicy, ServerState,
    errors::{Fatal, LinearizableReadError, RaftError},
    raft::linearizable_read::LinearizerOption,
};
use std::{collections::BTreeSet, time::Duration};

/// Returns the read index after a quorum has confirmed that this member leads. The result is never
/// `None`. It is an `Option` only because the field in the peer message is optional.
pub(crate) async fn read_position(raft: &Raft) -> Result<Option<LogId>, ReadIndexError> {
    let linearizer = raft
        .get_read_linearizer(quorum_round(raft))
        .await
        .map_err(|error| refusal(&error))?;
    Ok(Some(*linearizer.read_log_id().log_id()))
}

/// This member's vote, with every change before this call. openraft's metrics may lag behind.
pub(crate) async fn current_vote(raft: &Raft) -> Result<Vote, Fatal<TypeConfig>> {
    from_state(raft, |state| *state.vote_ref()).await
}

/// Like [`current_vote`], with the last entry of the log.
pub(in crate::peer) async fn vote_and_last(
    raft: &Raft,
) -> Result<(Vote, Option<LogId>), Fatal<TypeConfig>> {
    from_state(raft, |state| {
        (*state.vote_ref(), state.log_ids.last().copied())
    })
    .await
}

/// Returns the read index if this member leads, and is a quorum together with `follower`, which had
/// `vote` after its reads began.
///
/// A later leader needs the vote of one of the two. Neither had given it when the reads began, so
/// no later leader had acknowledged a write by then. A round of heartbeats proves no more.
pub(in crate::peer) async fn position_confirmed_by(
    raft: &Raft,
    follower: u64,
    vote: Vote,
) -> Option<LogId> {
    let confirmed = from_state(raft, move |state| {
        let (committed, members) = (*state.local_committed()?, &state.membership_state);
        let leads = state.server_state == ServerState::Leader && *state.vote_ref() == vote;
        // Until an entry of its term is committed, a leader may not know all earlier commits.
        let is_settled = committed.leader_id.term == vote.leader_id.term
            && members.effective().log_id() == members.committed().log_id();
        let pair = [vote.leader_id.voted_for, follower];
        let is_majority = |voters: &BTreeSet<u64>| {
            2 * voters.iter().filter(|it| pair.contains(it)).count() > voters.len()
        };
        let voters = members.effective().membership().get_joint_config();
        (leads && is_settled && voters.iter().all(is_majority)).then_some(committed)
    });
    confirmed.await.ok()?
}

/// Like openraft's `with_raft_state`, which logs an error for each call that is cancelled.
async fn from_state<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
) -> Result<T, Fatal<TypeConfig>> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let asked = raft.external_request(|state| drop(sender.send(read(state))));
    asked.await?;
    result.await.map_err(|_| Fatal::Stopped)
}

/// A round may take two round trips, because its heartbeats wait for the answers to earlier ones.
fn quorum_round(raft: &Raft) -> LinearizerOption {
    let timing = Timing::new(Duration::from_millis(raft.config().election_timeout_max));
    LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timing.round())
}

fn refusal(error: &RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> ReadIndexError {
    match error {
        RaftError::Fatal(_) => ReadIndexError::Stopped,
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            match forward.leader_id {
                // openraft knows of a leader, but this member can't confirm the read as that
                // leader. For example, it has lost the leadership since the read began.
                Some(_) => ReadIndexError::LeaderChanged,
                None => ReadIndexError::NoLeader,
            }
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ReadIndexError::TimedOut,
    }
}
