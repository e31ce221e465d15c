//! Keeps a member with an outdated takeover out of consensus.
//!
//! A takeover is outdated if etcd served the cluster again after it, and the other members have
//! migrated etcd's newer data. The logs of both sides have then diverged after a common entry. They
//! may contain different entries with the same term and index, and etcd's terms have no IDs.
//!
//! So each message that could make this member vote, lead or follow names the etcd term of its
//! sender's data, and is checked before raft sees it.

use super::{Guard, Refusal};
use sternpost_proto::internal as pb;
use sternpost_storage::ReadView;

/// The etcd term up to which this data was migrated; 0 if it did not come from etcd.
pub(super) fn etcd_term(view: &ReadView) -> u64 {
    view.takeover_terms().map_or(0, |log| log.committed_term)
}

/// Like [`etcd_term`], but 0 until the leader has confirmed the takeover. Before that, a term that is
/// lower than another member's may only mean that this member is behind.
fn confirmed_term(view: &ReadView) -> u64 {
    if view.digest_is_comparable() {
        etcd_term(view)
    } else {
        0
    }
}

/// Adds a leader's terms to its request, for the follower's [`admit_leader`].
pub(super) fn name_terms(view: &ReadView, request: &mut pb::AppendRequest) {
    request.etcd_term = etcd_term(view);
    request.confirmed_etcd_term = confirmed_term(view);
}

/// Stops this member if another member's etcd term, `theirs`, shows that its own takeover is
/// outdated.
pub(super) fn compare(guard: &Guard, theirs: u64) -> Result<(), Refusal> {
    match confirmed_term(&guard.parts.reads.view()) {
        own if own > 0 && own < theirs => {
            Err(guard.stop(guard.parts.place.describe_takeover(own, theirs)))
        }
        _ => Ok(()),
    }
}

/// Like [`compare`], for a leader's request. Also refuses a leader whose takeover is outdated, since
/// a quorum of outdated members can elect it without this member's vote.
pub(super) fn admit_leader(guard: &Guard, request: &pb::AppendRequest) -> Result<(), Refusal> {
    let confirmed = request.confirmed_etcd_term;
    let theirs = request.etcd_term;
    if theirs == 0 {
        return Ok(());
    }
    let own = guard.etcd_term();
    if confirmed > 0 && confirmed < own {
        let theirs = confirmed;
        return Err(Refusal::OutdatedLeader { theirs, own });
    }
    compare(guard, theirs)
}
