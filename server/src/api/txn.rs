//! Transactions: the steps shared by ordinary transactions and by those with very many operations
//! (`long_txn.rs`).

use super::{timing::record_duration, validate};
use crate::{
    actor::Actor,
    admission::{CALL_COST, Charges},
    error::ApiError,
    memory::{CALL_BYTES, MemoryReservation, Use},
    read::ranges,
    rpc::{Reply, malformed},
    services::Services,
    write::{admission::Ticket, demand::Demand, propose::Outcome, quota},
};
use bytes::Bytes;
use std::{sync::Arc, time::Instant};
use sternpost_metrics::RequestKind;
use sternpost_proto::{
    decode_txn, etcdserverpb as pb, internal::command::Verb, is_too_deep,
    sternpostpb::limit_rule::Kind,
};
use sternpost_storage::Response as Answer;
use tonic::Status;

/// Decodes a request. Each level of nesting counts as an operation, as in etcd.
pub fn decode(encoded: Bytes) -> Result<pb::TxnRequest, Status> {
    decode_txn(encoded).map_err(|error| {
        if is_too_deep(&error) {
            ApiError::TooManyOps.into()
        } else {
            malformed(&error)
        }
    })
}

/// Charges a decoded request to its connection, unless the charge for the call covers it.
pub fn charge(actor: &Actor, bytes: usize) -> Option<Arc<MemoryReservation>> {
    (bytes > CALL_BYTES).then(|| Arc::new(actor.account().charge(Use::Request, bytes)))
}

/// Checks the quota and validates the request. Returns the transaction's quota cost.
pub async fn check(services: &Services, request: &pb::TxnRequest) -> Result<u64, Status> {
    let cost = quota::txn_cost(request);
    services.writes.quota.check(cost).await?;
    validate::txn(request, services.member.config.max_txn_ops)?;
    Ok(cost)
}

/// Executes a validated transaction that contains only ranges.
pub async fn read(
    services: &Services,
    actor: &Actor,
    request: pb::TxnRequest,
) -> Result<Reply<pb::TxnResponse>, Status> {
    if let Some(usage) = &services.member.usage {
        usage.read_txn(&request);
    }
    let spans = || ranges(&request).map(|it| (&it.key[..], &it.range_end[..]));
    let mut charges = Charges::of(&services.member, actor, Kind::ReadBytes, spans);
    charges.wait(&services.member, CALL_COST).await?;
    let started = Instant::now();
    let answered = services.reader.encoded_txn(actor, request).await;
    let answered = record_duration(
        &services.member,
        RequestKind::ReadonlyTxn,
        started,
        answered,
    );
    let (buffers, ranges) = answered?;
    services.member.metrics.mvcc.count_ranges(ranges);
    charges.settle(|| buffers.iter().map(Bytes::len).sum());
    Ok(Reply::Encoded(buffers))
}

/// Executes a validated transaction that needs a log entry.
pub async fn write<'a>(
    services: &'a Services,
    actor: &Actor,
    request: pb::TxnRequest,
    cost: u64,
    memory: Option<Arc<MemoryReservation>>,
) -> Result<(Ticket<'a>, pb::TxnResponse), Status> {
    let Services { member, writes, .. } = services;
    let mut ticket = writes
        .admit(actor, Demand::of_txn(member, actor, &request, cost))
        .await?;
    let answer = propose(services, actor, &mut ticket, request, memory).await?;
    Ok((ticket, answer))
}

/// Executes a transaction that has been admitted.
pub async fn propose(
    services: &Services,
    actor: &Actor,
    ticket: &mut Ticket<'_>,
    request: pb::TxnRequest,
    memory: Option<Arc<MemoryReservation>>,
) -> Result<pb::TxnResponse, Status> {
    let command = services.proposer.prepare(actor, Verb::Txn(request));
    let outcome = ticket.propose(actor, command, memory).await?;
    Ok(response(services, outcome)?)
}

/// The response to an applied transaction.
pub fn response(services: &Services, outcome: Outcome) -> Result<pb::TxnResponse, ApiError> {
    let Answer::Txn(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer);
    };
    answer.header = Some(services.member.header(outcome.revision));
    Ok(answer)
}
