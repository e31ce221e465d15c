//! Applies puts, deletes and compactions.

use super::{
    Response,
    quota::{self, Write},
};
use crate::{
    error::{Fault, ReadError, Rejection},
    event::StateChange,
    failpoint,
    ids::LeaseId,
    limits::size,
    mvcc::{
        compaction, current,
        digest::DigestRecord,
        visit::{Values, key_value},
        write_txn::WriteTxn,
    },
    schema::rows::Header,
};
use bytes::Bytes;
use sternpost_proto::etcdserverpb as pb;

/// Applies a put outside of a transaction.
pub(super) fn put(txn: &mut WriteTxn<'_>, request: &pb::PutRequest) -> Result<Response, ReadError> {
    // Lets a test reject a put on one member only, so that its data diverges.
    failpoint!("applyPutRefused", |_| ReadError::from(
        Rejection::KeyNotFound
    ));
    check_lease(txn, request)?;
    let old = read_old(txn, request)?;
    if old.is_none() && needs_old(request) {
        return Err(Rejection::KeyNotFound.into());
    }
    if quota::has_any(txn)
        && let Some(rule) = quota::exceeded(txn, &[Write::Put(request)], 0)?
    {
        return Ok(Response::OverQuota(rule));
    }
    Ok(Response::Put(write(txn, request, old)?))
}

/// Applies a put inside a transaction. [`check_put`] has already validated it.
pub(super) fn put_checked(
    txn: &mut WriteTxn<'_>,
    request: &pb::PutRequest,
) -> Result<pb::PutResponse, Fault> {
    let old = read_old(txn, request)?;
    write(txn, request, old)
}

/// Checks a put inside a transaction against the state before the transaction.
pub(super) fn check_put(txn: &WriteTxn<'_>, request: &pb::PutRequest) -> Result<(), ReadError> {
    check_lease(txn, request)?;
    if needs_old(request) && txn.header(&request.key)?.is_none() {
        return Err(Rejection::KeyNotFound.into());
    }
    Ok(())
}

fn check_lease(txn: &WriteTxn<'_>, request: &pb::PutRequest) -> Result<(), ReadError> {
    if request.lease != 0 && txn.lease(LeaseId(request.lease))?.is_none() {
        return Err(Rejection::LeaseNotFound.into());
    }
    Ok(())
}

fn needs_old(request: &pb::PutRequest) -> bool {
    request.ignore_value || request.ignore_lease
}

/// The key version that a put replaces. Its value is loaded only if needed.
struct Old {
    header: Header,
    value: Bytes,
}

fn read_old(txn: &WriteTxn<'_>, request: &pb::PutRequest) -> Result<Option<Old>, Fault> {
    let values = Values::wanted(request.prev_kv && txn.is_awaited || request.ignore_value);
    current::get(&txn.pending(), &request.key, values, |version| Old {
        header: version.header,
        value: match values {
            Values::Load => Bytes::copy_from_slice(version.value),
            Values::LeaseOnly | Values::Skip => Bytes::new(),
        },
    })
}

fn write(
    txn: &mut WriteTxn<'_>,
    request: &pb::PutRequest,
    old: Option<Old>,
) -> Result<pb::PutResponse, Fault> {
    let lease = match &old {
        Some(old) if request.ignore_lease => old.header.lease,
        _ => request.lease,
    };
    let copied = old.as_ref().filter(|_| request.ignore_value);
    let value = copied.map_or(&request.value, |old| &old.value);
    size::count(txn.writer(), &request.key, Some(value.len()))?;
    match copied {
        Some(old) => txn.put_copy(&request.key, value, lease, old.header)?,
        None => txn.put(&request.key, value, lease, old.as_ref().map(|it| it.header)),
    }
    let prev_kv = old
        .filter(|_| request.prev_kv && txn.is_awaited)
        .map(|old| key_value(request.key.clone(), &old.header, old.value));
    Ok(pb::PutResponse {
        header: None,
        prev_kv,
    })
}

/// Applies a delete outside of a transaction.
pub(super) fn delete_range(
    txn: &mut WriteTxn<'_>,
    request: &pb::DeleteRangeRequest,
) -> Result<Response, ReadError> {
    Ok(Response::DeleteRange(delete(txn, request)?))
}

/// Deletes the keys of a range, in key order.
pub(super) fn delete(
    txn: &mut WriteTxn<'_>,
    request: &pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Fault> {
    if request.range_end.is_empty() && txn.pending().is_known_absent(&request.key) {
        return Ok(pb::DeleteRangeResponse::default());
    }
    let mut prev_kvs = Vec::new();
    let returns_values = request.prev_kv && txn.is_awaited;
    let values = Values::wanted(returns_values);
    let deleted = txn.delete_range(&request.key, &request.range_end, values, |key, version| {
        if returns_values {
            prev_kvs.push(version.to_kv(key.clone()));
        }
    })?;
    Ok(pb::DeleteRangeResponse {
        header: None,
        deleted,
        prev_kvs,
    })
}

/// Schedules a compaction: raises the compact revision. The rows are deleted later, in steps.
pub(super) fn compact(
    txn: &mut WriteTxn<'_>,
    request: &pb::CompactionRequest,
) -> Result<Response, ReadError> {
    let state = &mut txn.writer().state;
    if request.revision <= state.compact_revision {
        return Err(Rejection::Compacted.into());
    }
    if request.revision > state.revision {
        return Err(Rejection::FutureRevision.into());
    }
    failpoint!("compactBeforeSetScheduledCompact");
    compaction::compact(state, request.revision);
    failpoint!("compactAfterSetScheduledCompact");
    txn.digest(DigestRecord::Compaction {
        revision: request.revision,
    });
    txn.changed(StateChange::Compacted(request.revision));
    Ok(Response::Compaction)
}
