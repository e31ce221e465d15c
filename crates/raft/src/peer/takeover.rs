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
use sternpost_storage::ReadHandle;

/// Compares this member's takeover with those of other members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TakeoverCheck {
    pub(crate) reads: ReadHandle,
    pub(crate) permit: Arc<ConsensusPermit>,
}

impl TakeoverCheck {
    /// The etcd term up to which this member's data was migrated; 0 if it did not come from etcd.
    pub(super) fn etcd_term(&self) -> u64 {
        let terms = self.reads.view().takeover_terms();
        terms.map_or(0, |log| log.committed_term)
    }

    /// Stops this member if another member's etcd term, `theirs`, shows that its own takeover is
    /// outdated.
    pub(crate) fn compare(&self, theirs: u64) -> Result<(), PeerError> {
        if theirs == 0 {
            return Ok(());
        }
        let view = self.reads.view();
        // Skip the check until the leader has confirmed the takeover. Before that, a lower term may
        // only mean that this member is behind.
        let own = view
            .takeover_terms()
            .filter(|_| view.digest_is_comparable());
        match own {
            Some(own) if own.last_term < theirs => {
                Err(self.permit.refuse_takeover(own.last_term, theirs))
            }
            _ => Ok(()),
        }
    }
}
