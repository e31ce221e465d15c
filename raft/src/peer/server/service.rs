//! The gRPC service `Peer`: reads the metadata, calls the endpoint, and converts errors to
//! statuses.

use super::endpoint::Endpoint;
use crate::peer::{
    transport::{Incoming, MESSAGE_BYTES_MAX, PeerError},
    wire::{
        caller::{Caller, read_history},
        errors::incoming,
        repeated,
    },
};
use futures_util::StreamExt as _;
use sternpost_proto::internal::{
    self as pb,
    peer_server::{Peer, PeerServer},
};
use tonic::{Request, Response, Status, Streaming};

/// The gRPC service on the peer port.
#[derive(Clone)]
pub struct PeerService {
    endpoint: Endpoint,
}

impl PeerService {
    /// Returns the gRPC service with its limits set, ready to be added to a server.
    pub fn new(endpoint: Endpoint) -> PeerServer<Self> {
        PeerServer::new(Self { endpoint })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// A stream of responses to a peer.
type Outgoing<T> = futures_util::stream::BoxStream<'static, Result<T, Status>>;

fn outgoing<T: Send + 'static>(
    messages: Result<Incoming<'static, T>, PeerError>,
) -> Result<Response<Outgoing<T>>, Status> {
    let messages = messages?.map(|message| message.map_err(Status::from));
    Ok(Response::new(Box::pin(messages)))
}

impl PeerService {
    fn open<T>(&self, request: Request<T>) -> Result<(Caller, T), Status> {
        let caller = self.endpoint.admit_metadata(request.metadata())?;
        Ok((caller, request.into_inner()))
    }

    fn admit_leader<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = Caller::read(request.metadata())?;
        let history = read_history(request.metadata())?;
        self.endpoint.admit_leader(&caller, &history)?;
        Ok(caller)
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = Outgoing<pb::AppendResponse>;
    type AppendOneStream = Outgoing<pb::AppendResponse>;
    type ReadIndexStream = Outgoing<pb::ReadIndexResponse>;
    type SnapshotStream = Outgoing<pb::SnapshotProgress>;
    type ProposeStream = Outgoing<pb::ForwardedRefusals>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (caller, requests) = (self.admit_leader(&request)?, request.into_inner());
        outgoing(self.endpoint.append(&caller, incoming(requests)))
    }

    async fn append_one(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendOneStream>, Status> {
        let call = self
            .endpoint
            .open_leaders_call(&self.admit_leader(&request)?)?;
        let endpoint = self.endpoint.clone();
        let answer = move |caller, request| {
            let _open = &call;
            let endpoint = endpoint.clone();
            async move { endpoint.append_one(&caller, request).await }
        };
        repeated::serve(request, answer).await
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let (caller, request) = self.open(request)?;
        let answer = self.endpoint.vote(&caller, request).await?;
        Ok(Response::new(answer))
    }

    async fn leader_gone(
        &self,
        request: Request<pb::LeaderGoneRequest>,
    ) -> Result<Response<pb::LeaderGoneResponse>, Status> {
        let (caller, request) = self.open(request)?;
        let answer = self.endpoint.leader_gone(&caller, request).await?;
        Ok(Response::new(answer))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let (caller, request) = self.open(request)?;
        let answer = self.endpoint.transfer_leader(&caller, request).await?;
        Ok(Response::new(answer))
    }

    async fn reach(
        &self,
        request: Request<pb::ReachRequest>,
    ) -> Result<Response<pb::ReachResponse>, Status> {
        let (caller, request) = self.open(request)?;
        let answer = self.endpoint.reach(&caller, request).await?;
        Ok(Response::new(answer))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotUpload>>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let (caller, upload) = (self.admit_leader(&request)?, request.into_inner());
        outgoing(self.endpoint.snapshot(&caller, incoming(upload)))
    }

    async fn propose(
        &self,
        request: Request<Streaming<pb::ForwardedProposals>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        let (caller, proposals) = self.open(request)?;
        outgoing(self.endpoint.propose(&caller, incoming(proposals)))
    }

    async fn read_index(
        &self,
        request: Request<Streaming<pb::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        self.endpoint.admit_metadata(request.metadata())?;
        let endpoint = self.endpoint.clone();
        let answer = move |caller, request| {
            let endpoint = endpoint.clone();
            async move { endpoint.read_index(&caller, request).await }
        };
        repeated::serve(request, answer).await
    }

    async fn members(
        &self,
        request: Request<pb::MembersRequest>,
    ) -> Result<Response<pb::MembersResponse>, Status> {
        // The caller compares the histories, by the one in the answer.
        let caller = Caller::read(request.metadata())?;
        let answer = self.endpoint.members(&caller, request.into_inner()).await?;
        Ok(Response::new(answer))
    }
}
