//! The Election service. The candidate with the oldest key leads, and that key holds the value that
//! the leader proclaims.

use super::{
    generated::election_server::Election,
    in_process_client::{InProcessClient, strip_code},
    lock_queue::{self, EnterResult, Queue, QueueEntry, created_at, operation},
    observe,
};
use crate::{
    actor::Actor,
    error::ApiError,
    rpc::{self, ReplyStream},
    services::Services,
};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::{
    etcdserverpb::{self, request_op::Request},
    v3electionpb as pb,
};
use tonic::Status;

#[tonic::async_trait]
impl Election for Services {
    type ObserveStream = rpc::Replies<pb::LeaderResponse>;

    async fn campaign(
        self: Arc<Self>,
        request: rpc::Request<pb::CampaignRequest>,
    ) -> rpc::Response<pb::CampaignResponse> {
        rpc::unary(self, request, campaign).await
    }

    async fn proclaim(
        self: Arc<Self>,
        request: rpc::Request<pb::ProclaimRequest>,
    ) -> rpc::Response<pb::ProclaimResponse> {
        rpc::unary(self, request, proclaim).await
    }

    async fn leader(
        self: Arc<Self>,
        request: rpc::Request<pb::LeaderRequest>,
    ) -> rpc::Response<pb::LeaderResponse> {
        rpc::unary(self, request, leader).await
    }

    async fn observe(
        self: Arc<Self>,
        request: rpc::Request<pb::LeaderRequest>,
    ) -> rpc::StreamResponse<pb::LeaderResponse> {
        rpc::server_stream(self, request, observe).await
    }

    async fn resign(
        self: Arc<Self>,
        request: rpc::Request<pb::ResignRequest>,
    ) -> rpc::Response<pb::ResignResponse> {
        rpc::unary(self, request, resign).await
    }
}

async fn campaign(
    services: Arc<Services>,
    actor: Actor,
    request: pb::CampaignRequest,
) -> Result<pb::CampaignResponse, Status> {
    let caller = InProcessClient::new(services, actor);
    // Copied, so that the request's buffer is freed before the wait for leadership.
    let name = Bytes::copy_from_slice(&request.name);
    run_campaign(&caller, name, request.lease, request.value)
        .await
        .map_err(strip_code)
}

async fn run_campaign(
    caller: &InProcessClient,
    name: Bytes,
    lease: i64,
    value: Bytes,
) -> Result<pb::CampaignResponse, Status> {
    let lease = caller.lease(lease).await?;
    let EnterResult {
        entry,
        waiting,
        is_first,
        header,
        existing,
    } = QueueEntry::enter(caller, &Queue::new(&name), lease, value.clone()).await?;
    let leader = pb::LeaderKey {
        name,
        key: entry.key.clone(),
        rev: entry.revision,
        lease,
    };
    if existing.is_some_and(|own| own.value != value)
        && let Err(error) = proclaimed(caller, &leader, value).await
    {
        // As in etcd, a candidate that can't store its new value leaves the election. If leaving
        // fails too, the key is deleted when its lease expires.
        let _ = entry.leave().await;
        return Err(error);
    }
    if !is_first && entry.wait_until_first().await?.is_none() {
        return Err(ApiError::ElectionNotLeader.into());
    }
    waiting.disarm();
    Ok(pb::CampaignResponse {
        header,
        leader: Some(leader),
    })
}

async fn proclaim(
    services: Arc<Services>,
    actor: Actor,
    request: pb::ProclaimRequest,
) -> Result<pb::ProclaimResponse, Status> {
    let caller = InProcessClient::new(services, actor);
    let mut leader = request.leader.ok_or(ApiError::LeaderFieldMissing)?;
    let proclaimed = async {
        leader.lease = caller.lease(leader.lease).await?;
        proclaimed(&caller, &leader, request.value).await
    };
    let header = proclaimed.await.map_err(strip_code)?;
    Ok(pb::ProclaimResponse { header })
}

/// Stores a new value in the leader's key.
async fn proclaimed(
    caller: &InProcessClient,
    leader: &pb::LeaderKey,
    value: Bytes,
) -> Result<Option<etcdserverpb::ResponseHeader>, Status> {
    let put = etcdserverpb::PutRequest {
        key: leader.key.clone(),
        value,
        lease: leader.lease,
        ..Default::default()
    };
    let request = etcdserverpb::TxnRequest {
        compare: vec![created_at(leader.key.clone(), leader.rev)],
        success: vec![operation(Request::RequestPut(put))],
        failure: Vec::new(),
    };
    let answer = caller.txn(request).await?;
    if !answer.succeeded {
        return Err(ApiError::ElectionNotLeader.into());
    }
    Ok(answer.header)
}

async fn leader(
    services: Arc<Services>,
    actor: Actor,
    request: pb::LeaderRequest,
) -> Result<pb::LeaderResponse, Status> {
    let caller = InProcessClient::new(services, actor);
    let oldest = Queue::new(&request.name).oldest();
    let (header, kv) = caller.first(oldest).await.map_err(strip_code)?;
    Ok(pb::LeaderResponse {
        header: Some(header),
        kv: Some(kv.ok_or(ApiError::ElectionNoLeader)?),
    })
}

async fn observe(
    services: Arc<Services>,
    actor: Actor,
    request: pb::LeaderRequest,
) -> Result<ReplyStream<pb::LeaderResponse>, Status> {
    let queue = Queue::new(&request.name);
    Ok(observe::answers(
        InProcessClient::new(services, actor),
        queue,
    ))
}

async fn resign(
    services: Arc<Services>,
    actor: Actor,
    request: pb::ResignRequest,
) -> Result<pb::ResignResponse, Status> {
    let caller = InProcessClient::new(services, actor);
    let leader = request.leader.ok_or(ApiError::LeaderFieldMissing)?;
    let left = lock_queue::leave(&caller, leader.key, leader.rev).await;
    let header = left.map_err(strip_code)?;
    Ok(pb::ResignResponse { header })
}
