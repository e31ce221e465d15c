//! Tells the transactions that only read from those that write.

use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// Whether all operations of both branches are ranges, so that the transaction needs no raft log
/// entry. As in etcd, a transaction that contains a nested transaction counts as a write.
pub fn is_read_only(txn: &pb::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|operation| matches!(operation.request, Some(Request::RequestRange(_))))
}
