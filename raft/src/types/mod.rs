//! Types that all other modules use: log entries, commands, member identities, leadership and
//! errors. Nothing here starts a task or waits.
//!
//! `raft` defines aliases for openraft's types, and `codec` maps those types to our protobuf
//! messages.

mod acknowledged;
mod append_guard;
pub(crate) mod clock_term;
pub mod codec;
mod error;
pub(crate) mod etcd_change;
mod identity;
mod leadership;
pub(crate) mod membership;
mod node;
mod observer;
mod payload;
mod proposal;
mod raft;
mod reply;
mod timing;

pub use self::{
    acknowledged::Acknowledged,
    append_guard::AppendGuard,
    error::{MembershipError, OpenError, ProposeError, ReadIndexError, TransferError},
    etcd_change::EtcdChange,
    identity::{Bootstrap, Identity},
    leadership::{LeaderPreference, Leadership},
    node::{Membership, Node},
    observer::{Observer, TransferDirection},
    payload::EntryPayload,
    proposal::{Data, Proposal},
    raft::{CommittedLeaderId, Entry, LogId, StoredMembership, TypeConfig, Vote, log_id},
    reply::{ProposalGuard, Reply},
};
pub(crate) use self::{
    leadership::RaftStatus,
    timing::{DATA_SILENCE, HOLD_MAX, Timing},
};
