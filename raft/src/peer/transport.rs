//! The interface to other members: one channel for each member and purpose, the calls
//! on it, and their errors.

use crate::{
    guard::{Caller, Guard},
    hold::Leader,
};
use futures_util::{future::BoxFuture, stream::BoxStream};
use std::sync::{Arc, Weak};
use sternpost_proto::internal as pb;
use sternpost_storage::ReadHandle;
use thiserror::Error;

/// The maximum size of one message on the peer port. The log store puts at most 1 MiB of entries
/// into a message, unless a single entry is larger. Even the largest configurable request size is
/// far below this maximum.
pub const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// The purpose of a connection. Each purpose has a separate connection, so that no large message
/// can delay a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Log entries.
    Replication,
    /// Heartbeats, votes and read indexes: small and urgent.
    Control,
    /// Snapshots.
    Snapshot,
    /// Proposals forwarded by a follower.
    Proposals,
    /// Calls that are not part of raft, such as probes and lease renewals.
    Duties,
}

/// Describes a connection to make: the caller, the called member and its URLs, and the purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The caller and the called member.
    pub caller: Caller,
    /// The member's peer URLs, tried in turn.
    pub urls: Vec<String>,
    /// The purpose of the connection.
    pub purpose: Purpose,
}

/// What a probe finds at the address of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The member answers.
    Answers {
        /// When its process began.
        started_unix_nanos: u64,
    },
    /// The connection is refused or closed, or reaches something else.
    Closed,
    /// The attempt says nothing about the member.
    Unknown,
}

impl Presence {
    /// Whether the process that has led still answers.
    pub(crate) fn is_process(self, leader: Leader) -> bool {
        let started_unix_nanos = leader.started_unix_nanos;
        self == Self::Answers { started_unix_nanos }
    }
}

/// Connects to other members.
pub trait Transport: Send + Sync + 'static {
    /// Creates a channel to a member. It connects on first use, and reconnects as needed. Called on
    /// the raft thread's runtime.
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel>;

    /// Keeps the connections to the member `caller.to` open while the future runs. From now on, all
    /// channels to the member reconnect to `urls`.
    fn keep(&self, _caller: Caller, _urls: &[String]) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Finds out whether a process of the member `caller.to` runs. The caller sets the deadline.
    fn probe(&self, _caller: Caller) -> BoxFuture<'static, Presence> {
        Box::pin(std::future::ready(Presence::Unknown))
    }

    /// Makes all later calls name this member's history. A strong reference would keep the store open.
    fn set_guard(&self, _guard: Weak<Guard>) {}

    /// Whether the cluster may have etcd members.
    fn is_mixed(&self) -> bool {
        false
    }
}

/// A stream of messages from a peer.
pub type Incoming<'a, T> = BoxStream<'a, Result<T, PeerError>>;
/// The result of a call.
pub type Call<'a, T> = BoxFuture<'a, Result<T, PeerError>>;

/// A channel to one member. Each method is an RPC of the `Peer` service. The caller sets the
/// deadlines. Dropping a call cancels it.
pub trait PeerChannel: Send + Sync + 'static {
    /// Replicates entries. The answers come in the order of the requests.
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>>;

    /// Sends one heartbeat.
    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse>;

    /// Requests a vote or a pre-vote.
    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse>;

    /// Asks the member whether it finds the leader gone. Channels of mixed clusters refuse this.
    fn leader_gone(&self, _request: pb::LeaderGoneRequest) -> Call<'_, pb::LeaderGoneResponse> {
        let error = PeerError::Refused("the member takes part in no early election".into());
        Box::pin(std::future::ready(Err(error)))
    }

    /// Asks the member to take over leadership.
    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse>;

    /// Asks the member which members it can reach. Channels to etcd members refuse this.
    fn reach(&self, _request: pb::ReachRequest) -> Call<'_, pb::ReachResponse> {
        let error = PeerError::Refused("the member can't report its connections".into());
        Box::pin(std::future::ready(Err(error)))
    }

    /// Sends a snapshot.
    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>>;

    /// Sends the newest state to a member that can't read Sternpost's snapshots, and returns that
    /// member's vote. `None` if the member takes [`Self::snapshot`].
    fn export(&self, _vote: pb::Vote, _reads: &ReadHandle) -> Option<Call<'_, pb::Vote>> {
        None
    }

    /// Sends proposals to the leader.
    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>>;

    /// Requests the read index from the leader.
    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse>;

    /// Requests the list of members.
    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse>;
}

/// What to tell the operator if a server on a peer URL doesn't speak our peer protocol.
pub(super) const FOREIGN_SERVER: &str = "the peer is not a Sternpost member and probably runs etcd, but this member is not in \
     mixed mode: switch the peer to Sternpost too, unless this member has lost its data";

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PeerError {
    /// There is no connection. The member has not received the call.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The connection broke, or the member failed. The member may have received the call.
    #[error("{0}")]
    Broken(String),
    /// There was no answer in time.
    #[error("no answer in time")]
    TimedOut,
    /// The member belongs to another cluster.
    #[error("refused: {0}")]
    OtherCluster(String),
    /// The member refuses the call, for example because its ID or the protocol version differs.
    #[error("refused: {0}")]
    Refused(String),
    /// The server at the peer URL doesn't speak our peer protocol.
    #[error("refused: {FOREIGN_SERVER}")]
    ForeignServer,
    /// The cluster has permanently removed this member.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// Like `Removed`, but that cluster lacks writes of this member.
    #[error("the member has been permanently removed from a cluster that lacks some of its writes")]
    RemovedWithWrites,
}

/// A transport for a member that has no peers. It can't reach any other member.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn channel(&self, _route: Route) -> Arc<dyn PeerChannel> {
        Arc::new(Self)
    }
}

fn no_transport<T>() -> Call<'static, T>
where
    T: Send + 'static,
{
    let error = PeerError::Unreachable("no peer transport".into());
    Box::pin(std::future::ready(Err(error)))
}

impl PeerChannel for NoTransport {
    fn append(
        &self,
        _: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        no_transport()
    }

    fn append_one(&self, _: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        no_transport()
    }

    fn vote(&self, _: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        no_transport()
    }

    fn transfer_leader(
        &self,
        _: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        no_transport()
    }

    fn snapshot(
        &self,
        _: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        no_transport()
    }

    fn propose(
        &self,
        _: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        no_transport()
    }

    fn read_index(&self, _: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        no_transport()
    }

    fn members(&self, _: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        no_transport()
    }
}
