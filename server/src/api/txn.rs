//! Transactions: the steps shared by ordinary transactions and by those with very many operations
//! (`long_txn.rs`).

use super::{timing::record_duration, validate, written::Written};
use crate::{
    actor::Actor,
    error::ApiError,
    read::of_write::returned_by_txn,
    rpc::Reply,
    services::Services,
    write::{footprint::Footprint, propose::Outcome, quota},
};
use std::time::Instant;
use sternpost_metrics::RequestKind;
use sternpost_proto::{
    etcdserverpb::{self as pb, request_op::Request},
    internal::command::Verb,
};
use sternpost_storage::Response as Answer;
use tonic::Status;

/// Checks the quota and validates the request. Returns the transaction's quota cost.
pub async fn check(services: &Services, request: &pb::TxnRequest) -> Result<u64, Status> {
    let cost = quota::txn_cost(request);
    services.quota.check(cost).await?;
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
    Ok(Reply::Encoded(buffers))
}

/// Executes a validated transaction that needs a log entry.
pub async fn write<'a>(
    services: &'a Services,
    actor: &Actor,
    request: pb::TxnRequest,
    cost: u64,
) -> Result<Written<'a, pb::TxnResponse>, ApiError> {
    let _space = services
        .quota
        .admit(&services.reader, Footprint::of_txn(&request))
        .await?;
    let returned = returned_by_txn(&request);
    let memory = services.reader.reserve_for_write(actor, returned).await?;
    let permit = match memory.is_none() && returns_values(&request) {
        true => Some(services.proposer.acquire_response_permit(actor).await?),
        false => None,
    };
    let proposed = services.proposer.propose(actor, Verb::Txn(request));
    let outcome = proposed.await?;
    let answer = applied(services, outcome, cost).await?;
    Ok(Written {
        answer,
        memory,
        permit,
    })
}

/// Whether the response may contain values.
fn returns_values(request: &pb::TxnRequest) -> bool {
    let mut operations = request.success.iter().chain(&request.failure);
    operations.any(|operation| match &operation.request {
        Some(Request::RequestPut(put)) => put.prev_kv,
        Some(Request::RequestDeleteRange(delete)) => delete.prev_kv,
        Some(Request::RequestRange(_) | Request::RequestTxn(_)) => true,
        None => false,
    })
}

/// Completes an applied transaction: checks the quota again and builds the response.
pub async fn applied(
    services: &Services,
    outcome: Outcome,
    cost: u64,
) -> Result<pb::TxnResponse, ApiError> {
    services.quota.recheck(cost).await?;
    let Answer::Txn(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer);
    };
    answer.header = Some(services.member.header(outcome.revision));
    Ok(answer)
}
