//! Applies grants, revocations and checkpoints of leases. The leader tracks the
//! remaining time; an expiry is applied as a revocation.

use super::Response;
use crate::{
    error::{ReadError, Rejection},
    event::StateChange,
    failpoint,
    ids::LeaseId,
    lease::LeaseInfo,
    mvcc::write_txn::WriteTxn,
};
use sternpost_proto::internal::{LeaseCheckpoints, LeaseGrant};

/// Creates the lease that the entry at `index` grants. The ID and TTL are stored exactly as
/// proposed.
pub(super) fn grant(
    txn: &mut WriteTxn<'_>,
    grant: &LeaseGrant,
    index: u64,
) -> Result<Response, ReadError> {
    let id = LeaseId(grant.id);
    if grant.id == 0 {
        // Reject the ID 0, because it means "no lease" everywhere else.
        return Err(Rejection::LeaseNotFound.into());
    }
    if txn.lease(id)?.is_some() {
        return Err(Rejection::LeaseExists.into());
    }
    let lease = LeaseInfo {
        id,
        ttl_secs: grant.ttl_secs,
        remaining_secs: 0,
        granted_index: index,
    };
    txn.add_lease(lease);
    txn.changed(StateChange::LeaseGranted(lease));
    Ok(Response::LeaseGrant)
}

/// Deletes a lease and its keys, in key order and in a single revision.
pub(super) fn revoke(txn: &mut WriteTxn<'_>, id: i64) -> Result<Response, ReadError> {
    failpoint!("beforeRevokeLease");
    let id = LeaseId(id);
    if txn.lease(id)?.is_none() {
        return Err(Rejection::LeaseNotFound.into());
    }
    txn.delete_attached(id)?;
    txn.remove_lease(id);
    Ok(Response::LeaseRevoke)
}

/// Stores the remaining TTLs, from which a new leader resumes the countdown.
/// Ignores leases that no longer exist.
pub(super) fn checkpoint(
    txn: &mut WriteTxn<'_>,
    checkpoints: &LeaseCheckpoints,
) -> Result<Response, ReadError> {
    for checkpoint in &checkpoints.leases {
        let Some(lease) = txn.lease(LeaseId(checkpoint.id))? else {
            continue;
        };
        let lease = LeaseInfo {
            remaining_secs: checkpoint.remaining_secs,
            ..lease
        };
        txn.put_lease(lease);
        txn.changed(StateChange::LeaseCheckpointed(lease));
    }
    Ok(Response::Empty)
}
