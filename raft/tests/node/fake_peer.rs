//! A scripted peer for a real member 1.

use crate::nodes::identity;
use futures_util::{StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};
use sternpost_proto::internal::{self as pb, append_response::Outcome};
use sternpost_raft::peer::{Call, Incoming, NoTransport, PeerChannel, PeerError, Route, Transport};

/// Answers for every other member.
#[derive(Clone, Default)]
pub struct FakePeer(pub Arc<PeerState>);

#[derive(Default)]
pub struct PeerState {
    /// The members that can't be reached.
    pub silent: Mutex<Vec<u64>>,
    /// The answers to heartbeats wait while a test holds this lock.
    pub heartbeats: tokio::sync::RwLock<()>,
    /// The peer grants votes, so member 1 can lead.
    pub grants_votes: AtomicBool,
    /// The terms in which the peer was asked for a vote.
    pub asked_in: Mutex<Vec<u64>>,
    /// The peer reports a conflict for every append, as if it had lost the entries that it
    /// acknowledged.
    pub has_lost_log: AtomicBool,
    /// The peer answers heartbeats, but acknowledges no entries.
    pub is_log_stalled: AtomicBool,
    /// The number of times that entries were sent to the peer.
    pub appends: AtomicUsize,
    /// The last acknowledgement that the peer has received from member 1. The peer reports it in
    /// the `Members` RPC. If it is `None`, that RPC fails.
    pub last_ack: Mutex<Option<pb::Acknowledged>>,
    /// The vote that the peer reports in the `Members` RPC.
    pub vote: Mutex<Option<pb::Vote>>,
    /// The last entry and the history that the peer reports there.
    pub last: Mutex<Option<pb::LogId>>,
    pub history: Mutex<Option<pb::History>>,
    /// The peer's read index. If it is `None`, that RPC fails.
    pub read: Mutex<Option<pb::LogId>>,
}

impl Transport for FakePeer {
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel> {
        if self.0.silent.lock().contains(&route.caller.to) {
            Arc::new(NoTransport)
        } else {
            Arc::new(self.clone())
        }
    }
}

fn ready<T: Send + 'static>(answer: Result<T, PeerError>) -> Call<'static, T> {
    Box::pin(std::future::ready(answer))
}

fn unreachable<T: Send + 'static>() -> Call<'static, T> {
    ready(Err(PeerError::Unreachable(
        "no process is listening".into(),
    )))
}

impl PeerState {
    fn answer(&self, request: &pb::AppendRequest) -> pb::AppendResponse {
        let last = request.entries.last().and_then(|entry| entry.log_id);
        let outcome = match request.previous {
            Some(previous) if self.has_lost_log.load(Ordering::Relaxed) => {
                Outcome::Conflict(previous)
            }
            previous => Outcome::Matched(pb::Matched {
                log_id: last.or(previous),
            }),
        };
        pb::AppendResponse {
            outcome: Some(outcome),
            ..pb::AppendResponse::default()
        }
    }
}

impl PeerChannel for FakePeer {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        let parts = self.0.clone();
        let answers = requests.then(move |request| {
            parts.appends.fetch_add(1, Ordering::Relaxed);
            if parts.is_log_stalled.load(Ordering::Relaxed) {
                Box::pin(std::future::pending())
            } else {
                ready(Ok(parts.answer(&request)))
            }
        });
        ready(Ok(answers.boxed()))
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        Box::pin(async move {
            drop(self.0.heartbeats.read().await);
            Ok(self.0.answer(&request))
        })
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        (self.0.asked_in.lock()).extend(request.vote.map(|it| it.term));
        if !self.0.grants_votes.load(Ordering::Relaxed) {
            return unreachable();
        }
        ready(Ok(pb::VoteResponse {
            vote: request.vote,
            granted: true,
            ..Default::default()
        }))
    }

    fn transfer_leader(
        &self,
        _: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        unreachable()
    }

    fn snapshot(
        &self,
        _: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        unreachable()
    }

    fn propose(
        &self,
        _: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        unreachable()
    }

    fn read_index(&self, _: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        match *self.0.read.lock() {
            None => unreachable(),
            read => ready(Ok(pb::ReadIndexResponse {
                read,
                ..Default::default()
            })),
        }
    }

    fn members(&self, _: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        let Some(acknowledged) = *self.0.last_ack.lock() else {
            return unreachable();
        };
        ready(Ok(pb::MembersResponse {
            cluster_id: identity().cluster_id,
            caller_acknowledged: Some(acknowledged),
            vote: *self.0.vote.lock(),
            last: *self.0.last.lock(),
            history: self.0.history.lock().clone(),
            ..Default::default()
        }))
    }
}
