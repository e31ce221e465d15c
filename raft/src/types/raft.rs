//! The openraft type config: one leader per term, etcd's member IDs as node IDs, and
//! reference-counted proposals.
//!
//! openraft's types are never encoded directly. `codec` converts them to the messages of
//! `proto/internal`, for the disk and for the network.

use super::{payload::EntryPayload, proposal::Data};
use std::fmt;
use sternpost_proto::internal;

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
/// The voters and learners of a cluster.
pub type Membership = openraft::Membership<u64, Node>;
/// A membership, and the log entry that set it.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;

/// The position `index` in `term`.
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

/// A member's name and addresses. Its ID is stored separately, as the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The member's name; empty until the member has published it.
    pub name: String,
    /// The URLs for other members.
    pub peer_urls: Vec<String>,
    /// The URLs for clients.
    pub client_urls: Vec<String>,
    /// The member was added as a voter, but starts as a non-voter and is promoted automatically
    /// once its log has caught up. The flag remains set after the promotion, and is ignored from
    /// then on.
    pub joining: bool,
}

impl Node {
    /// Converts this node to a message with the member ID `id`.
    pub fn to_message(&self, id: u64) -> internal::Node {
        internal::Node {
            id,
            name: self.name.clone(),
            peer_urls: self.peer_urls.clone(),
            client_urls: self.client_urls.clone(),
            joining: self.joining,
        }
    }
}

impl From<internal::Node> for Node {
    fn from(message: internal::Node) -> Self {
        Self {
            name: message.name,
            peer_urls: message.peer_urls,
            client_urls: message.client_urls,
            joining: message.joining,
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.peer_urls.join(","))
    }
}
