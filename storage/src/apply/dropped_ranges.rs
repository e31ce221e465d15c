//! Before etcd 3.7, the members other than the proposer drop the top-level ranges of a transaction
//! before they check it. So beside those versions, such a range never makes a transaction fail.

use super::authorize;
use crate::{
    auth::Rights,
    etcd_rules::EtcdRules,
    mvcc::{compare, write_txn::WriteTxn},
};
use sternpost_proto::{
    etcdserverpb::{RangeRequest, RequestOp, request_op::Request},
    internal::{CommandHeader, command::Verb},
};

/// The command without the ranges that would make it fail here, but not on etcd's followers. `None`
/// if it has none. A range at a negative revision stays, and reads the newest revision.
pub(super) fn as_on_followers(
    txn: &WriteTxn<'_>,
    header: Option<&CommandHeader>,
    verb: &Verb,
) -> Option<Verb> {
    let (Verb::Txn(request), Some(EtcdRules::V3_5 | EtcdRules::V3_6)) =
        (verb, txn.cluster().etcd_rules())
    else {
        return None;
    };
    let pending = txn.pending();
    let rights = Rights::new(txn.cluster(), &pending, authorize::caller(header));
    let fails = |range: &RangeRequest| {
        rights.range(&range.key, &range.range_end).is_err()
            || compare::check_range(&txn.source(&pending), range).is_err()
    };
    let is_failing =
        |op: &RequestOp| matches!(&op.request, Some(Request::RequestRange(it)) if fails(it));
    if !request
        .success
        .iter()
        .chain(&request.failure)
        .any(is_failing)
    {
        return None;
    }
    let mut request = request.clone();
    for operation in request.success.iter_mut().chain(&mut request.failure) {
        if let Some(Request::RequestRange(range)) = &mut operation.request {
            range.revision = range.revision.max(0);
            if fails(range) {
                operation.request = None;
            }
        }
    }
    Some(Verb::Txn(request))
}
