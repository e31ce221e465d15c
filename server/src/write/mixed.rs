//! Refuses the commands that etcd members would apply differently (docs/reference/compat.md).

use crate::{actor::Actor, error::ApiError};
use sternpost_config::version::major_minor;
use sternpost_datadir::names::is_escaped;
use sternpost_proto::{
    etcdserverpb::{TxnRequest, request_op::Request},
    every_operation,
    internal::{auth_change::Change, command::Verb},
};
use sternpost_storage::ReadView;

/// Checks a command of this member before it is proposed in mixed mode.
pub fn check(actor: &Actor, user: &str, verb: &Verb, view: &ReadView) -> Result<(), ApiError> {
    match verb {
        _ if is_escaped(user) => Err(ApiError::NotWhileMixed),
        Verb::Auth(auth) if auth.change.iter().any(has_escaped_name) => {
            Err(ApiError::NotWhileMixed)
        }
        Verb::Downgrade(_) | Verb::Limits(_) => Err(ApiError::NotWhileMixed),
        Verb::Txn(txn) => {
            // Before 3.7, etcd members other than the proposer drop a transaction's ranges before
            // they apply it, and so miss the errors of those ranges.
            let drops_ranges = view.cluster_version().and_then(major_minor) < Some((3, 7));
            if puts_deleted_key(txn) || drops_ranges && reads_at_revision(txn) {
                return Err(ApiError::NotWhileMixed);
            }
            actor.check_permission(view, |rights| rights.txn(txn))
        }
        _ => Ok(()),
    }
}

/// Whether the change names a user or role that etcd knows by other bytes.
fn has_escaped_name(change: &Change) -> bool {
    match change {
        Change::Enabled(_) => false,
        Change::UserAdd(it) => is_escaped(&it.name),
        Change::UserDelete(it) => is_escaped(&it.name),
        Change::UserChangePassword(it) => is_escaped(&it.name),
        Change::UserGrantRole(it) => is_escaped(&it.user) || is_escaped(&it.role),
        Change::UserRevokeRole(it) => is_escaped(&it.name) || is_escaped(&it.role),
        Change::RoleAdd(it) => is_escaped(&it.name),
        Change::RoleDelete(it) => is_escaped(&it.role),
        Change::RoleGrantPermission(it) => is_escaped(&it.name),
        Change::RoleRevokePermission(it) => is_escaped(&it.role),
    }
}

fn reads_at_revision(txn: &TxnRequest) -> bool {
    every_operation(txn).any(|it| matches!(it, Request::RequestRange(range) if range.revision > 0))
}

/// Whether the transaction deletes all keys from some key on, and puts one of them.
fn puts_deleted_key(txn: &TxnRequest) -> bool {
    let starts = every_operation(txn).filter_map(|operation| match operation {
        Request::RequestDeleteRange(delete) if delete.range_end == "\0" => Some(&delete.key),
        _ => None,
    });
    starts.min().is_some_and(|start| {
        every_operation(txn).any(|it| matches!(it, Request::RequestPut(put) if put.key >= *start))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp};

    fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
        let operations = requests
            .into_iter()
            .map(|it| RequestOp { request: Some(it) });
        TxnRequest {
            success: operations.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_put_into_an_open_range_that_is_deleted_is_found() {
        for (key, is_found) in [("a", false), ("b", true), ("c", true)] {
            let delete = Request::RequestDeleteRange(DeleteRangeRequest {
                key: "b".into(),
                range_end: "\0".into(),
                prev_kv: false,
            });
            let put = Request::RequestPut(PutRequest {
                key: key.into(),
                ..Default::default()
            });
            assert_eq!(puts_deleted_key(&txn([put, delete])), is_found, "{key}");
        }
    }

    #[test]
    fn a_nested_read_at_a_revision_is_found() {
        for revision in [0, 5] {
            let range = Request::RequestRange(RangeRequest {
                revision,
                ..Default::default()
            });
            let nested = txn([Request::RequestTxn(txn([range]))]);
            assert_eq!(reads_at_revision(&nested), revision > 0);
        }
    }
}
