//! Routes the requests on the peer port.

use super::{counted::CountedBody, duties::DutiesService};
use crate::{member::Member, memory::MemoryPool, services::Services};
use axum::{BoxError, Router, body::Body};
use bytes::Bytes;
use http::{Request, Response};
use std::{net::SocketAddr, sync::Arc};
use sternpost_autojoin::{JoinService, PeerRoutes, Supervisor};
use sternpost_metrics::RemoteEnd;
use sternpost_proto::internal::duties_server::DutiesServer;
use tower::Service as _;

/// The header with the ID of the calling member.
const FROM: &str = "sternpost-from";

/// The services for other members. Cloning is cheap.
#[derive(Clone)]
pub struct PeerServices {
    router: Router,
    member: Arc<Member>,
    routes: Option<Arc<PeerRoutes>>,
    join: Option<Arc<JoinService>>,
}

impl PeerServices {
    /// Combines the consensus service and `Duties`. Also adds the `Join` service if automatic
    /// membership (`--sternpost-join`) is enabled.
    pub fn new(services: &Arc<Services>, supervisor: Option<&Supervisor>) -> Self {
        let member = &services.member;
        let mut services = member
            .node
            .peer_service()
            .add_service(DutiesServer::new(DutiesService(services.clone())));
        if let Some(supervisor) = supervisor {
            services = supervisor.service.add_to(services);
        }
        Self {
            router: services.into_axum_router(),
            member: member.clone(),
            routes: supervisor.map(|it| it.routes.clone()),
            join: supervisor.map(|it| it.service.clone()),
        }
    }

    /// The pool of the member's clients.
    pub fn client_pool(&self) -> &Arc<MemoryPool> {
        &self.member.memory
    }

    /// Handles a request from the address `source`.
    pub async fn answer<B>(&self, request: Request<B>, source: Option<SocketAddr>) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError>,
    {
        if !request
            .uri()
            .path()
            .starts_with("/sternpost.internal.Join/")
        {
            if self.routes.as_ref().is_some_and(|it| !it.are_open()) {
                return tonic::Status::unavailable("the member is still starting").into_http();
            }
            self.member.mode_decided().await;
        }
        let caller = request.headers().get(FROM).and_then(|id| id.to_str().ok());
        let caller = caller.and_then(|id| u64::from_str_radix(id, 16).ok());
        if let (Some(join), Some(id)) = (&self.join, caller)
            && join.is_stranger(id)
        {
            return tonic::Status::unavailable("the caller is not in the member list").into_http();
        }
        let bytes = self
            .member
            .metrics
            .traffic
            .of(RemoteEnd::Incoming(caller.unwrap_or(0)));
        let mut request = request.map(|body| CountedBody::call(body, bytes.clone()));
        if let Some(source) = source {
            request.extensions_mut().insert(source);
        }
        let Ok(answer) = self.router.clone().call(request).await;
        answer.map(|body| Body::new(CountedBody::answer(body, bytes)))
    }
}
