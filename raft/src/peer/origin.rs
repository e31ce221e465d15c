//! Keeps clusters apart that have the same IDs, but were founded separately.
//!
//! As in etcd, the IDs are a hash of the flags. If two of three members start on empty disks while
//! the third is down, they found a second cluster with the first one's IDs. Both logs then have
//! different entries at the same terms and indexes, which raft can't tell apart.
//!
//! So each call names the random ID of the timeline with which the caller's log began, and is checked
//! before raft sees it. Neither side stops: both may have acknowledged writes.

use super::{caller::Caller, transport::PeerError};
use crate::wal::LogStore;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use sternpost_proto::internal::{Timeline, timeline::Cause};
use sternpost_storage::ReadHandle;

const REMEDY: &str = "stop all members, compare their data with `sternpost check DATA-DIR`, start the one to keep once \
    with --force-new-cluster --sternpost-raise-revision, and add the others again";

/// How a member's log began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The member runs an earlier version, or has forgotten that timeline.
    Unknown,
    /// The member hasn't applied the entry that begins the timeline.
    Pending {
        /// The index after its last entry.
        log_end: u64,
    },
    /// The ID of the timeline. It is the cluster ID if etcd founded the cluster.
    Timeline(u64),
}

/// Compares this member's origin with those of its callers.
pub struct OriginCheck {
    cluster_id: u64,
    reads: ReadHandle,
    log: LogStore,
    /// The last foreign timeline that was logged.
    reported: AtomicU64,
}

impl OriginCheck {
    pub(crate) fn new(cluster_id: u64, reads: ReadHandle, log: LogStore) -> Self {
        Self {
            cluster_id,
            reads,
            log,
            reported: AtomicU64::new(0),
        }
    }

    pub(super) fn own(&self) -> Origin {
        let view = self.reads.view();
        match view.is_new_cluster() {
            true => Origin::Pending {
                log_end: self.log.range().end,
            },
            false => origin_of(view.lineage(), self.cluster_id),
        }
    }

    /// Refuses a caller whose log began with another timeline.
    pub(super) fn admit(&self, caller: &Caller) -> Result<(), PeerError> {
        let (Origin::Timeline(theirs), Origin::Timeline(own)) = (caller.origin, self.own()) else {
            return Ok(());
        };
        if theirs == own {
            return Ok(());
        }
        let text = format!(
            "two members belong to clusters that were founded separately (timelines {theirs} and {own}), as when \
             a majority starts on empty disks: {REMEDY}"
        );
        if self.reported.swap(theirs, Relaxed) != theirs {
            tracing::error!("{text}");
        }
        Err(PeerError::Refused(text))
    }

    /// Refuses the leader of a cluster that is just being founded. This cluster's leader may not know
    /// its timeline yet either, but it has all entries that this member has applied.
    pub(super) fn admit_leader(&self, caller: &Caller) -> Result<(), PeerError> {
        let view = self.reads.view();
        match (caller.origin, view.applied()) {
            (Origin::Pending { log_end }, Some(applied))
                if log_end <= applied.index && !view.is_new_cluster() =>
            {
                Err(PeerError::Refused(
                    "the caller is founding a cluster, but this member has the data of one".into(),
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Forced and diverged timelines continue the log of their parent.
fn origin_of(lineage: &[Timeline], cluster_id: u64) -> Origin {
    let begins_log = |it: &&Timeline| !matches!(it.cause(), Cause::Forced | Cause::Diverged);
    match lineage.iter().find(begins_log) {
        Some(first) if first.id != 0 => Origin::Timeline(first.id),
        None if !lineage.is_empty() => Origin::Unknown,
        _ => Origin::Timeline(cluster_id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_log_changes_the_origin() {
        use Cause::{Diverged, Forced, Founded, Restored, Unknown};
        let origin = |lineage: &[(u64, Cause)]| {
            let timeline = |&(id, cause): &(u64, Cause)| Timeline {
                id,
                cause: cause.into(),
                ..Timeline::default()
            };
            origin_of(&lineage.iter().map(timeline).collect::<Vec<_>>(), 9)
        };
        assert_eq!(origin(&[]), Origin::Timeline(9));
        assert_eq!(origin(&[(2, Forced), (9, Unknown)]), Origin::Timeline(9));
        assert_eq!(origin(&[(3, Diverged), (1, Founded)]), Origin::Timeline(1));
        assert_eq!(origin(&[(2, Restored), (1, Founded)]), Origin::Timeline(2));
        assert_eq!(origin(&[(3, Forced), (2, Forced)]), Origin::Unknown);
    }
}
