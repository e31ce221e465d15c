//! The rules of etcd that the first feature level lacks. docs/internals/mixed.md lists them.
//!
//! A stored log that was applied without them must replay unchanged. So they begin with a takeover,
//! or at a log entry.

/// Whether etcd members may apply the same log. That is so from the takeover of etcd's data until
/// the next `DigestBase` command, which ends it at the same entry on all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EtcdMembers {
    /// There are none, and none can join.
    #[default]
    None,
    /// There may be some, but entries are applied by our own rules until one begins theirs.
    Ignored,
    /// There may be some, and entries are applied by their rules.
    Followed,
}

impl EtcdMembers {
    /// The value of the row `meta::ETCD_MEMBERS` for [`Self::Followed`]. An empty value stands for
    /// [`Self::Ignored`].
    pub(crate) const FOLLOWED_ROW: &[u8] = &[1];

    pub(crate) fn of_row(row: Option<&[u8]>) -> Self {
        match row {
            None => Self::None,
            Some([]) => Self::Ignored,
            Some(_) => Self::Followed,
        }
    }
}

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
