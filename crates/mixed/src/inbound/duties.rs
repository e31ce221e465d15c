//! The routes of etcd's peer port that are not part of raft.

use axum::{
    body::{Body, to_bytes},
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, Method, Request, StatusCode};
use prost::Message as _;
use serde_json::{Value, json};
use sternpost_proto::{
    etcdlog::{LeaseInternalRequest, LeaseInternalResponse},
    etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveResponse},
    internal::HashKvResponse,
};
use tonic::{Code, Status};

const REQUEST_BYTES_MAX: usize = 4096;

/// The server's side of the requests that etcd members make. Errors have etcd's codes and texts.
#[tonic::async_trait]
pub trait Host: Send + Sync + 'static {
    /// Renews a lease if this member leads. Returns its TTL, or 0 if it doesn't exist.
    async fn renew_lease(&self, id: i64) -> Result<i64, Status>;
    /// Describes a lease if this member leads. `None` if it doesn't exist.
    async fn lease(&self, id: i64, keys: bool) -> Result<Option<LeaseTimeToLiveResponse>, Status>;
    /// Promotes a learner for the client whose token is in `headers`. Returns the members as JSON.
    async fn promote(&self, id: u64, headers: &HeaderMap) -> Result<String, PromoteError>;
    /// This member's HashKV at a revision.
    async fn hash_kv(&self, revision: i64) -> Result<HashKvResponse, Status>;
}

/// Why a learner was not promoted. Each variant has the status that a client would receive.
#[derive(Debug)]
pub enum PromoteError {
    /// The learner has not caught up with the leader.
    NotReady(Status),
    /// The member is a voter.
    NotLearner(Status),
    /// The member is unknown, the client lacks the permission, or the change has failed.
    Failed(Status),
}

type Refusal = (StatusCode, String);

fn bad_request(error: impl ToString) -> Refusal {
    (StatusCode::BAD_REQUEST, error.to_string())
}

fn refused(status: Status) -> Refusal {
    bad_request(status.message())
}

fn no_lease() -> Refusal {
    (StatusCode::NOT_FOUND, "lease not found".to_owned())
}

/// Answers a request for one of these routes.
pub(super) async fn answer(host: &dyn Host, request: Request<Body>) -> Result<Response, Refusal> {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, REQUEST_BYTES_MAX)
        .await
        .map_err(bad_request)?;
    let path = head.uri.path();
    Ok(match (head.method, path) {
        (Method::POST, "/leases") => {
            let id = LeaseKeepAliveRequest::decode(body).map_err(bad_request)?.id;
            let ttl = host.renew_lease(id).await.map_err(refused)?;
            let renewed = (ttl > 0).then_some(LeaseKeepAliveResponse {
                header: None,
                id,
                ttl,
            });
            renewed
                .ok_or_else(no_lease)?
                .encode_to_vec()
                .into_response()
        }
        (Method::POST, "/leases/internal") => {
            let request = LeaseInternalRequest::decode(body).map_err(bad_request)?;
            let request = request.request.unwrap_or_default();
            let lease = host
                .lease(request.id, request.keys)
                .await
                .map_err(refused)?;
            let response = Some(lease.ok_or_else(no_lease)?);
            LeaseInternalResponse { response }
                .encode_to_vec()
                .into_response()
        }
        (Method::GET, "/members/hashkv") => {
            let request: Value = serde_json::from_slice(&body).map_err(bad_request)?;
            let revision = request["revision"].as_i64().unwrap_or(0);
            let found = host.hash_kv(revision).await.map_err(refused)?;
            let response = json!({
                "header": { "revision": found.hash_revision },
                "hash": found.hash,
                "compact_revision": found.compact_revision,
                "hash_revision": found.hash_revision,
            });
            response.to_string().into_response()
        }
        (Method::GET, "/downgrade/enabled") => "false".into_response(),
        (Method::POST, _) if let Some(id) = path.strip_prefix("/members/promote/") => {
            let promoted = host
                .promote(id.parse().map_err(bad_request)?, &head.headers)
                .await;
            promoted.map_err(not_promoted)?.into_response()
        }
        _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
    })
}

/// etcd recognizes these errors by their status and their text.
fn not_promoted(error: PromoteError) -> Refusal {
    match error {
        PromoteError::NotReady(status) => {
            (StatusCode::PRECONDITION_FAILED, status.message().to_owned())
        }
        PromoteError::NotLearner(status) => (
            StatusCode::PRECONDITION_FAILED,
            status.message().replace("etcdserver:", "membership:"),
        ),
        PromoteError::Failed(status) if status.code() == Code::NotFound => {
            (StatusCode::NOT_FOUND, status.message().to_owned())
        }
        PromoteError::Failed(status) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            status.message().to_owned(),
        ),
    }
}
