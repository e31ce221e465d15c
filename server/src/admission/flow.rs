//! The unit that gets a fair share.

use crate::{actor::Actor, member::Member};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use sternpost_inspect::group;

/// Clients get equal shares. A client's share is divided equally among its lanes: one for each
/// connection and key prefix. The default is the member's own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    pub(super) client: u64,
    pub(super) lane: u64,
}

impl Flow {
    /// The only flow of a client.
    #[cfg(test)]
    pub fn of_client(client: u64) -> Self {
        Self { client, lane: 0 }
    }

    /// The flow of a request whose first key is `key`.
    pub fn of(member: &Member, actor: &Actor, key: &[u8]) -> Self {
        let Actor::Client(client) = actor else {
            return Self::default();
        };
        Self {
            client: hash(client.caller(member.node.reads().view().auth()).name()),
            lane: hash((client.connection.remote, group(key))),
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
