//! The rules by which entries are applied while etcd members may apply them too.
//!
//! They are in force from the takeover of etcd's data until the entry that makes the state digests
//! comparable, so they end at the same entry on all members. docs/architecture/mixed.md lists them.

/// The version of etcd whose followers this member imitates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdRules {
    V3_5,
    V3_6,
    V3_7,
}

impl EtcdRules {
    /// The rules for a cluster version. A new cluster has none, or 3.0, until its members have met.
    pub(crate) fn of(version: Option<&str>) -> Self {
        match version.and_then(|it| it.split('.').nth(1)) {
            Some("4" | "5") => Self::V3_5,
            Some("6") => Self::V3_6,
            _ => Self::V3_7,
        }
    }
}
