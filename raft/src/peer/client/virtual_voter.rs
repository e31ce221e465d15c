//! The channel to the virtual voter of a membership change (see `types::etcd_change`). It is
//! unreachable until this member has applied the change, and then agrees to everything.

use crate::{
    peer::transport::{Call, Incoming, NoTransport, PeerChannel, PeerError},
    types::etcd_change::is_change_applied,
};
use futures_util::{StreamExt as _, stream::BoxStream};
use sternpost_proto::internal::{self as pb, append_response::Outcome};
use sternpost_storage::ReadHandle;

pub(super) struct VirtualVoter {
    pub(super) urls: Vec<String>,
    pub(super) reads: ReadHandle,
}

impl VirtualVoter {
    fn answer<T: Send + 'static>(&self, answer: T) -> Call<'static, T> {
        let answer = if is_change_applied(&self.urls, &self.reads.view()) {
            Ok(answer)
        } else {
            Err(PeerError::Unreachable("the change is not applied".into()))
        };
        Box::pin(std::future::ready(answer))
    }
}

fn matched(request: &pb::AppendRequest) -> pb::AppendResponse {
    let last = request.entries.last();
    let log_id = last.map_or(request.previous, |entry| entry.log_id);
    pb::AppendResponse {
        outcome: Some(Outcome::Matched(pb::Matched { log_id })),
        ..pb::AppendResponse::default()
    }
}

impl PeerChannel for VirtualVoter {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        self.answer(requests.map(|request| Ok(matched(&request))).boxed())
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        self.answer(matched(&request))
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        self.answer(pb::VoteResponse {
            vote: request.vote,
            granted: true,
            ..pb::VoteResponse::default()
        })
    }

    fn transfer_leader(
        &self,
        _: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        self.answer(pb::TransferLeaderResponse::default())
    }

    fn export(&self, vote: pb::Vote, _: &ReadHandle) -> Option<Call<'_, pb::Vote>> {
        Some(self.answer(vote))
    }

    fn members(&self, _: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        Box::pin(std::future::ready(Ok(pb::MembersResponse::default())))
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        NoTransport.snapshot(upload)
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        NoTransport.propose(proposals)
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        NoTransport.read_index(request)
    }
}
