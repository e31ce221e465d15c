//! Checks at startup whether this member's data is an older copy, for example from a backup. Before
//! the member takes part in consensus, it asks the other voters for the last term and entry that it
//! acknowledged to them.
//!
//! A running voter responds within a round trip. This member then either exits, because it has lost
//! acknowledged data, or takes part in consensus. A voter that is down must not prevent an
//! election. So the member waits for a silent voter only as long as for any call, and hardly at all
//! if that voter refuses the connection, or if a leader calls.
//!
//! If all members have restarted, none of them remembers the acknowledgements, but their logs still
//! exist. If a running voter has a longer log than this member, the additional entries may be
//! committed: this member may have acknowledged them before it lost data. So for some time, this
//! member does not campaign, and does not vote for a candidate whose log is shorter than that
//! voter's.
//!
//! If an earlier run has exited on this data, the loss is certain, and neither wait has a time limit.
//! Once every voter has answered and none remembers the acknowledgements, the longest log has all
//! writes that still exist. So a cluster serves again after all its machines were reverted.
//!
//! The responses also reveal a second kind of older data, an outdated takeover. A voter with another
//! history counts as silent.

use super::term;
use crate::{
    apply::Raft,
    guard::{ConsensusPermit, Refusal, acknowledged},
    peer::{LeaderContact, PeerChannel, Peers, Purpose, ask_until_answered},
    status::stopped,
    types::{LogId, Node, Vote, codec::log_id_from_message},
    wal::LogStore,
};
use futures_util::future::join_all;
use openraft::raft::VoteRequest;
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal as pb;
use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep, sleep_until, timeout, timeout_at},
};

/// For this many election timeouts after startup, a running voter with a longer log is preferred as
/// the leader. If it has not been elected by then, it is assumed to be unelectable.
const PREFERENCE_ELECTIONS: u32 = 10;

/// The task that asks the other voters.
pub(crate) struct StartupCheck {
    pub(crate) member: u64,
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) log: LogStore,
    pub(crate) permit: Arc<ConsensusPermit>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) election_timeout: Duration,
    pub(crate) stop: watch::Receiver<bool>,
}

/// Another voter.
struct Voter {
    id: u64,
    channel: Arc<dyn PeerChannel>,
    /// The voter's vote and last entry, from its first response.
    first: Option<VoterLog>,
    /// The voters in its member list.
    listed: Vec<u64>,
    /// Whether its last answer has named a leader.
    has_leader: bool,
    /// Whether the last call has got neither an answer nor an error in time.
    is_silent: bool,
}

/// A voter's vote and the last entry in its log.
#[derive(Clone, Copy)]
struct VoterLog {
    vote: Option<pb::Vote>,
    end: Option<LogId>,
}

impl StartupCheck {
    /// Runs until all voters have answered and this member has caught up with them.
    pub(crate) async fn run(self) {
        let mut stop = self.stop.clone();
        tokio::select! {
            () = stopped(&mut stop) => {}
            // `None` means that this member is stopping. The reason has been reported already.
            _ = self.ask_all() => {}
        }
    }

    async fn ask_all(&self) -> Option<()> {
        let mut voters = self.voters().await?;
        if let Some(refusal) = self.permit.earlier_refusal() {
            return self.catch_up_with_all(&mut voters, refusal).await;
        }
        let begun = Instant::now();
        let limit = begun + self.peers.timing.startup_wait();
        let first = voters.iter_mut().map(|voter| self.until_answer(voter));
        if let Ok(answers) = timeout_at(limit, join_all(first)).await {
            answers.into_iter().collect::<Option<()>>()?;
        }
        self.wait_for_silent(&mut voters, begun).await?;
        self.adopt(&voters).await?;
        if !voters.iter().any(|voter| voter.has_leader) {
            term::raise_if_restored(&self.raft, &self.peers.guard).await?;
        }
        self.permit.grant();
        let preferred = begun + self.election_timeout * PREFERENCE_ELECTIONS;
        while self.is_pending(&voters) && Instant::now() < preferred {
            self.round_pause().await;
            let asked = join_all(voters.iter_mut().map(|voter| self.ask(voter))).await;
            asked.into_iter().collect::<Option<()>>()?;
            self.adopt(&voters).await?;
        }
        for voter in &voters {
            self.permit.set_ahead(voter.id, None);
        }
        let silent = voters.iter().filter(|voter| voter.first.is_none());
        let silent: Vec<String> = silent.map(|voter| format!("{:x}", voter.id)).collect();
        if silent.is_empty() {
            self.permit.settle();
        } else {
            let members = silent.join(",");
            tracing::info!(members, "startup check: no response from some members");
        }
        Some(())
    }

    /// A voter that only pauses may be the only one that remembers this member's acknowledgements.
    async fn wait_for_silent(&self, voters: &mut [Voter], begun: Instant) -> Option<()> {
        let asked = voters.iter_mut().map(|voter| self.while_silent(voter));
        tokio::select! {
            biased;
            answers = join_all(asked) => answers.into_iter().collect(),
            () = self.permit.leader_called() => Some(()),
            () = sleep_until(begun + self.peers.timing.request()) => Some(()),
        }
    }

    /// The check for data that is known to be an older copy.
    async fn catch_up_with_all(&self, voters: &mut [Voter], refusal: Refusal) -> Option<()> {
        tracing::warn!("startup check: waiting until all other voters answer, because {refusal}");
        let answers = join_all(voters.iter_mut().map(|voter| self.until_log(voter))).await;
        answers.into_iter().collect::<Option<()>>()?;
        let was_asked = |id: &u64| *id == self.member || voters.iter().any(|it| it.id == *id);
        if !voters.iter().flat_map(|it| &it.listed).all(was_asked) {
            // A voter that was added after the copy was made may have the only newer log.
            self.peers.guard.stop(refusal);
            return None;
        }
        self.peers.guard.record_rollback()?;
        self.adopt(voters).await?;
        self.permit.grant();
        let longest = voters.iter().filter_map(|voter| voter.first?.end).max();
        while acknowledged::own(&self.log).await.ok()?.last < longest {
            self.round_pause().await;
        }
        for voter in voters {
            self.permit.set_ahead(voter.id, None);
        }
        self.permit.settle();
        self.peers.guard.lift_earlier_refusal();
        Some(())
    }

    /// A voter with a stalled disk answers, but doesn't report its log.
    async fn until_log(&self, voter: &mut Voter) -> Option<()> {
        loop {
            self.until_answer(voter).await?;
            if voter.first.take_if(|it| it.end.is_none()).is_none() {
                return Some(());
            }
            self.round_pause().await;
        }
    }

    fn round_pause(&self) -> Sleep {
        sleep(self.peers.timing.tick())
    }

    /// Whether answers are still missing, or a running voter has a longer log.
    fn is_pending(&self, voters: &[Voter]) -> bool {
        let silent = voters.iter().any(|voter| voter.first.is_none());
        self.permit.is_behind() || silent && !self.leader_contact.is_recent()
    }

    /// The other voters.
    async fn voters(&self) -> Option<Vec<Voter>> {
        let member = self.member;
        let others = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            let others = membership.voter_ids().filter(|id| *id != member);
            let nodes = others.filter_map(|id| Some((id, membership.get_node(&id)?.clone())));
            nodes.collect::<Vec<(u64, Node)>>()
        });
        let others = others.await.ok()?;
        let voter = |(id, node): (u64, Node)| Voter {
            id,
            channel: self.peers.channel(id, &node.peer_urls, Purpose::Control),
            first: None,
            listed: Vec::new(),
            has_leader: false,
            is_silent: true,
        };
        Some(others.into_iter().map(voter).collect())
    }

    async fn until_answer(&self, voter: &mut Voter) -> Option<()> {
        loop {
            let pause = self.round_pause();
            self.ask(voter).await?;
            if voter.first.is_some() {
                return Some(());
            }
            pause.await;
        }
    }

    async fn while_silent(&self, voter: &mut Voter) -> Option<()> {
        while voter.is_silent {
            self.ask(voter).await?;
        }
        Some(())
    }

    /// Asks one voter. Returns `None` if this member is stopping.
    async fn ask(&self, voter: &mut Voter) -> Option<()> {
        let (timing, channel) = (self.peers.timing, &voter.channel);
        let answer = ask_until_answered(timing, || channel.members(pb::MembersRequest::default()));
        let guard = &self.peers.guard;
        let answer = timeout(timing.lease(), answer).await;
        voter.is_silent = answer.is_err();
        let answer = match answer {
            Ok(Ok(answer)) if guard.members_answer(&answer).ok()? => answer,
            _ => {
                // This voter can't be elected either.
                self.permit.set_ahead(voter.id, None);
                return Some(());
            }
        };
        guard
            .has_kept(answer.caller_acknowledged.as_ref())
            .await
            .ok()?;
        let own = acknowledged::own(&self.log).await.ok()?;
        voter.has_leader = answer.leader != 0;
        let listed = answer.members.iter().filter(|it| !it.is_learner);
        voter.listed = listed.filter_map(|it| Some(it.node.as_ref()?.id)).collect();
        let first = voter.first.get_or_insert(VoterLog {
            vote: answer.vote,
            end: answer.last.as_ref().map(log_id_from_message),
        });
        let end = first.end.filter(|end| Some(*end) > own.last);
        self.permit.set_ahead(voter.id, end);
        Some(())
    }

    /// Records the newest vote that the other voters have reported, without sending it to anyone.
    /// This member may have voted in that term before it lost its data, and must not vote twice.
    /// Recording the vote raises this member's term, so call this only after the answers have been
    /// compared with this member's log.
    async fn adopt(&self, voters: &[Voter]) -> Option<()> {
        let votes = voters.iter().filter_map(|voter| {
            let vote = voter.first?.vote?;
            // A vote for this member means that it campaigned in that term, and it must not do so
            // again. So record a vote for the responding voter instead.
            let is_own = vote.node_id == self.member;
            Some((vote.term, if is_own { voter.id } else { vote.node_id }))
        });
        let own = acknowledged::own(&self.log).await.ok()?;
        let Some((term, candidate)) = votes.max().filter(|(term, _)| *term > own.term) else {
            return Some(());
        };
        // After a start, openraft refuses votes as if the last leader had just been heard. Only a
        // request in that leader's name is exempt.
        let member = self.member;
        let unheard_leader = self.raft.with_raft_state(move |state| {
            let is_unheard = state.last_leader_contact().is_none();
            Some(*state.vote_ref()).filter(|vote| is_unheard && vote.leader_id.voted_for != member)
        });
        let mut request = VoteRequest::new(Vote::new(term, candidate), own.last);
        request.leadership_transfer_from = unheard_leader.await.ok()?;
        self.raft.vote(request).await.ok().map(drop)
    }
}
