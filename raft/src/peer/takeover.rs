//! Keeps a member with an outdated takeover out of consensus.
//!
//! A takeover is outdated if etcd served the cluster again after it, and the other members have
//! migrated etcd's newer data. The logs of both sides have then diverged after a common entry. They
//! may contain different entries with the same term and index, which raft can't tell apart.
//!
//! So each message that could make this member vote, lead or follow names the etcd term of its
//! sender's data, and is checked before raft sees it.

use super::{permit::ConsensusPermit, transport::PeerError};
use std::sync::Arc;
use sternpost_proto::internal as pb;
use sternpost_storage::{ReadHandle, ReadView};

/// Compares this member's takeover with those of other members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TakeoverCheck {
    pub(crate) reads: ReadHandle,
    pub(crate) permit: Arc<ConsensusPermit>,
}

/// The etcd term up to which this data was migrated; 0 if it did not come from etcd.
pub(super) fn etcd_term(view: &ReadView) -> u64 {
    view.takeover_terms().map_or(0, |log| log.committed_term)
}

/// Like [`etcd_term`], but 0 until the leader has confirmed the takeover. Before that, a term that is
/// lower than another member's may only mean that this member is behind.
fn confirmed_term(view: &ReadView) -> u64 {
    match view.digest_is_comparable() {
        true => etcd_term(view),
        false => 0,
    }
}

impl TakeoverCheck {
    /// This member's [`etcd_term`].
    pub(super) fn etcd_term(&self) -> u64 {
        etcd_term(&self.reads.view())
    }

    /// Adds this leader's terms to a request, for the follower's [`Self::admit_leader`].
    pub(super) fn name_terms(&self, request: &mut pb::AppendRequest) {
        let view = self.reads.view();
        request.etcd_term = etcd_term(&view);
        request.confirmed_etcd_term = confirmed_term(&view);
    }

    /// Stops this member if another member's etcd term, `theirs`, shows that its own takeover is
    /// outdated.
    pub(crate) fn compare(&self, theirs: u64) -> Result<(), PeerError> {
        match confirmed_term(&self.reads.view()) {
            own if own > 0 && own < theirs => Err(self.permit.refuse_takeover(own, theirs)),
            _ => Ok(()),
        }
    }

    /// Like [`Self::compare`], for a leader's request. Also refuses a leader whose takeover is
    /// outdated, since a quorum of outdated members can elect it without this member's vote.
    pub(super) fn admit_leader(&self, request: &pb::AppendRequest) -> Result<(), PeerError> {
        let confirmed = request.confirmed_etcd_term;
        // A leader that runs an earlier version names only its confirmed term.
        let theirs = request.etcd_term.max(confirmed);
        if theirs == 0 {
            return Ok(());
        }
        let own = self.etcd_term();
        if confirmed > 0 && confirmed < own {
            return Err(PeerError::Refused(format!(
                "the caller's data was taken over from etcd in term {confirmed}, but etcd has since reached term {own}"
            )));
        }
        self.compare(theirs)
    }
}
