//! The calls of Sternpost's peer protocol, as raft messages to an etcd member.

use super::{
    export::export,
    replicate::{Pending, replicate},
};
use crate::{codec::entry, link::Link};
use bytes::Bytes;
use futures_util::{StreamExt as _, future::ready, stream::BoxStream};
use std::sync::Arc;
use sternpost_proto::{
    etcdlog::{Entry, Message, MessageType},
    internal::{self as pb, ForwardedReason},
};
use sternpost_raft::peer::{Call, Incoming, NoTransport, PeerChannel, PeerError};
use sternpost_storage::ReadHandle;
use tokio::sync::broadcast::error::RecvError;

pub(crate) struct EtcdChannel(pub(crate) Arc<Link>);

impl EtcdChannel {
    /// Sends a request, and waits for the first response that `is_answer` accepts.
    async fn ask(
        &self,
        request: Message,
        is_answer: impl Fn(&Message) -> bool,
    ) -> Result<Message, PeerError> {
        let mut responses = self.0.responses.subscribe();
        self.0.send(request)?;
        loop {
            match responses.recv().await {
                Ok(response) if is_answer(&response) => return Ok(response),
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return Err(PeerError::TimedOut),
            }
        }
    }

    async fn ask_vote(&self, request: pb::VoteRequest) -> Result<pb::VoteResponse, PeerError> {
        let (vote, last) = (
            request.vote.unwrap_or_default(),
            request.last.unwrap_or_default(),
        );
        let (asks, answers) = if request.pre_vote {
            (MessageType::MsgPreVote, MessageType::MsgPreVoteResp)
        } else {
            (MessageType::MsgVote, MessageType::MsgVoteResp)
        };
        let message = Message {
            r#type: asks.into(),
            term: vote.term,
            index: last.index,
            log_term: last.term,
            context: if request.leadership_transfer {
                Bytes::from_static(crate::codec::frame::TRANSFER)
            } else {
                Bytes::new()
            },
            ..Message::default()
        };
        let is_answer =
            |it: &Message| it.r#type() == answers && (it.reject || it.term == vote.term);
        let answer = self.ask(message, is_answer).await?;
        // etcd doesn't say whom it has voted for. Any other member serves to report its term.
        let theirs = pb::Vote {
            term: answer.term,
            node_id: self.0.id(),
            committed: false,
        };
        Ok(pb::VoteResponse {
            vote: Some(if answer.reject { theirs } else { vote }),
            granted: !answer.reject,
            ..pb::VoteResponse::default()
        })
    }

    /// Tells the member to campaign, once it has the leader's last entry.
    async fn hand_over(&self, request: pb::TransferLeaderRequest) -> Result<(), PeerError> {
        let (term, last) = (
            request.from.unwrap_or_default().term,
            request.last.unwrap_or_default(),
        );
        let mut acks = self.0.acks.subscribe();
        let caught_up = acks.wait_for(|acks| acks.term == term && acks.matched >= last.index);
        caught_up.await.map(drop).map_err(|_| PeerError::TimedOut)?;
        self.0.send(Message {
            r#type: MessageType::MsgTimeoutNow.into(),
            term,
            ..Message::default()
        })
    }
}

/// Sends proposals to an etcd leader. Returns the refusals if they were not sent.
///
/// etcd itself sends proposals without a term. With one, a member in any other term drops them. So
/// they are fenced as with a Sternpost leader, and can safely be sent again to the next one.
fn propose(link: &Link, batch: &pb::ForwardedProposals) -> Option<pb::ForwardedRefusals> {
    let entries = batch.proposals.iter().map(|proposal| {
        entry::request_of(&proposal.command, batch.term).map(|data| Entry {
            data,
            ..Entry::default()
        })
    });
    let reason = match entries.collect::<Result<Vec<_>, _>>() {
        // etcd crashes on a proposal without entries.
        Ok(entries) if !entries.is_empty() => {
            let message = Message {
                r#type: MessageType::MsgProp.into(),
                term: batch.term,
                entries,
                ..Message::default()
            };
            link.send(message)
                .err()
                .map(|_| ForwardedReason::NotLeader)?
        }
        _ => ForwardedReason::Invalid,
    };
    let refusals = batch.proposals.iter().map(|proposal| pb::ForwardedRefusal {
        id: proposal.id,
        reason: reason.into(),
    });
    Some(pb::ForwardedRefusals {
        refusals: refusals.collect(),
    })
}

impl PeerChannel for EtcdChannel {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        Box::pin(ready(if self.0.status.borrow().is_active {
            Ok(replicate(self.0.clone(), requests))
        } else {
            Err(PeerError::Unreachable("no connection".into()))
        }))
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        Box::pin(async move {
            let mut sent = Pending::send(&self.0, &request)?;
            sent.answer(&self.0, &mut self.0.acks.subscribe()).await
        })
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        Box::pin(self.ask_vote(request))
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        Box::pin(async move {
            if request.to == self.0.id() {
                self.hand_over(request).await?;
            }
            Ok(pb::TransferLeaderResponse::default())
        })
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        NoTransport.snapshot(upload)
    }

    fn export(&self, vote: pb::Vote, reads: &ReadHandle) -> Option<Call<'_, pb::Vote>> {
        Some(Box::pin(export(&self.0, vote, reads.view())))
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        let link = self.0.clone();
        let refusals = proposals.filter_map(move |batch| ready(propose(&link, &batch).map(Ok)));
        Box::pin(ready(Ok(refusals.boxed())))
    }

    fn read_index(&self, _: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        Box::pin(async move {
            // Longer than the contexts of etcd members, so that none of theirs is equal.
            let context = Entry {
                data: rand::random::<[u8; 16]>().to_vec().into(),
                ..Entry::default()
            };
            let request = Message {
                r#type: MessageType::MsgReadIndex.into(),
                entries: vec![context.clone()],
                ..Message::default()
            };
            let is_answer =
                |it: &Message| it.entries.first().is_some_and(|it| it.data == context.data);
            let Message { term, index, .. } = self.ask(request, is_answer).await?;
            Ok(pb::ReadIndexResponse {
                read: Some(pb::LogId { term, index }),
                ..pb::ReadIndexResponse::default()
            })
        })
    }

    /// etcd doesn't report what the caller has acknowledged. Its heartbeats reveal an older copy.
    fn members(&self, _: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        Box::pin(ready(Ok(pb::MembersResponse::default())))
    }
}
