//! Checks the caller's permissions when a command is applied, against the state
//! that the command changes. This check is authoritative; the checks before the
//! proposal only serve to reject requests early.

use crate::{
    auth::{AuthInfo, Rights},
    error::ReadError,
    ids::LeaseId,
    mvcc::write_txn::WriteTxn,
};
use sternpost_proto::internal::{CommandHeader, command::Verb};

/// Rejects a command if the user lacks a permission, or if the check before the proposal used an
/// older auth revision.
pub(super) fn admit(
    txn: &WriteTxn<'_>,
    header: Option<&CommandHeader>,
    verb: &Verb,
) -> Result<(), ReadError> {
    if !txn.auth().is_enabled() {
        return Ok(());
    }
    let pending = txn.pending();
    let rights = Rights::new(txn.cluster(), &pending, caller(header));
    match verb {
        Verb::Put(request) => rights.put(request),
        Verb::DeleteRange(request) => Ok(rights.delete_range(request)?),
        Verb::Txn(request) => rights.txn(request),
        // A lease expiry needs no check, because the leader proposes it, not a user.
        Verb::LeaseRevoke(revoke) if revoke.expired_in_term != 0 => Ok(()),
        Verb::LeaseRevoke(revoke) => rights.write_lease(LeaseId(revoke.id)),
        Verb::Auth(_) | Verb::Limits(_) => Ok(rights.admin()?),
        // The caller of `Login` is not authenticated yet.
        Verb::Login(_) => Ok(()),
        // No check here, because members also propose these commands internally. When a client
        // requests such a command, the client's permissions are checked before the proposal, as in
        // etcd.
        Verb::Compaction(_)
        | Verb::LeaseGrant(_)
        | Verb::LeaseCheckpoints(_)
        | Verb::Alarm(_)
        | Verb::MemberAttributes(_)
        | Verb::ClusterVersion(_)
        | Verb::DigestBase(_)
        | Verb::RaiseRevision(_)
        | Verb::Downgrade(_) => Ok(()),
    }
}

/// The user who has sent a command.
pub(super) fn caller(header: Option<&CommandHeader>) -> AuthInfo<'_> {
    header.map_or(AuthInfo::default(), |header| AuthInfo {
        user: &header.user,
        revision: header.auth_revision,
    })
}
