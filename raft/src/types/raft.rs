//! The openraft type config: one leader per term, etcd's member IDs as node IDs, and
//! reference-counted proposals.
//!
//! openraft's types are never encoded directly. `codec` converts them to the messages of
//! `proto/internal`, for the disk and for the network.

use super::{node::Node, payload::EntryPayload, proposal::Data};

openraft::declare_raft_types!(
    /// openraft's type parameters in this crate.
    pub TypeConfig:
        D = Data,
        R = (),
        NodeId = u64,
        Node = Node,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        Payload = EntryPayload,
);

/// A position in the log: term and index.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// The term of a leader, without its ID.
pub type CommittedLeaderId = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
/// A vote.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// A log entry. Cheap to clone, unless it holds a membership.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// A membership, and the log entry that set it.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;

/// The position `index` in `term`.
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}
