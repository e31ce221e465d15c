//! Applies transactions. All comparisons and validity checks use the state before the transaction.
//! Then the operations of the chosen branches run in order, and each sees the changes of those
//! before it.

use super::{
    Response, kv,
    quota::{self, Write},
};
use crate::{
    error::{Fault, ReadError},
    mvcc::{
        compare::{self, TxnPath},
        range::revision_header,
        write_txn::WriteTxn,
    },
};
use bytes::Bytes;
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

/// The single keys that a transaction puts or deletes.
#[derive(Default)]
struct WrittenKeys<'a> {
    count: u64,
    /// The lowest and the highest key.
    ends: Option<(&'a Bytes, &'a Bytes)>,
}

impl<'a> WrittenKeys<'a> {
    fn add(&mut self, key: &'a Bytes) {
        self.count += 1;
        self.ends = Some(match self.ends {
            None => (key, key),
            Some((first, last)) if key > last => (first, key),
            Some((first, last)) => (first.min(key), last),
        });
    }
}

/// Applies a top-level transaction.
pub(super) fn apply(txn: &mut WriteTxn<'_>, request: &TxnRequest) -> Result<Response, ReadError> {
    let mut path = {
        let pending = txn.pending();
        TxnPath::decide(&txn.source(&pending), request)?
    };
    let mut written = WrittenKeys::default();
    check(txn, request, &mut path, &mut written)?;
    if quota::has_any(txn) {
        let mut writes = Vec::new();
        path.rewind();
        push_writes(request, &mut path, &mut writes);
        if let Some(rule) = quota::exceeded(txn, &writes, quota::allowance(txn, request))? {
            return Ok(Response::OverQuota(rule));
        }
    }
    if let Some(ends) = written.ends
        && written.count >= PREFETCH_KEYS_MIN
    {
        txn.prefetch(ends, written.count)?;
    }
    path.rewind();
    Ok(Response::Txn(run(txn, request, &mut path)?))
}

/// Checks the operations of the chosen branches. It also collects their keys, because every pass
/// over a huge transaction delays other writes by milliseconds.
fn check<'a>(
    txn: &WriteTxn<'_>,
    request: &'a TxnRequest,
    path: &mut TxnPath,
    written: &mut WrittenKeys<'a>,
) -> Result<(), ReadError> {
    for operation in compare::branch(request, path.step()) {
        match &operation.request {
            Some(Request::RequestRange(range)) => {
                let pending = txn.pending();
                compare::check_range(&txn.source(&pending), range)?;
            }
            Some(Request::RequestPut(put)) => {
                kv::check_put(txn, put)?;
                written.add(&put.key);
            }
            Some(Request::RequestDeleteRange(delete)) if delete.range_end.is_empty() => {
                written.add(&delete.key);
            }
            Some(Request::RequestTxn(nested)) => check(txn, nested, path, written)?,
            Some(Request::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

/// Lists the puts and deletions of the chosen branches.
fn push_writes<'a>(request: &'a TxnRequest, path: &mut TxnPath, writes: &mut Vec<Write<'a>>) {
    for operation in compare::branch(request, path.step()) {
        match &operation.request {
            Some(Request::RequestPut(put)) => writes.push(Write::Put(put)),
            Some(Request::RequestDeleteRange(delete)) => writes.push(Write::Delete(delete)),
            Some(Request::RequestTxn(nested)) => push_writes(nested, path, writes),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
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
    let mut answer = if !txn.is_awaited {
        pb::RangeResponse::default()
    } else if range.revision > 0 && range.revision <= txn.begin_revision() {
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
