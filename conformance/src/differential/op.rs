//! The operations of a differential run, and their responses.

use super::users::{AuthRequest, AuthResponse};
use crate::history::event::revision as revision_of;
use bytes::Bytes;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::Event;

/// One RPC of each kind (unary or streaming). They test the server's check of the
/// `client-api-version` metadata, which runs before the method's handler.
#[derive(Clone, Copy, Debug)]
pub enum RpcKind {
    /// Unary.
    Range,
    /// Server streaming.
    RangeStream,
    /// Bidirectional streaming.
    Watch,
    /// Bidirectional streaming with a response for each request.
    KeepAlive,
}

/// An operation that both servers execute.
#[derive(Clone, Debug)]
pub enum Op {
    /// KV.Put.
    Put(pb::PutRequest),
    /// KV.Range.
    Range(pb::RangeRequest),
    /// KV.RangeStream.
    RangeStream(pb::RangeRequest),
    /// KV.DeleteRange.
    Delete(pb::DeleteRangeRequest),
    /// KV.Txn.
    Txn(pb::TxnRequest),
    /// KV.Compact.
    Compact(pb::CompactionRequest),
    /// A call with a `client-api-version` that is not UTF-8.
    BadClientVersion(RpcKind, pb::RangeRequest),
    /// KV.Range with the metadata that makes the call fail if the member has no leader.
    RequireLeader(pb::RangeRequest),
    /// Lease.LeaseGrant with an id that the client chooses.
    Grant(pb::LeaseGrantRequest),
    /// Lease.LeaseGrant with this TTL and an id that the server chooses. The lease is revoked
    /// immediately.
    GrantAny(i64),
    /// Lease.LeaseRevoke.
    Revoke(pb::LeaseRevokeRequest),
    /// Lease.LeaseTimeToLive.
    TimeToLive(pb::LeaseTimeToLiveRequest),
    /// Lease.LeaseLeases.
    Leases,
    /// Lease.LeaseKeepAlive with these ids on one stream.
    KeepAlive(Vec<i64>),
    /// Maintenance.HashKV.
    HashKv(i64),
    /// Maintenance.Alarm.
    Alarm(pb::AlarmRequest),
    /// Maintenance.Hash.
    Hash,
    /// Maintenance.Status.
    Status,
    /// Maintenance.MoveLeader to this member, or to the current leader if `None`.
    MoveLeader(Option<u64>),
    /// Maintenance.Downgrade.
    Downgrade(pb::DowngradeRequest),
    /// Auth.AuthStatus.
    AuthStatus,
    /// Auth.Authenticate.
    Authenticate(pb::AuthenticateRequest),
    /// The other methods of Auth.
    Users(AuthRequest),
    /// Maintenance.Defragment.
    Defragment,
    /// Cluster.MemberList.
    Members(bool),
    /// Creates a watch on a long-lived stream.
    WatchCreate(usize, pb::WatchCreateRequest),
    /// Cancels a watch on a long-lived stream.
    WatchCancel(usize, i64),
    /// Requests progress on a long-lived stream.
    WatchProgress(usize),
    /// Creates watches on a separate stream. Each request is paired with the number of responses to
    /// expect for it, not counting events.
    WatchOnce(Vec<(pb::WatchCreateRequest, usize)>),
    /// Puts keys one by one and deletes all of them at once, with a watcher on a separate stream.
    /// The revision of the delete is larger than a gRPC message.
    LargeRevision {
        /// Number of keys.
        keys: usize,
        /// Size of each value.
        bytes: usize,
        /// Whether the watcher accepts a response in fragments.
        fragment: bool,
    },
    /// Waits until every watcher has received all events up to the current revision, and compares
    /// these events between the servers.
    Settle,
}

impl Op {
    /// The name in the coverage report.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Put(_) => "put",
            Self::Range(_) => "range",
            Self::RangeStream(_) => "range stream",
            Self::Delete(_) => "delete range",
            Self::Txn(_) => "txn",
            Self::Compact(_) => "compact",
            Self::BadClientVersion(..) => "bad client version",
            Self::RequireLeader(_) => "range, leader required",
            Self::Grant(_) => "lease grant",
            Self::GrantAny(_) => "lease grant, any id",
            Self::Revoke(_) => "lease revoke",
            Self::TimeToLive(_) => "lease time to live",
            Self::Leases => "lease leases",
            Self::KeepAlive(_) => "lease keep alive",
            Self::HashKv(_) => "hash kv",
            Self::Alarm(_) => "alarm",
            Self::Hash => "hash",
            Self::Status => "status",
            Self::MoveLeader(_) => "move leader",
            Self::Downgrade(_) => "downgrade",
            Self::AuthStatus => "auth status",
            Self::Authenticate(_) => "authenticate",
            Self::Users(_) => "users and roles",
            Self::Defragment => "defragment",
            Self::Members(_) => "member list",
            Self::WatchCreate(..) => "watch create",
            Self::WatchCancel(..) => "watch cancel",
            Self::WatchProgress(_) => "watch progress",
            Self::WatchOnce(_) => "watch once",
            Self::LargeRevision { .. } => "large revision",
            Self::Settle => "settle watches",
        }
    }
}

/// A watch id that is never used.
pub const NO_WATCH: i64 = 4242;

/// Events that a watcher has received since the last [`Op::Settle`].
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// Index of the long-lived stream.
    pub stream: usize,
    /// Watch id on the stream.
    pub watch_id: i64,
    /// The events in the order received.
    pub events: Vec<Event>,
}

/// The response of a server.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To Put.
    Put(pb::PutResponse),
    /// To Range.
    Range(pb::RangeResponse),
    /// To RangeStream, with all chunks.
    RangeStream(Vec<pb::RangeStreamResponse>),
    /// To DeleteRange.
    Delete(pb::DeleteRangeResponse),
    /// To Txn.
    Txn(pb::TxnResponse),
    /// To Compact.
    Compact(pb::CompactionResponse),
    /// To LeaseGrant.
    Grant(pb::LeaseGrantResponse),
    /// To LeaseRevoke.
    Revoke(pb::LeaseRevokeResponse),
    /// To LeaseTimeToLive.
    TimeToLive(pb::LeaseTimeToLiveResponse),
    /// To LeaseLeases.
    Leases(pb::LeaseLeasesResponse),
    /// To LeaseKeepAlive, one for each request.
    KeepAlive(Vec<pb::LeaseKeepAliveResponse>),
    /// To HashKV.
    HashKv(pb::HashKvResponse),
    /// To Alarm.
    Alarm(pb::AlarmResponse),
    /// To Hash.
    Hash(pb::HashResponse),
    /// To MoveLeader.
    MoveLeader(pb::MoveLeaderResponse),
    /// To Downgrade.
    Downgrade(pb::DowngradeResponse),
    /// To AuthStatus.
    AuthStatus(pb::AuthStatusResponse),
    /// To Authenticate.
    Authenticate(pb::AuthenticateResponse),
    /// To the other methods of Auth.
    Users(AuthResponse),
    /// To Status.
    Status(Box<pb::StatusResponse>),
    /// To Defragment.
    Defragment(pb::DefragmentResponse),
    /// To MemberList.
    Members(pb::MemberListResponse),
    /// To a watch request, without events.
    Watch(Vec<pb::WatchResponse>),
    /// Events of each watcher, and violated guarantees.
    Settled(Vec<Delivery>, Vec<String>),
    /// An error: code, message, and the bytes of `grpc-status-details-bin`.
    Error(tonic::Code, String, Bytes),
}

impl Reply {
    /// The revision in the header, if the response has one.
    #[must_use]
    pub fn revision(&self) -> Option<i64> {
        let header = match self {
            Self::Put(reply) => reply.header.as_ref(),
            Self::Range(reply) => reply.header.as_ref(),
            Self::Delete(reply) => reply.header.as_ref(),
            Self::Txn(reply) => reply.header.as_ref(),
            Self::Compact(reply) => reply.header.as_ref(),
            Self::Grant(reply) => reply.header.as_ref(),
            Self::Revoke(reply) => reply.header.as_ref(),
            // For `Op::LargeRevision`, the new revision appears only in the events.
            Self::Watch(replies) => {
                return replies
                    .iter()
                    .flat_map(|reply| &reply.events)
                    .map(revision_of)
                    .max();
            }
            _ => None,
        };
        header.map(|header| header.revision)
    }

    /// Whether the response is an error.
    #[must_use]
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Error(..))
    }
}
