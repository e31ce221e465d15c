//! Applies transactions. All comparisons and validity checks use the state before the transaction.
//! Then the operations of the chosen branches run in order, and each sees the changes of those
//! before it.

use super::{Response, kv};
use crate::{
    error::{Fault, ReadError},
    mvcc::{
        compare::{self, TxnPath},
        range::revision_header,
        write_txn::WriteTxn,
    },
};
use sternpost_proto::{
    etcdserverpb::{
        self as pb, TxnRequest, request_op::Request, response_op::Response as OpResponse,
    },
    every_operation,
};

/// A transaction that writes at least this many keys first scans the store to find out which of
/// them already exist.
const PREFETCH_KEYS_MIN: u64 = 1000;

/// Whether any range request in the transaction specifies a revision.
pub(super) fn reads_old_revision(txn: &TxnRequest) -> bool {
    every_operation(txn)
        .any(|request| matches!(request, Request::RequestRange(range) if range.revision > 0))
}

/// Whether the transaction contains a put, in any branch.
pub(super) fn has_puts(txn: &TxnRequest) -> bool {
    every_operation(txn).any(|request| matches!(request, Request::RequestPut(_)))
}

/// If the transaction writes at least `PREFETCH_KEYS_MIN` keys, finds out in one scan which of them
/// exist.
fn prefetch(txn: &mut WriteTxn<'_>, request: &TxnRequest) -> Result<(), Fault> {
    let keys = every_operation(request).filter_map(|request| match request {
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) if delete.range_end.is_empty() => Some(&delete.key),
        _ => None,
    });
    let mut key_count = 0;
    let mut ends = None;
    for key in keys {
        key_count += 1;
        let (first, last) = ends.unwrap_or((key, key));
        ends = Some((first.min(key), last.max(key)));
    }
    match ends {
        Some(ends) if key_count >= PREFETCH_KEYS_MIN => txn.prefetch(ends, key_count),
        _ => Ok(()),
    }
}

/// Applies a top-level transaction.
pub(super) fn apply(txn: &mut WriteTxn<'_>, request: &TxnRequest) -> Result<Response, ReadError> {
    prefetch(txn, request)?;
    let mut path = {
        let pending = txn.pending();
        TxnPath::decide(&txn.source(&pending), request)?
    };
    check(txn, request, &mut path)?;
    path.rewind();
    Ok(Response::Txn(run(txn, request, &mut path)?))
}

fn check(txn: &WriteTxn<'_>, request: &TxnRequest, path: &mut TxnPath) -> Result<(), ReadError> {
    for operation in compare::branch(request, path.step()) {
        match &operation.request {
            Some(Request::RequestRange(range)) => {
                let pending = txn.pending();
                compare::check_range(&txn.source(&pending), range)?;
            }
            Some(Request::RequestPut(put)) => kv::check_put(txn, put)?,
            Some(Request::RequestTxn(nested)) => check(txn, nested, path)?,
            Some(Request::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

fn run(
    txn: &mut WriteTxn<'_>,
    request: &TxnRequest,
    path: &mut TxnPath,
) -> Result<pb::TxnResponse, ReadError> {
    let succeeded = path.step();
    let operations = compare::branch(request, succeeded);
    let mut responses = Vec::with_capacity(operations.len());
    for operation in operations {
        let response = match &operation.request {
            Some(Request::RequestRange(range)) => {
                Some(OpResponse::ResponseRange(run_range(txn, range)?))
            }
            Some(Request::RequestPut(put)) => Some(OpResponse::ResponsePut(run_put(txn, put)?)),
            Some(Request::RequestDeleteRange(delete)) => {
                let mut answer = kv::delete(txn, delete)?;
                answer.header = Some(revision_header(txn.revision()));
                Some(OpResponse::ResponseDeleteRange(answer))
            }
            Some(Request::RequestTxn(nested)) => {
                let mut answer = run(txn, nested, path)?;
                // As in etcd, the header is present but empty; not even the revision is set.
                answer.header = Some(pb::ResponseHeader::default());
                Some(OpResponse::ResponseTxn(answer))
            }
            None => None,
        };
        responses.push(pb::ResponseOp { response });
    }
    Ok(pb::TxnResponse {
        header: None,
        succeeded,
        responses,
    })
}

fn run_put(txn: &mut WriteTxn<'_>, put: &pb::PutRequest) -> Result<pb::PutResponse, Fault> {
    let mut answer = kv::put_checked(txn, put)?;
    answer.header = Some(revision_header(txn.revision()));
    Ok(answer)
}

fn run_range(txn: &WriteTxn<'_>, range: &pb::RangeRequest) -> Result<pb::RangeResponse, ReadError> {
    let mut answer = if range.revision > 0 && range.revision <= txn.begin_revision() {
        // The changes of this transaction aren't visible at the requested revision.
        txn.before().range(range)?
    } else {
        let pending = txn.pending();
        txn.source(&pending).range(range)?
    };
    answer.header = Some(revision_header(txn.revision()));
    Ok(answer)
}

#[cfg(test)]
mod tests;
