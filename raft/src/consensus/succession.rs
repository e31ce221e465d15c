//! Starts an election as soon as a quorum finds the leader's process gone (ADR 0051).
//!
//! When the leader's calls to this member have ended, this member probes the leader's port, and polls
//! the other voters for what they find. If `poll` chooses this member, it campaigns as in a leadership
//! transfer. The evidence may be wrong, so every vote waits for the hold. If anything fails, the
//! election timer takes over.

use super::{context::Context, election_timer::campaign_order, poll::Poll};
use crate::{
    apply::Raft,
    hold::Leader,
    peer::{Evidence, Peers, Presence, Purpose},
    status::stopped,
    types::codec::vote_to_message,
};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use openraft::{async_runtime::watch::WatchReceiver as _, raft::TransferLeaderRequest};
use sternpost_proto::internal::{LeaderGoneRequest, LeaderGoneResponse};
use tokio::{
    sync::watch,
    time::{Sleep, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

/// The leader is gone once this many probes in a row have found its port closed. A proxy that resets
/// its connections may hit one.
const CLOSED_PROBES: u32 = 3;

/// The task that starts early elections.
pub(crate) struct Succession {
    pub(crate) context: Context,
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
}

impl Succession {
    /// Runs until stopped.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = stopped(&mut stop) => {}
            () = self.watch_calls() => {}
        }
    }

    async fn watch_calls(&self) {
        let suspicion = &self.context.suspicion;
        let (mut calls, mut review) = (suspicion.calls(), None);
        loop {
            calls.mark_unchanged();
            if let Some(leader) = suspicion.suspect() {
                let attempt = async {
                    tokio::select! {
                        biased;
                        () = self.probe(leader, &mut review) => {}
                        _ = self.succeed(leader) => {}
                    }
                };
                let has_call = tokio::select! {
                    biased;
                    _ = calls.changed() => true,
                    _ = timeout(self.context.timing().lease(), attempt) => false,
                };
                suspicion.set_evidence(None);
                if has_call {
                    continue;
                }
            }
            // The sender lives as long as `self`.
            let _ = calls.changed().await;
        }
    }

    fn pause(&self) -> Sleep {
        sleep(self.context.timing().shortest_hold() / 5)
    }

    /// Keeps the evidence about the leader current, for as long as this member is in its term.
    async fn probe(&self, leader: Leader, review: &mut Option<AbortOnDropHandle<()>>) {
        let mut closed = 0;
        while self.context.counters.term() <= leader.vote.leader_id.term {
            let probed = self.context.transport.probe(self.peers.caller(leader.id()));
            let evidence = match probed.await {
                Presence::Unknown => None,
                it if it.is_process(leader) => Some(Evidence::Runs),
                Presence::Closed | Presence::Answers { .. } => Some(Evidence::Gone),
            };
            closed = if evidence == Some(Evidence::Gone) {
                closed + 1
            } else {
                0
            };
            if closed == CLOSED_PROBES {
                let member = format!("{:x}", leader.id());
                tracing::info!(member, "the leader's peer port is closed");
                *review = Some(AbortOnDropHandle::new(tokio::spawn(self.review(leader))));
            }
            let evidence = evidence.filter(|it| *it == Evidence::Runs || closed >= CLOSED_PROBES);
            self.context
                .suspicion
                .set_evidence(evidence.map(|it| (leader.vote, it)));
            self.pause().await;
        }
    }

    /// Finds out later whether a running leader was replaced. The network would do that again.
    fn review(&self, leader: Leader) -> impl Future<Output = ()> + use<> {
        let (context, caller) = (self.context.clone(), self.peers.caller(leader.id()));
        async move {
            sleep(context.timing().lease()).await;
            if context.counters.term() > leader.vote.leader_id.term
                && context.transport.probe(caller).await.is_process(leader)
            {
                tracing::warn!(
                    member = format!("{:x}", leader.id()),
                    "a running leader was replaced because the network rejected its connections; \
                     elections wait for the election timeout for a while"
                );
                context.suspicion.distrust_evidence();
            }
        }
    }

    /// Campaigns once the poll has chosen this member. `None` if it can't.
    async fn succeed(&self, leader: Leader) -> Option<()> {
        let (context, member) = (&self.context, self.context.identity.member_id);
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let order = campaign_order(membership.voter_ids().collect(), leader.vote);
        order.contains(&member).then_some(())?;
        let mut opinions = stream::select_all(order.iter().map(|id| {
            let urls = membership.get_node(id).map(|it| it.peer_urls.as_slice());
            self.opinions(*id, urls.unwrap_or_default(), leader)
        }));
        let voters = membership.get_joint_config().clone();
        let mut poll = Poll::new(member, voters, order, context.timing().shortest_hold());
        loop {
            let (voter, opinion) = opinions.next().await?;
            if poll.note(voter, opinion) {
                break;
            }
        }
        let _release = context.follower_hold.release(leader.vote).await?;
        let term = leader.vote.leader_id.term + 1;
        tracing::info!(term, "a quorum finds the leader gone; starting an election");
        context.candidacy.campaign_early(term);
        // Unlike a plain election, this does nothing if the vote has changed meanwhile.
        let request = TransferLeaderRequest::new(leader.vote, member, None);
        self.raft.handle_transfer_leader(request).await.ok()?.ok()
    }

    /// Asks one voter again and again. A voter that refuses the call is undecided, and no candidate.
    fn opinions(
        &self,
        voter: u64,
        urls: &[String],
        leader: Leader,
    ) -> BoxStream<'_, (u64, LeaderGoneResponse)> {
        let is_other = voter != self.context.identity.member_id;
        let channel = is_other.then(|| self.peers.channel(voter, urls, Purpose::Control));
        let request = LeaderGoneRequest {
            leader: Some(vote_to_message(&leader.vote)),
        };
        Box::pin(stream::unfold(channel, move |channel| async move {
            self.pause().await;
            let opinion = match &channel {
                Some(channel) => channel.leader_gone(request).await.ok(),
                None => {
                    self.context
                        .suspicion
                        .opinion(&self.raft, leader.vote)
                        .await
                }
            };
            Some(((voter, opinion.unwrap_or_default()), channel))
        }))
    }
}
