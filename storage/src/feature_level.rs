//! The cluster's feature level: the version of the rules by which all members apply commands.
//!
//! It is the highest level in the header of any command that has taken effect, so it rises at the
//! same log entry on all members, and never falls (docs/adr/0032).

use crate::{
    backend::{Read, get_owned},
    error::Fault,
    schema::{Family, corrupt, meta},
};
#[cfg(feature = "testing")]
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The level of a new cluster. Every version supports it, and it is not stored.
pub const FIRST: u32 = 1;

/// From this level on, the order of a role's permissions and the access to empty ranges are those
/// of etcd 3.7.
pub const ETCD_RULES: u32 = 2;

/// From this level on, the cluster can have the rules of `sternpost limit`.
pub const LIMITS: u32 = ETCD_RULES;

/// From this level on, warnings and temporary rates exist next to the permanent rule.
pub const LAYERED_RULES: u32 = 3;

/// From this level on, a small conditional update passes a full quota.
pub const UPDATES_PASS_QUOTAS: u32 = LAYERED_RULES;

/// From this level on, a command can raise the revision, and skipped revisions count as compacted.
pub const JUMPS: u32 = 4;

/// From this level on, conditional updates exceed a quota only by a margin.
pub const BOUNDED_QUOTAS: u32 = JUMPS;

/// The newest level that this version implements.
const NEWEST: u32 = JUMPS;

#[cfg(feature = "testing")]
static PLAYS_NEXT: AtomicBool = AtomicBool::new(false);

/// Makes this process act as a future version that supports one more level.
#[cfg(feature = "testing")]
pub fn play_next_version() {
    PLAYS_NEXT.store(true, Relaxed);
}

/// The newest level whose commands this process can apply.
pub fn supported() -> u32 {
    #[cfg(feature = "testing")]
    if PLAYS_NEXT.load(Relaxed) {
        return NEWEST + 1;
    }
    NEWEST
}

/// Reads the level, if it was ever raised. Fails if this version doesn't support it.
pub(crate) fn load(read: &dyn Read) -> Result<Option<u32>, Fault> {
    let Some(row) = get_owned(read, Family::Meta, meta::FEATURE_LEVEL)? else {
        return Ok(None);
    };
    let bytes = <[u8; 4]>::try_from(&row[..])
        .map_err(|_| corrupt(Family::Meta, meta::FEATURE_LEVEL, "not four bytes"))?;
    let (found, supported) = (u32::from_be_bytes(bytes), supported());
    if found > supported {
        return Err(Fault::FeatureLevel { found, supported });
    }
    Ok(Some(found))
}
