//! The content of a log entry.

use super::{etcd_change::EtcdChange, node::Membership, proposal::Data};
use openraft::entry::RaftPayload;
use std::{
    fmt,
    hash::{BuildHasher as _, RandomState},
};

/// The content of a log entry.
#[derive(Clone, Debug)]
pub enum EntryPayload {
    /// An entry without content, which begins a term that has no ID, such as one of etcd.
    Blank,
    /// The first entry of a leader's term. Terms repeat after a revert, but this random ID doesn't.
    /// Never 0.
    TermStart(u64),
    /// A command.
    Normal(Data),
    /// A new membership.
    Membership(Membership),
    /// A new membership that etcd members also have to apply.
    EtcdChange(Box<EtcdChange>),
}

impl RaftPayload for EntryPayload {
    type D = Data;
    type Membership = Membership;

    fn blank() -> Self {
        Self::TermStart(RandomState::new().hash_one(()).max(1))
    }

    fn with_normal(self, data: Data) -> Self {
        Self::Normal(data)
    }

    fn with_membership(self, membership: Membership) -> Self {
        match self {
            Self::EtcdChange(mut change) => {
                change.membership = membership;
                Self::EtcdChange(change)
            }
            _ => Self::Membership(membership),
        }
    }

    fn get_membership(&self) -> Option<Membership> {
        match self {
            Self::Blank | Self::TermStart(_) | Self::Normal(_) => None,
            Self::Membership(membership) => Some(membership.clone()),
            Self::EtcdChange(change) => Some(change.membership.clone()),
        }
    }
}

impl fmt::Display for EntryPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blank => f.write_str("blank"),
            Self::TermStart(id) => write!(f, "term start:{id:x}"),
            Self::Normal(data) => write!(f, "normal:{data}"),
            Self::Membership(membership) => write!(f, "membership:{membership}"),
            Self::EtcdChange(change) => write!(f, "etcd change:{}", change.membership),
        }
    }
}
