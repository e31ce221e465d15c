//! The standard gRPC health service. It reports only the overall server status, under the empty
//! service name.

use crate::{
    actor::Actor,
    rpc::{Methods, answers},
};
use axum::body::Body;
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeMap, sync::Arc};
use tonic::Status;
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
};

/// Adds the service's methods. They always report `SERVING`: a server that responds is healthy.
pub fn add(methods: Methods) -> Methods {
    let nothing = Arc::new(());
    methods
        .with("/grpc.health.v1.Health/Check", &nothing, check)
        .with("/grpc.health.v1.Health/List", &nothing, list)
        .with_stream("/grpc.health.v1.Health/Watch", &nothing, watch)
}

/// The request of the `List` method. tonic-health lacks the messages of this method.
#[derive(Clone, PartialEq, prost::Message)]
struct ListRequest {}

#[derive(Clone, PartialEq, prost::Message)]
struct ListResponse {
    #[prost(btree_map = "string, message", tag = "1")]
    statuses: BTreeMap<String, HealthCheckResponse>,
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

async fn check(
    _: Arc<()>,
    _: Actor,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if request.service.is_empty() {
        return Ok(answer(ServingStatus::Serving));
    }
    Err(Status::not_found("unknown service"))
}

async fn list(_: Arc<()>, _: Actor, _: ListRequest) -> Result<ListResponse, Status> {
    let statuses = [(String::new(), answer(ServingStatus::Serving))].into();
    Ok(ListResponse { statuses })
}

/// Sends one message and keeps the stream open, because the status never changes while the server
/// runs.
async fn watch(_: Arc<()>, _: Actor, request: HealthCheckRequest) -> Result<Body, Status> {
    let status = if request.service.is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::ServiceUnknown
    };
    let first = stream::iter([Ok(answer(status))]);
    Ok(answers(first.chain(stream::pending())))
}
