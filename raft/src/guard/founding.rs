//! Tells clusters apart by how their logs began. `history` can't do that for data from etcd, whose
//! terms have no IDs: a second cluster at term 1 would look like one that lags.
//!
//! As in etcd, the cluster ID is a hash of the flags. If two of three members start on empty disks
//! while the third is down, they found a second cluster with the first one's IDs. So each call names
//! the random ID of the timeline with which the caller's log began. Neither side stops: both may have
//! acknowledged writes.
//!
//! `--force-new-cluster` also leaves two clusters with one ID. It removes the old members that it
//! knows. Those that joined later are recognised because their history was forced less often.

use super::{Caller, Guard, GuardParts, Refusal};
use sternpost_proto::internal::{Timeline, timeline::Cause};
use sternpost_storage::{MemberId, ReadView};

/// How a member's log began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// The member has forgotten that timeline, or the call names none.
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

pub(super) fn origin(parts: &GuardParts) -> Founding {
    let view = parts.reads.view();
    if view.is_new_cluster() {
        Founding::Pending {
            log_end: parts.log.range().end,
        }
    } else {
        origin_of(view.lineage(), parts.identity.cluster_id)
    }
}

/// Refuses a caller whose log began with another timeline, or that a forced cluster has left behind.
pub(super) fn admit(guard: &Guard, caller: &Caller) -> Result<(), Refusal> {
    let Founding::Timeline { id: theirs, forced } = caller.origin else {
        return Ok(());
    };
    let Founding::Timeline {
        id: own,
        forced: own_forced,
    } = guard.origin()
    else {
        return Ok(());
    };
    if theirs != own {
        return Err(guard.report(Refusal::OtherFounding { theirs, own }));
    }
    if forced < own_forced && !knows(&guard.parts.reads.view(), MemberId(caller.from)) {
        Err(Refusal::ForcedWithout)
    } else {
        Ok(())
    }
}

/// A listed member may still replay the log, and a removed one has to learn of its removal.
fn knows(view: &ReadView, member: MemberId) -> bool {
    view.is_removed_member(member) || view.members().iter().any(|(id, _)| *id == member)
}

/// Refuses the leader of a cluster that is just being founded. This cluster's leader may not know its
/// timeline yet either, but it has all entries that this member has applied.
pub(super) fn admit_leader(guard: &Guard, caller: &Caller) -> Result<(), Refusal> {
    let view = guard.parts.reads.view();
    match (caller.origin, view.applied()) {
        (Founding::Pending { log_end }, Some(applied))
            if log_end <= applied.index && !view.is_new_cluster() =>
        {
            Err(Refusal::Founder)
        }
        _ => Ok(()),
    }
}

/// Forced and diverged timelines continue the log of their parent.
fn origin_of(lineage: &[Timeline], cluster_id: u64) -> Founding {
    let begins_log = |it: &&Timeline| !matches!(it.cause(), Cause::Forced | Cause::Diverged);
    let id = match lineage.iter().find(begins_log) {
        Some(first) if first.id != 0 => first.id,
        None if !lineage.is_empty() => return Founding::Unknown,
        _ => cluster_id,
    };
    let since = lineage.iter().take_while(|it| !begins_log(it));
    let forced = since.filter(|it| it.cause() == Cause::Forced).count() as u64;
    Founding::Timeline { id, forced }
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
        let begun = |id, forced| Founding::Timeline { id, forced };
        assert_eq!(origin(&[]), begun(9, 0));
        assert_eq!(origin(&[(2, Forced), (9, Unknown)]), begun(9, 1));
        assert_eq!(origin(&[(3, Diverged), (1, Founded)]), begun(1, 0));
        assert_eq!(origin(&[(2, Restored), (1, Forced)]), begun(2, 0));
        assert_eq!(origin(&[(3, Forced), (2, Forced)]), Founding::Unknown);
    }
}
