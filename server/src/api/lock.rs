//! The Lock service: locks that the server acquires for a client.

use super::{
    generated::lock_server::Lock,
    in_process_client::{InProcessClient, strip_code},
    lock_queue::{EnterResult, Queue, QueueEntry},
};
use crate::{actor::Actor, error::ApiError, rpc, services::Services};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::v3lockpb as pb;
use tonic::Status;

#[tonic::async_trait]
impl Lock for Services {
    async fn lock(
        self: Arc<Self>,
        request: rpc::Request<pb::LockRequest>,
    ) -> rpc::Response<pb::LockResponse> {
        rpc::unary(self, request, lock).await
    }

    async fn unlock(
        self: Arc<Self>,
        request: rpc::Request<pb::UnlockRequest>,
    ) -> rpc::Response<pb::UnlockResponse> {
        rpc::unary(self, request, unlock).await
    }
}

async fn lock(
    services: Arc<Services>,
    actor: Actor,
    request: pb::LockRequest,
) -> Result<pb::LockResponse, Status> {
    let caller = InProcessClient::new(services, actor);
    // The request's buffer is freed before the wait for the lock.
    let (queue, lease) = (Queue::new(&request.name), request.lease);
    drop(request);
    acquire(&caller, queue, lease).await.map_err(strip_code)
}

async fn acquire(
    caller: &InProcessClient,
    queue: Queue,
    lease: i64,
) -> Result<pb::LockResponse, Status> {
    let lease = caller.lease(lease).await?;
    let entered = QueueEntry::enter(caller, &queue, lease, Bytes::new()).await?;
    let EnterResult {
        entry,
        waiting,
        is_first,
        mut header,
        ..
    } = entered;
    if !is_first {
        header = Some(
            entry
                .wait_until_first()
                .await?
                .ok_or(ApiError::SessionExpired)?,
        );
    }
    waiting.disarm();
    let key = entry.key;
    Ok(pb::LockResponse { header, key })
}

async fn unlock(
    services: Arc<Services>,
    actor: Actor,
    request: pb::UnlockRequest,
) -> Result<pb::UnlockResponse, Status> {
    let caller = InProcessClient::new(services, actor);
    let deleted = caller.delete(request.key).await.map_err(strip_code)?;
    Ok(pb::UnlockResponse {
        header: deleted.header,
    })
}
