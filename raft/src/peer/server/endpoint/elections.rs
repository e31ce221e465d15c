//! The calls that choose a leader: votes, transfers, and the poll before an early election.

use super::{Endpoint, fatal, invalid};
use crate::{
    peer::{
        server::read_index::{current_vote, vote_and_last},
        transport::PeerError,
        wire::caller::Caller,
        wire::codec::{Convert as _, transfer_to_message},
    },
    types::{TypeConfig, Vote, codec::vote_from_message},
};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use sternpost_proto::internal as pb;

impl Endpoint {
    /// Handles a request for a vote or a pre-vote.
    pub async fn vote(
        &self,
        caller: &Caller,
        message: pb::VoteRequest,
    ) -> Result<pb::VoteResponse, PeerError> {
        self.admit_to_log(caller)?;
        let parts = &self.parts;
        let has_heard_leader = parts.leader_contact.has_occurred();
        let term = parts.guard.vote(caller, &message, has_heard_leader).await?;
        let mut request = VoteRequest::<TypeConfig>::from_message(message).map_err(invalid)?;
        // A vote in the name of the leader ignores its lease. In a transfer, it has given up its hold.
        let mut release = None;
        if message.leadership_transfer {
            request.leadership_transfer_from = self.leader_before(term).await?;
        } else if message.is_early
            && let Some(leader) = self.leader_before(term).await?
        {
            release = parts.hold.release(leader).await;
            request.leadership_transfer_from = release.is_some().then_some(leader);
        }
        let answer =
            if request.leadership_transfer_from.is_none() && parts.hold.forbids(caller.from) {
                let (vote, last) = vote_and_last(&parts.raft).await.map_err(fatal)?;
                VoteResponse::new(vote, last, false)
            } else if message.pre_vote {
                self.cast_pre_vote(caller.from, request).await?
            } else {
                self.cast_vote(caller.from, request).await?
            };
        drop(release);
        Ok(pb::VoteResponse {
            etcd_term: parts.guard.etcd_term(),
            ..answer.to_message()
        })
    }

    /// Tells a voter whether this member finds the leader gone.
    pub async fn leader_gone(
        &self,
        caller: &Caller,
        request: pb::LeaderGoneRequest,
    ) -> Result<pb::LeaderGoneResponse, PeerError> {
        self.admit_to_log(caller)?;
        let leader = vote_from_message(&request.leader.unwrap_or_default());
        let opinion = self.parts.suspicion.opinion(&self.parts.raft, leader).await;
        let opinion = opinion.ok_or_else(|| fatal("consensus has ended"))?;
        if opinion.verdict() == pb::Verdict::Gone {
            self.parts.hold.keep_out();
        }
        Ok(opinion)
    }

    /// Handles the leader's request to take over leadership.
    pub async fn transfer_leader(
        &self,
        caller: &Caller,
        request: pb::TransferLeaderRequest,
    ) -> Result<pb::TransferLeaderResponse, PeerError> {
        self.admit_to_log(caller)?;
        self.parts.guard.transfer(caller, &request).await?;
        if !self.parts.counters.is_running() {
            return Err(fatal("it can't take over the leadership"));
        }
        if !request.is_automatic {
            self.parts.candidacy.note_chosen();
        }
        let request =
            TransferLeaderRequest::<TypeConfig>::from_message(request).map_err(invalid)?;
        let answer = self.parts.raft.handle_transfer_leader(request).await;
        Ok(transfer_to_message(&answer.map_err(fatal)?))
    }

    /// The vote of the leader of the term before `term`, if this member follows that leader or is
    /// it. A candidate can take over only from that leader.
    async fn leader_before(&self, term: u64) -> Result<Option<Vote>, PeerError> {
        let own = current_vote(&self.parts.raft).await.map_err(fatal)?;
        let precedes = own.leader_id.term.checked_add(1) == Some(term);
        Ok((own.committed && precedes).then_some(own))
    }

    async fn cast_pre_vote(
        &self,
        candidate: u64,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        // openraft would answer it before a vote that is being synced, which the next term voids.
        let (is_late, term) = (self.backing.is_voting(), request.vote.leader_id.term);
        let mut answer = self.parts.raft.pre_vote(request).await.map_err(fatal)?;
        // A leader that has lost its quorum is unlikely to win, so it keeps no other candidate out.
        let has_led = answer.vote.committed && answer.vote.leader_id.voted_for == candidate;
        answer.vote_granted = answer.vote_granted
            && !is_late
            && (has_led || self.backing.grant_pre_vote(candidate, term));
        Ok(answer)
    }

    async fn cast_vote(
        &self,
        candidate: u64,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, PeerError> {
        let (_voting, term) = (self.backing.begin_vote(), request.vote.leader_id.term);
        let answer = self.parts.raft.vote(request).await.map_err(fatal)?;
        if answer.vote_granted {
            self.backing.back(candidate, term);
        }
        Ok(answer)
    }
}
