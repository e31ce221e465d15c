//! Keeps clusters apart that have the same IDs, but were founded separately.
//!
//! As in etcd, the IDs are a hash of the flags. If two of three members start on empty disks while
//! the third is down, they found a second cluster with the first one's IDs. Both logs then have
//! different entries at the same terms and indexes, which raft can't tell apart.
//!
//! So each call names the random ID of the timeline with which the caller's log began, and is checked
//! before raft sees it. Neither side stops: both may have acknowledged writes.
//!
//! `--force-new-cluster` also leaves two clusters with one ID. It removes the old members that it
//! knows. Those that joined later are recognised because their history was forced less often.

use super::{caller::Caller, transport::PeerError};
use crate::wal::LogStore;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use sternpost_proto::internal::{Timeline, timeline::Cause};
use sternpost_storage::{MemberId, ReadHandle};

const REMEDY: &str = "stop all members, compare their data with `sternpost check DATA-DIR`, start the one to keep once \
    with --force-new-cluster --sternpost-raise-revision, and add the others again";
const LEFT_BEHIND: &str = "a new cluster was forced without the caller: stop it, move its data directory away, and run \
    `etcdctl member add` on the new cluster";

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
    /// The timeline has begun.
    Timeline {
        /// Its ID, which is the cluster ID if etcd founded the cluster.
        id: u64,
        /// How often a new cluster was forced since.
        forced: u64,
    },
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

    /// Refuses a caller whose log began with another timeline, or that a forced cluster has left behind.
    pub(super) fn admit(&self, caller: &Caller) -> Result<(), PeerError> {
        let Origin::Timeline { id: theirs, forced } = caller.origin else {
            return Ok(());
        };
        let Origin::Timeline {
            id: own,
            forced: own_forced,
        } = self.own()
        else {
            return Ok(());
        };
        if theirs == own {
            return match forced < own_forced && !self.knows(MemberId(caller.from)) {
                true => Err(PeerError::Refused(LEFT_BEHIND.into())),
                false => Ok(()),
            };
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

    /// A listed member may still replay the log, and a removed one has to learn of its removal.
    fn knows(&self, member: MemberId) -> bool {
        let view = self.reads.view();
        view.is_removed_member(member) || view.members().iter().any(|(id, _)| *id == member)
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
    let id = match lineage.iter().find(begins_log) {
        Some(first) if first.id != 0 => first.id,
        None if !lineage.is_empty() => return Origin::Unknown,
        _ => cluster_id,
    };
    let since = lineage.iter().take_while(|it| !begins_log(it));
    let forced = since.filter(|it| it.cause() == Cause::Forced).count() as u64;
    Origin::Timeline { id, forced }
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
        let begun = |id, forced| Origin::Timeline { id, forced };
        assert_eq!(origin(&[]), begun(9, 0));
        assert_eq!(origin(&[(2, Forced), (9, Unknown)]), begun(9, 1));
        assert_eq!(origin(&[(3, Diverged), (1, Founded)]), begun(1, 0));
        assert_eq!(origin(&[(2, Restored), (1, Forced)]), begun(2, 0));
        assert_eq!(origin(&[(3, Forced), (2, Forced)]), Origin::Unknown);
    }
}
