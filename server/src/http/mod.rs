//! The HTTP pages: `/health`, `/livez`, `/readyz`, `/version`, `/metrics`, `/debug/`, and the
//! JSON gateway under `/v3/`.
//!
//! The listeners call [`Pages::answer`] for each request that is not gRPC. Status codes, headers
//! and texts match etcd's, including those that etcd inherits from Go's HTTP server.

mod debug;
mod health;
mod origin_policy;
mod path;
mod pprof;
mod query;
pub mod reply;
mod scrape;

pub use origin_policy::OriginPolicy;
pub use scrape::metrics_page;

use crate::{
    actor::Connection,
    api::downgrade::storage_version,
    gateway::{Console, Gateway},
    services::Services,
};
use axum::{Router, body::Body, extract::State, routing::any};
use health::{LIVEZ, Probe, READYZ};
use http::{Method, Request, Response, StatusCode, Uri};
use path::Path;
use std::{convert::Infallible, sync::Arc};
use sternpost_config::version::ETCD_VERSION;
use sternpost_storage::ReadView;
use tower::Service as _;

/// The pages of a listener. Cheap to clone.
#[derive(Clone)]
pub struct Pages {
    router: Router,
    policy: Option<Arc<OriginPolicy>>,
    gateway: Option<Arc<Gateway>>,
    console: Option<Arc<Console>>,
}

impl Pages {
    /// The pages of a client URL.
    pub fn client(services: &Arc<Services>, policy: OriginPolicy) -> Self {
        let router = checks()
            .route("/version", any(version))
            .route("/debug/vars", any(debug::vars))
            .merge(pprof::routes(&services.member.config));
        Self {
            router: finish(router, services),
            policy: Some(Arc::new(policy)),
            gateway: None,
            console: None,
        }
    }

    /// Adds the JSON gateway.
    pub fn with_gateway(self, gateway: Option<Arc<Gateway>>) -> Self {
        Self { gateway, ..self }
    }

    /// Adds the console.
    pub fn with_console(self, console: Option<Arc<Console>>) -> Self {
        Self { console, ..self }
    }

    /// The pages of a metrics URL.
    pub fn metrics(services: &Arc<Services>) -> Self {
        Self {
            router: finish(checks(), services),
            policy: None,
            gateway: None,
            console: None,
        }
    }

    /// The pages of a peer URL. `for_etcd` has further routes in mixed mode.
    pub fn peer(services: &Arc<Services>, for_etcd: Option<Router>) -> Self {
        let router = Router::new()
            .route("/version", any(version))
            .route("/members", any(members));
        Self {
            router: finish(router, services).merge(for_etcd.unwrap_or_default()),
            policy: None,
            gateway: None,
            console: None,
        }
    }

    /// Answers a request that arrived on this connection.
    pub async fn answer(&self, request: Request<Body>, connection: &Connection) -> Response<Body> {
        // The console's responses never get CORS headers.
        if let Some(console) = &self.console
            && request.uri().path().starts_with("/console")
        {
            return console.answer(request, connection).await;
        }
        let Some(path) = Path::of(request.uri()) else {
            return reply::bad_request();
        };
        let path = match self.policy {
            Some(_) => path.with_current_prefix(),
            None => path,
        };
        let allowed = match &self.policy {
            None => None,
            Some(policy) => match policy.check(&request, connection.is_encrypted) {
                Ok(origin) => origin,
                Err(why) => return reply::text(StatusCode::MISDIRECTED_REQUEST, why),
            },
        };
        if let Some(gateway) = &self.gateway
            && let Some(why) = gateway.rejection_reason(path.decoded(), connection)
        {
            return reply::text(StatusCode::BAD_REQUEST, format!("{why}\n"));
        }
        let options = self.policy.is_some() && request.method() == Method::OPTIONS;
        let mut response = if options {
            Response::new(Body::empty())
        } else {
            self.route(request, &path, connection).await
        };
        if let Some(origin) = allowed {
            origin_policy::allow(response.headers_mut(), origin);
        }
        response
    }

    async fn route(
        &self,
        mut request: Request<Body>,
        path: &Path,
        connection: &Connection,
    ) -> Response<Body> {
        let (method, query) = (request.method(), request.uri().query());
        if let Some(location) = path.redirect(method, query, self.gateway.is_some()) {
            return reply::redirect(method, &location);
        }
        path.put(request.uri_mut());
        if let Some(gateway) = &self.gateway
            && path.is_gateway()
        {
            return gateway.answer(request, connection).await;
        }
        if !path.is_plain() {
            return reply::not_found();
        }
        let answered: Result<_, Infallible> = self.router.clone().call(request).await;
        let Ok(response) = answered;
        response
    }
}

fn checks() -> Router<Arc<Services>> {
    let router = Router::new()
        .route("/metrics", any(scrape::metrics))
        .route("/health", any(health::health));
    [LIVEZ, READYZ].into_iter().fold(router, |router, probe| {
        probe.names().fold(
            router.route(&format!("/{}", probe.kind), probe_route(probe, None)),
            |router, name| {
                router.route(
                    &format!("/{}/{name}", probe.kind),
                    probe_route(probe, Some(name)),
                )
            },
        )
    })
}

fn probe_route(
    probe: Probe,
    only: Option<&'static str>,
) -> axum::routing::MethodRouter<Arc<Services>> {
    any(
        move |State(services): State<Arc<Services>>, method: Method, uri: Uri| async move {
            probe
                .answer(&services.member, only, &method, uri.query())
                .await
        },
    )
}

fn finish(router: Router<Arc<Services>>, services: &Arc<Services>) -> Router {
    router
        .fallback(async || reply::not_found())
        .with_state(services.clone())
}

async fn version(State(services): State<Arc<Services>>, method: Method) -> Response<Body> {
    if method != Method::GET {
        return reply::method_not_allowed();
    }
    let view = services.member.node.reads().view();
    let (cluster, storage) = match view.cluster_version() {
        Some(version) => (version, storage_version(&view)),
        None => ("not_decided", "unknown"),
    };
    let body = format!(
        "{{\"etcdserver\":\"{ETCD_VERSION}\",\"etcdcluster\":\"{cluster}\",\"storage\":\"{storage}\"}}"
    );
    reply::json(StatusCode::OK, body)
}

/// `/members`: the member list as JSON, in the format that etcd uses between peers.
async fn members(State(services): State<Arc<Services>>, method: Method) -> Response<Body> {
    if method != Method::GET {
        return reply::method_not_allowed();
    }
    let list = members_json(&services.member.node.reads().view());
    let mut response = reply::json(StatusCode::OK, list);
    let cluster = format!("{:x}", services.member.node.identity().cluster_id);
    let cluster = http::HeaderValue::try_from(cluster).expect("hex digits are a header value");
    response.headers_mut().insert("x-etcd-cluster-id", cluster);
    response
}

/// The member list as etcd encodes it.
pub fn members_json(view: &ReadView) -> String {
    let list: Vec<_> = view
        .members()
        .iter()
        .map(|(id, record)| {
            let mut one = serde_json::Map::new();
            one.insert("id".to_owned(), id.0.into());
            one.insert("peerURLs".to_owned(), record.peer_urls.clone().into());
            if record.is_learner {
                one.insert("isLearner".to_owned(), true.into());
            }
            if !record.name.is_empty() {
                one.insert("name".to_owned(), record.name.clone().into());
            }
            if !record.client_urls.is_empty() {
                one.insert("clientURLs".to_owned(), record.client_urls.clone().into());
            }
            serde_json::Value::Object(one)
        })
        .collect();
    format!("{}\n", serde_json::Value::from(list))
}

#[cfg(test)]
mod tests;
