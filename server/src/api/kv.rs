//! The KV service: ranges, puts, deletes, transactions, compactions.

use super::{
    framed::{self, into_framed},
    long_txn,
    timing::record_duration,
    txn, validate,
};
use crate::{
    actor::Actor,
    audit::is_read_only,
    error::ApiError,
    rpc::{Framed, Methods, answers, decode},
    services::Services,
    write::{compactor, quota},
};
use axum::body::Body;
use bytes::Bytes;
use std::{sync::Arc, time::Instant};
use sternpost_metrics::RequestKind;
use sternpost_proto::{etcdserverpb as pb, internal::command::Verb};
use sternpost_storage::{ReadView, Response as Answer};
use tonic::Status;

/// Adds the service's methods.
pub fn add(methods: Methods, services: &Arc<Services>) -> Methods {
    methods
        .with_framed("/etcdserverpb.KV/Range", services, range)
        .with("/etcdserverpb.KV/Put", services, put)
        .with_bytes("/etcdserverpb.KV/Txn", services, txn)
        .with("/etcdserverpb.KV/DeleteRange", services, delete_range)
        .with_stream("/etcdserverpb.KV/RangeStream", services, range_stream)
        .with("/etcdserverpb.KV/Compact", services, compact)
}

/// The response is encoded on the thread that reads the keys, and charged to the read pool's memory
/// budget until it is sent.
async fn range(
    services: Arc<Services>,
    actor: Actor,
    request: pb::RangeRequest,
) -> Result<Framed, Status> {
    let Services { member, reader, .. } = &*services;
    reader.check_learner(&request)?;
    validate::range(&request)?;
    member.count_read(&request);
    let started = Instant::now();
    let encoder = reader.clone();
    let read =
        move |view: &ReadView, request: &pb::RangeRequest| framed::range(&encoder, view, request);
    let ranged = reader.range_with(&actor, request, read).await;
    let (pieces, reservation) = record_duration(member, RequestKind::Range, started, ranged)?;
    member.metrics.mvcc.range_total.inc();
    into_framed(pieces, reservation)
}

async fn range_stream(
    services: Arc<Services>,
    actor: Actor,
    request: pb::RangeRequest,
) -> Result<Body, Status> {
    validate::range_stream(&request)?;
    services.member.count_read(&request);
    let stream = record_duration(
        &services.member,
        RequestKind::Range,
        Instant::now(),
        services.streams.start(&actor, request).await,
    )?;
    services.member.metrics.mvcc.range_total.inc();
    Ok(answers(stream))
}

async fn put(
    services: Arc<Services>,
    actor: Actor,
    request: pb::PutRequest,
) -> Result<pb::PutResponse, Status> {
    let cost = quota::put_cost(&request);
    // etcd checks the quota before it validates the request.
    services.quota.check(cost).await?;
    validate::put(&request)?;
    let _permit = match request.prev_kv {
        true => Some(services.proposer.acquire_response_permit(&actor).await?),
        false => None,
    };
    let proposed = services.proposer.propose(&actor, Verb::Put(request));
    let outcome = proposed.await?;
    services.quota.recheck(cost).await?;
    let Answer::Put(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer.into());
    };
    answer.header = Some(services.member.header(outcome.revision));
    Ok(answer)
}

/// Deletes a key or a range of keys.
pub async fn delete_range(
    services: Arc<Services>,
    actor: Actor,
    request: pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Status> {
    validate::delete_range(&request)?;
    let _permit = match request.prev_kv {
        true => Some(services.proposer.acquire_response_permit(&actor).await?),
        false => None,
    };
    let proposed = services
        .proposer
        .propose(&actor, Verb::DeleteRange(request));
    let outcome = proposed.await?;
    let Answer::DeleteRange(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer.into());
    };
    answer.header = Some(services.member.header(outcome.revision));
    Ok(answer)
}

/// Takes the request in encoded form, because a transaction with very many operations must not be
/// decoded on an RPC thread.
async fn txn(services: Arc<Services>, actor: Actor, bytes: Bytes) -> Result<Framed, Status> {
    if long_txn::is_long(&bytes) {
        return Box::pin(long_txn::answer(&services, actor, bytes)).await;
    }
    let request = decode(bytes)?;
    let cost = txn::check(&services, &request).await?;
    if !is_read_only(&request) {
        return Framed::of(&txn::write(&services, &actor, request, cost).await?);
    }
    txn::read(&services, &actor, request).await
}

async fn compact(
    services: Arc<Services>,
    actor: Actor,
    request: pb::CompactionRequest,
) -> Result<pb::CompactionResponse, Status> {
    Ok(compactor::compact(&services.proposer, &actor, request).await?)
}
