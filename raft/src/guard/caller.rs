//! The members at the two ends of a call, and the versions of the caller.

use super::Founding;
use std::fmt;

/// The oldest version of the peer protocol that this version supports.
pub const PROTOCOL_MIN: u32 = 1;
/// The newest version of the peer protocol that this version supports.
pub const PROTOCOL_MAX: u32 = 1;

/// The caller and the callee of a call, and the caller's versions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// The caller's cluster; 0 if it is not known yet.
    pub cluster_id: u64,
    /// The calling member.
    pub from: u64,
    /// The called member; 0 for any.
    pub to: u64,
    /// The version of the peer protocol.
    pub protocol: u32,
    /// The newest feature level that the caller can apply.
    pub feature_level: u32,
    /// How the caller's log began.
    pub origin: Founding,
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:x}: {:x} to {:x} (protocol {}, level {})",
            self.cluster_id, self.from, self.to, self.protocol, self.feature_level
        )
    }
}

impl Caller {
    /// Creates the metadata for a call, with this build's protocol version and feature level.
    pub fn new(cluster_id: u64, from: u64, to: u64) -> Self {
        Self {
            cluster_id,
            from,
            to,
            protocol: PROTOCOL_MAX,
            feature_level: sternpost_storage::feature_level::supported(),
            origin: Founding::Unknown,
        }
    }
}
