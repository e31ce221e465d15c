//! The routes of etcd's peer port that Sternpost serves only in mixed mode.

use super::{Host, Inbox, Local, duties, import::import};
use crate::{
    codec::frame,
    link::{
        http::{CLUSTER_ID, FROM, PEER_URLS, TO, VERSION, hex, id_in},
        outbox::Lane,
        probe::{STAGE, Stage},
    },
};
use axum::{
    Router,
    body::{Body, to_bytes},
    response::{IntoResponse as _, Response},
    routing::any,
};
use chrono::Utc;
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use std::{collections::BTreeMap, convert::Infallible, sync::Arc};
use sternpost_config::version::ETCD_VERSION;
use sternpost_raft::peer::{Caller, MESSAGE_BYTES_MAX};
use sternpost_storage::MemberId;
use tokio::sync::watch;

const PATHS: [&str; 10] = [
    "/raft",
    "/raft/probing",
    "/raft/snapshot",
    "/raft/stream/message/{id}",
    "/raft/stream/msgapp/{id}",
    "/leases",
    "/leases/internal",
    "/members/hashkv",
    "/members/promote/{id}",
    "/downgrade/enabled",
];
/// The number of peer URLs that are taken from a request.
const ANNOUNCED_MAX: usize = 8;

type Refusal = (StatusCode, String);

fn refusal(status: StatusCode, text: &str) -> Refusal {
    (status, format!("{text}\n"))
}

/// Serves etcd members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Routes {
    pub(crate) local: Arc<Local>,
    pub(crate) stage: watch::Receiver<Stage>,
    pub(crate) inboxes: Arc<Mutex<BTreeMap<u64, Inbox>>>,
    pub(crate) host: Arc<dyn Host>,
}

impl Routes {
    pub(crate) fn into_router(self) -> Router {
        let handler = any(move |request| self.clone().answer(request));
        let add = |router: Router, path| router.route(path, handler.clone());
        PATHS.into_iter().fold(Router::new(), add)
    }

    async fn answer(self, request: Request<Body>) -> Response {
        let (identity, stage) = (self.local.node.identity(), *self.stage.borrow());
        if stage == Stage::Native {
            return refusal(StatusCode::NOT_FOUND, "404 page not found").into_response();
        }
        let is_foreign =
            id_in(request.headers(), CLUSTER_ID).is_some_and(|id| id != identity.cluster_id);
        let answered = match request.uri().path() {
            "/raft/probing" => Ok(json!({ "OK": true, "Now": Utc::now().to_rfc3339() })
                .to_string()
                .into_response()),
            _ if is_foreign => Err(refusal(
                StatusCode::PRECONDITION_FAILED,
                "cluster ID mismatch",
            )),
            _ if stage == Stage::Undecided => Err(refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                "the member is starting",
            )),
            path if path.starts_with("/raft") => self.raft(request).await,
            _ => duties::answer(&*self.host, request).await,
        };
        let mut response = answered.into_response();
        let headers = response.headers_mut();
        headers.insert(CLUSTER_ID, hex(identity.cluster_id));
        headers.insert(FROM, hex(identity.member_id));
        headers.insert(VERSION, HeaderValue::from_static(ETCD_VERSION));
        headers.insert(STAGE, HeaderValue::from_static(stage.name()));
        response
    }

    async fn raft(&self, request: Request<Body>) -> Result<Response, Refusal> {
        let (head, body) = request.into_parts();
        let inbox = self.inbox(&head.headers, head.method == Method::GET)?;
        let invalid = |error: anyhow::Error| {
            let error = error.to_string();
            tracing::warn!(
                member = format!("{:x}", inbox.link.id()),
                error,
                "refused a message of an etcd member"
            );
            refusal(StatusCode::BAD_REQUEST, &error)
        };
        match (head.method, head.uri.path()) {
            (Method::POST, "/raft") => {
                let body = to_bytes(body, MESSAGE_BYTES_MAX).await;
                let message = body.map_err(anyhow::Error::from).and_then(frame::decode);
                inbox
                    .deliver(message.map_err(invalid)?)
                    .await
                    .map_err(invalid)?;
            }
            (Method::POST, "/raft/snapshot") => {
                // In a task of its own, so that a conversion is not wasted if the connection breaks.
                let imported = tokio::spawn(import(inbox.clone(), body)).await;
                imported
                    .unwrap_or_else(|error| Err(error.into()))
                    .map_err(invalid)?;
            }
            (Method::GET, path) if path.starts_with("/raft/stream/") => {
                let lane = if path.contains("/msgapp/") {
                    Lane::Entries
                } else {
                    Lane::Messages
                };
                let frames = inbox.link.outbox.attach(lane).map(Ok::<_, Infallible>);
                return Ok(Body::from_stream(frames).into_response());
            }
            _ => {
                return Err(refusal(
                    StatusCode::METHOD_NOT_ALLOWED,
                    "Method Not Allowed",
                ));
            }
        }
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    /// The inbox for the sender of a request. A member that is catching up may not know the sender
    /// yet, so the request's peer URLs count too.
    fn inbox(&self, headers: &HeaderMap, is_stream: bool) -> Result<Inbox, Refusal> {
        let (node, links) = (&self.local.node, &self.local.links);
        let (own, cluster_id) = (node.identity().member_id, node.identity().cluster_id);
        let from = id_in(headers, FROM).filter(|id| ![0, own].contains(id));
        let from = from.filter(|_| id_in(headers, CLUSTER_ID).is_some());
        let from = from.ok_or_else(|| {
            refusal(
                StatusCode::BAD_REQUEST,
                "the sender or its cluster is not named",
            )
        })?;
        if node.reads().view().is_removed_member(MemberId(from)) {
            let status = if is_stream {
                StatusCode::GONE
            } else {
                StatusCode::FORBIDDEN
            };
            return Err(refusal(status, "removed member"));
        }
        if id_in(headers, TO).is_some_and(|to| to != own) {
            return Err(refusal(
                StatusCode::PRECONDITION_FAILED,
                "to field mismatch",
            ));
        }
        let urls = headers.get(PEER_URLS).and_then(|urls| urls.to_str().ok());
        let urls = urls
            .into_iter()
            .flat_map(|urls| urls.split(','))
            .take(ANNOUNCED_MAX);
        if let Some(link) = links.ensure(Caller::new(cluster_id, own, from), &[]) {
            link.http.urls.lock().announced = urls.map(str::to_owned).collect();
        }
        let inbox = self.inboxes.lock().get(&from).cloned();
        let inbox = inbox.filter(|inbox| inbox.link.runs_etcd());
        inbox.ok_or_else(|| refusal(StatusCode::NOT_FOUND, "error sender not found"))
    }
}
