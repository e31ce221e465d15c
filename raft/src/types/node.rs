//! A member as raft knows it, and the set of all members. Log entries contain these types, so they
//! must not depend on openraft's type config.

use std::fmt;
use sternpost_proto::internal;

/// The voters and learners of a cluster.
pub type Membership = openraft::Membership<u64, Node>;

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
