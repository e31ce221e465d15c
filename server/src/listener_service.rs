//! The HTTP service of a listener. It dispatches each request to the gRPC server or to the HTTP
//! pages.
//!
//! The transport creates one [`ConnectionService`] for each connection, and calls it for each
//! request.
//!
//! | request | handler |
//! |---|---|
//! | HTTP/2 without TLS | gRPC; any other content type is rejected |
//! | HTTP/2 with TLS | gRPC if the content type says so, otherwise HTTP pages |
//! | HTTP/1 | HTTP pages |

use crate::{
    actor::Connection,
    http::Pages,
    memory::{ConnectionMemory, MemoryPool},
    peer::PeerServices,
    rpc::{ResponseBody, ResponseFuture, RpcServer, ready_response},
};
use axum::{Router, response::IntoResponse as _};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::Map};
use http::{
    HeaderValue, Request, Response, StatusCode, Version,
    header::{CONTENT_TYPE, DATE},
};
use http_body::Body;
use hyper::service::Service;
use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};
use tonic::Status;
use tower::ServiceExt as _;

/// A member that sheds its clients closes their connections from this age. A client that has its
/// address reconnects at once, and would otherwise make a handshake for each call.
const SHED_CONNECTION_AGE: Duration = Duration::from_millis(250);

/// How the paths of etcd's gRPC methods begin.
const CLIENT_PACKAGES: [&str; 3] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."];

/// The HTTP service of a listener. Cheap to clone.
#[derive(Clone)]
pub struct ListenerService(Arc<Handlers>);

#[derive(Default)]
struct Handlers {
    /// Receives the requests that no other handler takes.
    router: Option<Router>,
    calls: Option<Arc<RpcServer>>,
    peers: Option<Arc<PeerServices>>,
    pages: Option<Pages>,
}

impl ListenerService {
    /// A service for clients: gRPC calls, HTTP pages, or both.
    pub fn new(calls: Option<Arc<RpcServer>>, pages: Option<Pages>) -> Self {
        Self(Arc::new(Handlers {
            calls,
            pages,
            ..Handlers::default()
        }))
    }

    /// A service for other members: peer RPCs and HTTP pages.
    pub fn peer(peers: PeerServices, pages: Pages) -> Self {
        Self(Arc::new(Handlers {
            peers: Some(Arc::new(peers)),
            pages: Some(pages),
            ..Handlers::default()
        }))
    }

    /// A service that passes all requests to `router`, for a process that is not a cluster member
    /// yet.
    pub fn router(router: Router) -> Self {
        Self(Arc::new(Handlers {
            router: Some(router),
            ..Handlers::default()
        }))
    }

    /// The pool of the member's clients, if this service is for other members.
    pub fn pool_beside_peers(&self) -> Option<&Arc<MemoryPool>> {
        self.0.peers.as_deref().map(PeerServices::client_pool)
    }

    /// The service of one connection.
    pub fn for_connection(&self, connection: Connection) -> ConnectionService {
        ConnectionService {
            service: self.clone(),
            connection,
            opened: Instant::now(),
        }
    }

    fn answer<B>(&self, mut request: Request<B>, connection: &Connection) -> ResponseFuture
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<axum::BoxError>,
    {
        if request.version() == Version::HTTP_2 && !self.wants_page(&request, connection) {
            if let Some(calls) = &self.0.calls {
                return match refused_type(&request) {
                    None => calls.answer(request, connection),
                    Some(refusal) => ready_response(refusal),
                };
            }
            if let Some(peers) = self.0.peers.clone() {
                let source = connection.remote;
                request.extensions_mut().insert(connection.account.clone());
                return Box::pin(async move { peers.answer(request, source).await });
            }
        }
        let (handlers, connection) = (self.0.clone(), connection.clone());
        Box::pin(async move {
            let (version, request) = (request.version(), request.map(axum::body::Body::new));
            let mut answered = match (&handlers.router, &handlers.pages) {
                (Some(router), _) => router.clone().oneshot(request).await.into_response(),
                (None, Some(pages)) => pages.answer(request, &connection).await,
                (None, None) => not_found(),
            };
            if version == Version::HTTP_2 {
                answered.headers_mut().insert(DATE, date());
            }
            answered
        })
    }

    /// Whether an HTTP/2 request is for an HTTP page and not for gRPC. As in etcd, browsers may use
    /// HTTP/2 over TLS.
    fn wants_page<B>(&self, request: &Request<B>, connection: &Connection) -> bool {
        let is_call = |given: &HeaderValue| {
            let grpc = b"application/grpc";
            given
                .as_bytes()
                .windows(grpc.len())
                .any(|part| part == grpc)
        };
        connection.is_encrypted
            && self.0.pages.is_some()
            && !request.headers().get(CONTENT_TYPE).is_some_and(is_call)
    }
}

/// The `Date` header of a page. hyper adds it only for HTTP/1.
fn date() -> HeaderValue {
    let date = httpdate::fmt_http_date(SystemTime::now());
    date.try_into().expect("a date is plain text")
}

fn not_found() -> Response<axum::body::Body> {
    let mut response = Response::new("404 page not found\n".into());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

/// Rejects content types other than gRPC. As in etcd, HTTP/2 without TLS serves only gRPC.
fn refused_type<B>(request: &Request<B>) -> Option<Response<ResponseBody>> {
    let given = request
        .headers()
        .get(CONTENT_TYPE)
        .map_or(&b""[..], |value| value.as_bytes());
    let rest = given.strip_prefix(b"application/grpc");
    if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"+") || rest.starts_with(b";"))
    {
        return None;
    }
    let text = format!(
        "invalid gRPC request content-type {:?}",
        String::from_utf8_lossy(given)
    );
    let mut response = Status::invalid_argument(text).into_http::<axum::body::Body>();
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    Some(response)
}

/// The HTTP service of one connection.
pub struct ConnectionService {
    service: ListenerService,
    connection: Connection,
    opened: Instant,
}

impl ConnectionService {
    /// The memory that the server holds for this connection.
    pub fn account(&self) -> &ConnectionMemory {
        &self.connection.account
    }

    /// Whether the connection should close after this request, so that a load balancer can choose
    /// another member.
    pub fn sheds<B>(&self, request: &Request<B>) -> bool {
        let calls = self.service.0.calls.as_ref();
        calls.is_some_and(|it| it.sheds(request.uri().path()))
            && self.opened.elapsed() >= SHED_CONNECTION_AGE
    }

    /// Whether this is a connection to a peer URL.
    pub fn is_for_peers(&self) -> bool {
        self.service.0.peers.is_some()
    }

    /// Whether a client of etcd's API has this peer URL among its endpoints.
    pub fn is_misdirected<B>(&self, request: &Request<B>) -> bool {
        let is_call = |package| request.uri().path().starts_with(package);
        self.is_for_peers() && CLIENT_PACKAGES.into_iter().any(is_call)
    }

    /// Starts to handle a request.
    pub fn answer<B>(&self, request: Request<B>) -> ResponseFuture
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<axum::BoxError>,
    {
        self.service.answer(request, &self.connection)
    }
}

impl<B> Service<Request<B>> for ConnectionService
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<axum::BoxError>,
{
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = Map<
        ResponseFuture,
        fn(Response<ResponseBody>) -> Result<Response<ResponseBody>, Infallible>,
    >;

    fn call(&self, request: Request<B>) -> Self::Future {
        self.answer(request).map(Ok)
    }
}
