//! Transactions with very many operations. The largest accepted message can hold more than a
//! hundred thousand operations. Decoding, checking and encoding them takes tens of milliseconds, so
//! this work runs on a reader thread instead of an RPC thread.

use super::{txn, validate};
use crate::{
    actor::Actor,
    admission::Flow,
    audit::is_read_only,
    error::ApiError,
    read::ReadClass,
    rpc::{Reply, decode},
    services::Services,
    write::{
        demand::Demand,
        propose::{Counted, Proposer},
        quota,
    },
};
use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::{encode_answer, etcdserverpb as pb, internal::command::Verb};
use sternpost_raft::Prepared;
use tonic::Status;

/// A transaction is decoded on the RPC thread if either its encoded size or its weight (the
/// estimated work of decoding it, in bytes) is within this limit. Such a transaction has at most a
/// few thousand operations, which take about half a millisecond to process.
const SHORT_BYTES_MAX: usize = 16 << 10;
/// The minimum weight of an operation. A put always has this weight, however large its value.
const OPERATION_BYTES: usize = 64;
/// While a transaction is decoded and checked, its connection is charged this many times its size.
/// Otherwise all reader threads could begin before any of them has counted its memory.
const DECODING_FACTOR: usize = 16;

/// The field numbers of a transaction's two branches, and the tag that marks an operation as a put.
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const PUT_KEY: u8 = 2 << 3 | WireType::LengthDelimited as u8;

/// A decoded and validated transaction.
enum Checked {
    /// Contains only ranges.
    Reads(pb::TxnRequest),
    /// Contains writes, so it needs a log entry.
    Writes(Result<Counted<Prepared>, ApiError>, Box<Demand>),
}

/// Whether an encoded transaction may hold very many operations. Values of puts don't count,
/// because they are not parsed.
pub fn is_long(bytes: &[u8]) -> bool {
    bytes.len() > SHORT_BYTES_MAX && weight(bytes).is_none_or(|weight| weight > SHORT_BYTES_MAX)
}

/// Estimates the work of decoding a transaction, in bytes; `None` if it is malformed.
fn weight(mut bytes: &[u8]) -> Option<usize> {
    let mut weight = 0;
    while !bytes.is_empty() && weight <= SHORT_BYTES_MAX {
        let (field, wire_type) = decode_key(&mut bytes).ok()?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, field, &mut bytes, DecodeContext::default()).ok()?;
            continue;
        }
        let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
        let (message, rest) = bytes.split_at_checked(length)?;
        let is_put = matches!(field, SUCCESS | FAILURE) && message.first() == Some(&PUT_KEY);
        weight += if is_put { 0 } else { length }.max(OPERATION_BYTES);
        bytes = rest;
    }
    Some(weight)
}

/// Executes a transaction with very many operations. The checks run in the same order as for a
/// short one.
pub async fn answer(
    services: &Services,
    actor: Actor,
    bytes: Bytes,
) -> Result<Reply<pb::TxnResponse>, Status> {
    let Services {
        member,
        reader,
        writes,
        proposer,
        ..
    } = services;
    let work = (
        Flow::of(member, &actor, &[]),
        (bytes.len() / OPERATION_BYTES) as u64,
    );
    let (encoder, caller) = (proposer.clone(), actor.clone());
    let read = move || -> Result<_, Status> {
        // Transactions that arrived together may have used up the memory since.
        if caller.account().refuses(bytes.len()) {
            AdmissionEvent::MemoryRefused.count();
            return Err(ApiError::RequestTooManyRequests.into());
        }
        let _decoding = caller.account().charge(bytes.len() * DECODING_FACTOR);
        let request = decode(bytes)?;
        let memory = txn::charge(&caller, &request);
        let cost = quota::txn_cost(&request);
        Ok((memory, cost, check(&encoder, &caller, request, cost)))
    };
    let (memory, cost, checked) = reader.pool.run_for(work, ReadClass::Short, read).await??;
    writes.quota.check(cost).await?;
    let (command, demand) = match checked? {
        Checked::Reads(request) => {
            drop(memory);
            return txn::read(services, &actor, request).await;
        }
        Checked::Writes(command, demand) => (command, demand),
    };
    let mut ticket = writes.admit(&actor, *demand).await?;
    let outcome = proposer
        .propose_prepared(command, txn::guard(&ticket, memory.clone()))
        .await?;
    ticket.applied(&actor, &outcome).await?;
    let answer = txn::response(services, outcome)?;
    let encode = move || encode_answer(&answer);
    let encoded = reader.pool.run_for(work, ReadClass::Short, encode).await?;
    // Until it was encoded, the response was as large as the request.
    drop(memory);
    Ok(ticket.reply_with(&actor, encoded.len(), || encoded).await)
}

fn check(
    proposer: &Proposer,
    actor: &Actor,
    request: pb::TxnRequest,
    cost: u64,
) -> Result<Checked, ApiError> {
    validate::txn(&request, proposer.member.config.max_txn_ops)?;
    if is_read_only(&request) {
        return Ok(Checked::Reads(request));
    }
    let demand = Box::new(Demand::of_txn(&proposer.member, actor, &request, cost));
    Ok(Checked::Writes(
        proposer.prepare(actor, Verb::Txn(request)),
        demand,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use sternpost_proto::etcdserverpb::request_op::Request;

    fn txn(operations: usize, request: Request) -> Bytes {
        let operation = pb::RequestOp {
            request: Some(request),
        };
        let txn = pb::TxnRequest {
            failure: vec![operation; operations],
            ..Default::default()
        };
        txn.encode_to_vec().into()
    }

    #[test]
    fn is_long_depends_on_operation_count_not_value_size() {
        let put = |bytes: usize| {
            Request::RequestPut(pb::PutRequest {
                value: vec![0; bytes].into(),
                ..Default::default()
            })
        };
        let delete = Request::RequestDeleteRange(pb::DeleteRangeRequest::default());
        assert!(!is_long(&txn(100, put(10_000))));
        assert!(is_long(&txn(100_000, put(0))));
        assert!(!is_long(&txn(100, delete.clone())));
        let many = txn(100_000, delete);
        assert!(is_long(&many));
        let nested = pb::TxnRequest::decode(many).unwrap();
        assert!(is_long(&txn(1, Request::RequestTxn(nested))));
        assert!(is_long(&[0xff; SHORT_BYTES_MAX + 1]), "malformed input");
    }
}
