//! Transactions with very many operations. The largest accepted message can hold more than a
//! hundred thousand operations. Decoding, checking and encoding them takes tens of milliseconds, so
//! this work runs on a reader thread instead of an RPC thread.

use super::{txn, validate};
use crate::{
    actor::Actor,
    admission::Flow,
    error::ApiError,
    member::Member,
    read::ReadClass,
    rpc::{Reply, is_read_only},
    services::Services,
    write::{
        demand::Demand,
        propose::{Counted, Proposer},
        quota,
    },
};
use bytes::Bytes;
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::{
    decoded_txn_bytes, encode_answer, etcdserverpb as pb, internal::command::Verb,
};
use sternpost_raft::Prepared;
use tonic::Status;

/// A transaction is decoded on the RPC thread if that takes no more memory than this. It then has
/// at most a thousand operations, which take less than half a millisecond to process.
pub const SHORT_BYTES_MAX: usize = 128 << 10;
/// For its turn among the reads, a transaction counts as one row for this many encoded bytes.
const OPERATION_BYTES: usize = 64;

/// A decoded and validated transaction.
enum Checked {
    /// Contains only ranges.
    Reads(pb::TxnRequest),
    /// Contains writes, so it needs a log entry.
    Writes(Result<Counted<Prepared>, ApiError>, Box<Demand>),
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
        let decoded_bytes = admit(&encoder.member, &caller, &bytes)?;
        let memory = txn::charge(&caller, decoded_bytes);
        let request = txn::decode(bytes)?;
        let cost = quota::txn_cost(&request);
        Ok((memory, cost, check(&encoder, &caller, request, cost)))
    };
    let (memory, cost, checked) = reader.pool.run_for(work, ReadClass::Short, read).await??;
    writes.quota.check(cost).await?;
    let (command, demand) = match checked? {
        Checked::Reads(request) => return txn::read(services, &actor, request).await,
        Checked::Writes(command, demand) => (command, demand),
    };
    let mut ticket = writes.admit(&actor, *demand).await?;
    let outcome = ticket.propose(&actor, command, memory.clone()).await?;
    let answer = txn::response(services, outcome)?;
    let encode = move || encode_answer(&answer);
    let encoded = reader.pool.run_for(work, ReadClass::Short, encode).await?;
    drop(memory);
    Ok(ticket.reply_with(&actor, vec![encoded.into()]))
}

/// Returns the memory that the decoded transaction and its equally large response need, or refuses it.
fn admit(member: &Member, actor: &Actor, encoded: &[u8]) -> Result<usize, ApiError> {
    let bytes_max = member.memory_shares().transaction as usize;
    let bytes = decoded_txn_bytes(encoded, bytes_max);
    let refusal = if bytes > bytes_max {
        ApiError::TooManyOps
    } else if actor.account().refuses(2 * bytes) {
        // Transactions that arrived together have used up the memory.
        ApiError::RequestTooManyRequests
    } else {
        return Ok(2 * bytes);
    };
    AdmissionEvent::MemoryRefused.count();
    Err(refusal)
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
