//! The KV service: ranges, puts, deletes, transactions, compactions.

use super::{generated::kv_server::Kv, long_txn, timing::record_duration, txn, validate};
use crate::{
    actor::Actor,
    admission::{CALL_COST, Charges},
    error::ApiError,
    member::Member,
    read::stream::RangeStream,
    rpc::{self, Reply, ReplyStream, is_read_only},
    services::Services,
    write::{admission::Ticket, compactor, demand::Demand, quota},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::{sync::Arc, time::Instant};
use sternpost_metrics::RequestKind;
use sternpost_proto::{
    decoded_txn_bytes, etcdserverpb as pb, internal::command::Verb, sternpostpb::limit_rule::Kind,
};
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
    if !request.serializable {
        member.shedding.check()?;
    }
    validate::range(&request)?;
    member.count_read(&request);
    let mut charges = read_charges(member, &actor, &request);
    charges.wait(member, CALL_COST).await?;
    let started = Instant::now();
    let ranged = reader.encoded_range(&actor, request).await;
    let buffers = record_duration(member, RequestKind::Range, started, ranged)?;
    member.metrics.mvcc.range_total.inc();
    charges.settle(|| buffers.iter().map(Bytes::len).sum());
    Ok(Reply::Encoded(buffers))
}

fn read_charges(member: &Member, actor: &Actor, range: &pb::RangeRequest) -> Charges {
    Charges::of(member, actor, Kind::ReadBytes, || {
        [(&range.key[..], &range.range_end[..])]
    })
}

async fn range_stream(
    services: Arc<Services>,
    actor: Actor,
    request: pb::RangeRequest,
) -> Result<ReplyStream<pb::RangeStreamResponse>, Status> {
    validate::range_stream(&request)?;
    services.member.count_read(&request);
    let mut charges = read_charges(&services.member, &actor, &request);
    charges.wait(&services.member, CALL_COST).await?;
    let stream = record_duration(
        &services.member,
        RequestKind::Range,
        Instant::now(),
        services.streams.start(&actor, request).await,
    )?;
    services.member.metrics.mvcc.range_total.inc();
    let stream = paced(stream, services.member.clone(), charges);
    Ok(Box::pin(
        stream.map(|chunk| Ok(Reply::Encoded(vec![chunk?]))),
    ))
}

/// Makes each chunk of a stream pay for its size before the next one is read.
fn paced(chunks: RangeStream, member: Arc<Member>, charges: Charges) -> RangeStream {
    if charges.is_empty() {
        return chunks;
    }
    let next = |(mut chunks, member, mut charges, is_first): (
        RangeStream,
        Arc<Member>,
        Charges,
        bool,
    )| async move {
        if !is_first {
            charges.wait(&member, CALL_COST).await?;
        }
        let chunk = chunks.next().await.transpose()?;
        charges.settle(|| chunk.as_ref().map_or(0, Bytes::len));
        Ok(chunk.map(|chunk| (chunk, (chunks, member, charges, false))))
    };
    Box::pin(stream::try_unfold((chunks, member, charges, true), next))
}

async fn put(
    services: Arc<Services>,
    actor: Actor,
    request: pb::PutRequest,
) -> Result<Reply<pb::PutResponse>, Status> {
    let Services { member, writes, .. } = &*services;
    // etcd checks the quota before it validates the request.
    writes.quota.check(quota::put_cost(&request)).await?;
    validate::put(&request)?;
    let demand = Demand::of_put(member, &actor, &request);
    let (ticket, outcome) = writes.execute(&actor, demand, Verb::Put(request)).await?;
    let Answer::Put(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer.into());
    };
    answer.header = Some(member.header(outcome.revision));
    Ok(ticket.reply(&actor, answer))
}

async fn delete_range(
    services: Arc<Services>,
    actor: Actor,
    request: pb::DeleteRangeRequest,
) -> Result<Reply<pb::DeleteRangeResponse>, Status> {
    let (ticket, answer) = delete(&services, &actor, request).await?;
    Ok(ticket.reply(&actor, answer))
}

/// Deletes a key or a range of keys.
pub async fn delete<'a>(
    services: &'a Services,
    actor: &Actor,
    request: pb::DeleteRangeRequest,
) -> Result<(Ticket<'a>, pb::DeleteRangeResponse), Status> {
    let Services { member, writes, .. } = services;
    validate::delete_range(&request)?;
    let demand = Demand::of_delete(member, actor, &request);
    let verb = Verb::DeleteRange(request);
    let (ticket, outcome) = writes.execute(actor, demand, verb).await?;
    let Answer::DeleteRange(mut answer) = outcome.response else {
        return Err(ApiError::UnexpectedAnswer.into());
    };
    answer.header = Some(member.header(outcome.revision));
    Ok((ticket, answer))
}

/// Takes the request in encoded form, because a transaction with very many operations must not be
/// decoded on an RPC thread.
async fn txn(
    services: Arc<Services>,
    actor: Actor,
    bytes: Bytes,
) -> Result<Reply<pb::TxnResponse>, Status> {
    let decoded_bytes = decoded_txn_bytes(&bytes, long_txn::SHORT_BYTES_MAX);
    if decoded_bytes > long_txn::SHORT_BYTES_MAX {
        return Box::pin(long_txn::answer(&services, actor, bytes)).await;
    }
    let memory = txn::charge(&actor, decoded_bytes);
    let request = txn::decode(bytes)?;
    let cost = txn::check(&services, &request).await?;
    if !is_read_only(&request) {
        let (ticket, answer) = txn::write(&services, &actor, request, cost, memory).await?;
        return Ok(ticket.reply(&actor, answer));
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
