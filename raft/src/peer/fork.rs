//! Stops a member whose leader lacks entries that this member has applied.
//!
//! That happens if a majority was reverted to older disks, and this member was not: a standby, for
//! example. openraft takes committed entries as matching, so it would append the leader's history to
//! this member's, which is the only copy of the newer writes.

use super::{endpoint::EndpointParts, transport::PeerError};
use crate::types::{LogId, TypeConfig, log_id};
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;

const FORKED: &str = "this member has committed writes that the leader lacks, as when the other members were \
    reverted to older disks: keep it stopped and copy its data, then compare the members with `sternpost check \
    DATA-DIR...`; to discard these writes, remove this member (etcdctl member remove) and add it again";

/// Refuses entries that can't be in one log with the last applied entry.
pub(super) fn admit(
    parts: &Arc<EndpointParts>,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), PeerError> {
    let Some(mark) = parts.reads.view().applied() else {
        return Ok(());
    };
    let applied = log_id(mark.term, mark.index);
    let entries = request.entries.iter().map(|entry| entry.log_id);
    let mut named = request.prev_log_id.into_iter().chain(entries);
    if named.all(|id| fit_one_log(id, applied)) || parts.transport.is_mixed() {
        return Ok(());
    }
    let (parts, term) = (parts.clone(), request.vote.leader_id.term);
    tokio::spawn(async move {
        // A deposed leader may well lack an entry that was committed after its term.
        let own = parts
            .raft
            .with_raft_state(|it| it.vote_ref().leader_id.term);
        if own.await.is_ok_and(|own| own <= term) {
            parts.permit.stop(FORKED.into());
        }
    });
    Err(PeerError::Refused(FORKED.into()))
}

/// Returns a function that stops this member, before a later snapshot can overwrite its writes.
pub(super) fn stopper(parts: Arc<EndpointParts>) -> Box<dyn Fn() + Send + Sync> {
    Box::new(move || {
        if !parts.transport.is_mixed() {
            parts.permit.stop(FORKED.into());
        }
    })
}

/// IDs are ordered by their terms first, and terms never fall within a log.
fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.cmp(&other) == one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_rise_with_indexes() {
        let fits = |(term, index)| fit_one_log(log_id(term, index), log_id(2, 5));
        assert_eq!(
            [(1, 4), (2, 4), (2, 5), (2, 6), (3, 6)].map(fits),
            [true; 5]
        );
        assert_eq!([(1, 5), (1, 6), (3, 4), (3, 5)].map(fits), [false; 4]);
    }
}
