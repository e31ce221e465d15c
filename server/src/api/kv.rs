//! The KV service: ranges, puts, deletes, transactions, compactions.

use super::{
    generated::kv_server::Kv, long_txn, timing::record_duration, txn, validate, written::Written,
};
use crate::{
    actor::Actor,
    audit::is_read_only,
    error::ApiError,
    read::of_write::returned_by_delete,
    rpc::{self, Reply, ReplyStream, decode},
    services::Services,
    write::{compactor, footprint::Footprint, quota},
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use std::{sync::Arc, time::Instant};
use sternpost_metrics::RequestKind;
use sternpost_proto::{etcdserverpb as pb, internal::command::Verb};
use sternpost_storage::Response as Answer;
use tonic::Status;

#[tonic::async_trait]
impl Kv for Services {
    type RangeStreamStream = rpc::Replies<pb::RangeStreamResponse>;

    async fn range(
        self: Arc<Self>,
        request: rpc::Request<pb::RangeRequest>,
    ) -> rpc::Response<pb::RangeResponse> {
        rpc::unary(self, request, range).await
    }

    async fn range_stream(
        self: Arc<Self>,
        request: rpc::Request<pb::RangeRequest>,
    ) -> rpc::StreamResponse<pb::RangeStreamResponse> {
        rpc::server_stream(self, request, range_stream).await
    }

    async fn put(
        self: Arc<Self>,
        request: rpc::Request<pb::PutRequest>,
    ) -> rpc::Response<pb::PutResponse> {
        rpc::unary(self, request, put).await
    }

    async fn delete_range(
        self: Arc<Self>,
        request: rpc::Request<pb::DeleteRangeRequest>,
    ) -> rpc::Response<pb::DeleteRangeResponse> {
        rpc::unary(self, request, delete_range).await
    }

    async fn txn(
        self: Arc<Self>,
        request: rpc::Request<pb::TxnRequest>,
    ) -> rpc::Response<pb::TxnResponse> {
        rpc::unary_with(Ok, self, request, txn).await
    }

    async fn compact(
        self: Arc<Self>,
        request: rpc::Request<pb::CompactionRequest>,
    ) -> rpc::Response<pb::CompactionResponse> {
        rpc::unary(self, request, compact).await
    }
}

async fn range(
    services: Arc<Services>,
    actor: Actor,
    request: pb::RangeRequest,
) -> Result<Reply<pb::RangeResponse>, Status> {
    let Services { member, reader, .. } = &*services;
    reader.check_learner(&request)?;
    validate::range(&request)?;
    member.count_read(&request);
    let started = Instant::now();
    let ranged = reader.encoded_range(&actor, request).await;
    let buffers = record_duration(member, RequestKind::Range, started, ranged)?;
    member.metrics.mvcc.range_total.inc();
    Ok(Reply::Encoded(buffers))
}

async fn range_stream(
    services: Arc<Services>,
    actor: Actor,
    request: pb::RangeRequest,
) -> Result<ReplyStream<pb::RangeStreamResponse>, Status> {
    validate::range_stream(&request)?;
    services.member.count_read(&request);
    let stream = record_duration(
        &services.member,
        RequestKind::Range,
        Instant::now(),
        services.streams.start(&actor, request).await,
    )?;
    services.member.metrics.mvcc.range_total.inc();
    Ok(Box::pin(
        stream.map(|chunk| Ok(Reply::Encoded(vec![chunk?]))),
    ))
}

async fn put(
    services: Arc<Services>,
    actor: Actor,
    request: pb::PutRequest,
) -> Result<Reply<pb::PutResponse>, Status> {
    let cost = quota::put_cost(&request);
    // etcd checks the quota before it validates the request.
    services.quota.check(cost).await?;
    validate::put(&request)?;
    let _space = match request.ignore_value {
        true => {
            Box::pin(
                services
                    .quota
                    .admit(&services.reader, Footprint::of_put(&request)),
            )
            .await?
        }
        false => None,
    };
    let permit = match request.prev_kv {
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
    let memory = None;
    Ok(Written {
        answer,
        memory,
        permit,
    }
    .into_reply(&actor)
    .await)
}

async fn delete_range(
    services: Arc<Services>,
    actor: Actor,
    request: pb::DeleteRangeRequest,
) -> Result<Reply<pb::DeleteRangeResponse>, Status> {
    let written = delete(&services, &actor, request).await?;
    Ok(written.into_reply(&actor).await)
}

/// Deletes a key or a range of keys.
pub async fn delete<'a>(
    services: &'a Services,
    actor: &Actor,
    request: pb::DeleteRangeRequest,
) -> Result<Written<'a, pb::DeleteRangeResponse>, Status> {
    validate::delete_range(&request)?;
    let _space = services
        .quota
        .admit(&services.reader, Footprint::of(&request))
        .await?;
    let returned = returned_by_delete(&request);
    let memory = services.reader.reserve_for_write(actor, returned).await?;
    let permit = match memory.is_none() && request.prev_kv {
        true => Some(services.proposer.acquire_response_permit(actor).await?),
        false => None,
    };
    let proposed = services.proposer.propose(actor, Verb::DeleteRange(request));
    let outcome = proposed.await?;
    let Answer::DeleteRange(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer.into());
    };
    answer.header = Some(services.member.header(outcome.revision));
    Ok(Written {
        answer,
        memory,
        permit,
    })
}

/// Takes the request in encoded form, because a transaction with very many operations must not be
/// decoded on an RPC thread.
async fn txn(
    services: Arc<Services>,
    actor: Actor,
    bytes: Bytes,
) -> Result<Reply<pb::TxnResponse>, Status> {
    if long_txn::is_long(&bytes) {
        return Box::pin(long_txn::answer(&services, actor, bytes)).await;
    }
    let request = decode(bytes)?;
    let cost = txn::check(&services, &request).await?;
    if !is_read_only(&request) {
        let written = txn::write(&services, &actor, request, cost).await?;
        return Ok(written.into_reply(&actor).await);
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
