//! The gRPC server: the pipeline that every client call goes through, whether it arrives on the
//! client port or from the JSON gateway.
//!
//! The transport handles HTTP/2. tonic's generated servers route, frame and compress messages. This
//! module wraps them with admission, authentication, deadlines, memory limits, metrics, traces and
//! the audit log (ADR 0026).
//!
//! Example: a client calls `/etcdserverpb.KV/Put`.
//!
//! 1. `admit` rejects the call if the member is a learner, if the client requires a leader and
//!    there is none, or if the connection holds too much memory. Otherwise `admit` creates the
//!    request context with the [`Actor`], which carries the caller's identity.
//! 2. tonic reads the message from `request_body`, and calls `Kv::put` in `api`.
//! 3. There, [`unary`] takes the context, checks the policy of the method, such as "only `root`",
//!    decodes the message and runs the handler.
//! 4. `respond` records metrics, the audit log entry and slow calls. tonic's response leaves through
//!    `response_body`.
//!
//! The metrics count every call exactly once, even if the client cancels it, except for an oversized
//! unary request. All functions that read or write keys require the [`Actor`].

mod buffers;
mod call;
mod codec;
mod frames;
#[cfg(test)]
pub mod fuzz;
mod handler;
mod headers;
mod large;
mod limits;
mod older_clients;
mod policy;
mod read_only;
mod recorder;
mod request_body;
mod response_body;
mod router;
mod slow;
mod spans;
mod waiting;

pub use buffers::encode_in_buffers;
pub use codec::{Codec, Received, Reply, decode, malformed};
pub use frames::{PREFIX_LEN, prefix};
pub use handler::{
    Replies, ReplyStream, Request, Requests, Response, StreamRequest, StreamResponse, bidi_stream,
    server_stream, unary, unary_with,
};
pub use policy::MethodPolicy;
pub use read_only::is_read_only;
pub use response_body::ResponseBody;
pub use router::Router;
pub use slow::SlowCallLog;
pub use waiting::waiting_calls;

use crate::{
    actor::{Actor, Client, Connection},
    audit::{Audit, AuditContext},
    error::ApiError,
    member::Unfit,
};
use bytes::Bytes;
use call::{Call, RequestContext};
use futures_util::future::BoxFuture;
use http::HeaderMap;
use http_body::Body;
use limits::CallLimits;
use recorder::{CallRecorder, CallSource};
use request_body::RequestBody;
use response_body::CallBody;
use router::{ServiceFuture, unknown_method};
use std::{
    future::{poll_fn, ready},
    sync::Arc,
    task::Poll,
};
use sternpost_auth::Credentials;
use sternpost_inspect::{Usage, traffic::Traffic};
use sternpost_metrics::{Method, Metrics};
use sternpost_telemetry::traces::{self, CallTrace};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

/// The future of a response.
pub type ResponseFuture = BoxFuture<'static, http::Response<ResponseBody>>;

/// The state of the member that admission and authentication depend on.
pub trait LocalMember: Send + Sync {
    /// Whether this member is a learner, which serves only a few methods.
    fn is_learner(&self) -> bool;
    /// Whether this member sends its clients to the others.
    fn unfit(&self) -> Option<Unfit> {
        None
    }
    /// A token that is cancelled when it begins to.
    fn shedding_begun(&self) -> Option<CancellationToken> {
        None
    }
    /// Whether this member knows the current leader.
    fn has_leader(&self) -> bool;
    /// A token that is cancelled when there has been no leader for a long time.
    fn leader_loss(&self) -> CancellationToken;
    /// The credentials of a call. `None` if the call has no credentials, or if they will never be
    /// checked because authentication is disabled. Streams keep their credentials even then,
    /// because a permission check may come much later.
    fn credentials(
        &self,
        _headers: &HeaderMap,
        _connection: &Connection,
        _by_gateway: bool,
        _streams: bool,
    ) -> Option<Arc<Credentials>> {
        None
    }
    /// Waits until this member has caught up with the member that issued the token. `None` if the
    /// token can already be verified.
    fn catch_up(&self, _credentials: &Credentials) -> Option<BoxFuture<'_, Result<(), ApiError>>> {
        None
    }
    /// Per-client usage statistics, if enabled.
    fn usage(&self) -> Option<&Usage> {
        None
    }
    /// The observations that count calls.
    fn traffic(&self) -> Option<&Arc<Traffic>> {
        None
    }
    /// Checks the policy of a method.
    fn check(&self, _actor: &Actor, _policy: MethodPolicy) -> Result<(), ApiError> {
        Err(ApiError::PermissionDenied)
    }
}

/// The gRPC server of a listener.
pub struct RpcServer {
    /// The services.
    pub router: Router,
    /// The metrics of each method.
    pub metrics: Metrics,
    /// The largest message accepted, in bytes.
    pub receive_max: usize,
    /// The state of this member, which is checked before a call is admitted.
    pub member: Arc<dyn LocalMember>,
    /// When a call is logged as slow.
    pub slow: SlowCallLog,
    /// The audit log, if enabled.
    pub audit: Option<Arc<Audit>>,
    /// Cancelled at shutdown.
    pub stopping: CancellationToken,
}

/// Marks a request from the JSON gateway. The marker is a request extension, which clients can't
/// set.
#[derive(Clone, Copy)]
pub struct ByGateway;

/// Marks the gateway's response to a call that another member should serve. HTTP/1 closes the
/// connection instead of sending it, since JSON clients change their endpoint only then.
#[derive(Clone, Copy)]
pub struct Shed;

/// A response that is available immediately.
pub fn ready_response(response: http::Response<ResponseBody>) -> ResponseFuture {
    Box::pin(ready(response))
}

impl RpcServer {
    /// Serves one call that arrived on this connection.
    pub fn answer<B>(&self, request: http::Request<B>, connection: &Connection) -> ResponseFuture
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        if older_clients::is_older(request.headers()) && self.member.is_learner() {
            return older_clients::with_older_code(self.dispatch(request, connection));
        }
        self.dispatch(request, connection)
    }

    fn dispatch<B>(&self, mut request: http::Request<B>, connection: &Connection) -> ResponseFuture
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let path = request.uri().path();
        let Some((method, service)) = self.metrics.grpc.method(path).zip(self.router.find(path))
        else {
            return ready_response(unknown_method(&self.metrics, path).into_http());
        };
        let (context, limits) = match self.admit(method, &request, connection) {
            Ok(admitted) => admitted,
            Err(refusal) => return ready_response(refusal.into_http()),
        };
        headers::keep_for_tonic(request.headers_mut());
        let call = context.call.clone();
        request.extensions_mut().insert(context);
        let limited =
            |body| RequestBody::new(axum::body::Body::new(body), call.clone(), self.receive_max);
        let mut response = service(request.map(limited));
        if traces::is_enabled()
            && let Some(trace) = call.trace()
        {
            response = Box::pin(trace.scope(response));
        }
        Box::pin(respond(response, call, limits))
    }

    /// Whether callers of this method should use another member.
    pub fn sheds(&self, path: &str) -> bool {
        match self.member.unfit() {
            Some(Unfit::Diverged) => policy::reads_data(path),
            unfit => unfit.is_some() && policy::needs_cluster(path),
        }
    }

    /// Admits or rejects a client call. Every call passes through here, and no other function
    /// creates a client's [`Actor`].
    fn admit<B>(
        &self,
        method: &Arc<Method>,
        request: &http::Request<B>,
        connection: &Connection,
    ) -> Result<(RequestContext, CallLimits), Status> {
        let headers = request.headers();
        let mut recorder = CallRecorder::new(method.clone(), self.slow);
        if traces::is_enabled() {
            recorder.trace = CallTrace::begin(&method.path, headers);
        }
        let deadline = headers::timeout(headers).map(|time| Instant::now() + time);
        let by_gateway = request.extensions().get::<ByGateway>().is_some();
        let credentials = self
            .member
            .credentials(headers, connection, by_gateway, method.streams);
        let audit_context = self.audit.as_ref().map(|audit| {
            Arc::new(AuditContext {
                audit: audit.clone(),
                method: method.path.clone(),
                remote: connection.remote,
                certificate: connection.certificate.clone(),
                credentials: credentials.clone(),
                by_gateway,
                result: Default::default(),
            })
        });
        recorder.origin = CallSource {
            remote: connection.remote,
            certificate: connection.certificate.clone(),
            credentials: credentials.clone(),
            traffic: self.member.traffic().cloned(),
        };
        recorder.set_audit(audit_context.as_ref());
        if let Some(usage) = self.member.usage() {
            let credentials = credentials.clone();
            let user = Box::new(move || credentials.as_ref()?.resolved_user().cloned());
            recorder.meter = Some(usage.meter(connection.remote.map(|it| it.ip()), user));
        }
        let checked = call::check_memory(&connection.account, method, 0, None)
            .and_then(|()| self.check(method, headers, deadline));
        if let Err(status) = checked {
            recorder.finish(status.code());
            return Err(status);
        }
        let needs_leader = method.streams && headers::wants_leader(headers);
        let leader_loss = needs_leader.then(|| self.member.leader_loss());
        let actor = Actor::Client(Client {
            credentials,
            connection: connection.clone(),
            by_gateway,
            audit: audit_context,
            meter: recorder.meter.clone(),
        });
        let stopping = method.is_endless.then(|| self.stopping.clone());
        let moves = method.is_endless && policy::needs_cluster(&method.path);
        let shedding = moves.then(|| self.member.shedding_begun()).flatten();
        let limits = CallLimits::new(deadline, stopping, shedding, leader_loss);
        Ok((
            RequestContext::new(actor, recorder, &self.member, needs_leader),
            limits,
        ))
    }

    fn check(
        &self,
        method: &Method,
        headers: &HeaderMap,
        deadline: Option<Instant>,
    ) -> Result<(), Status> {
        if self.member.is_learner() && !policy::is_for_learners(&method.path) {
            return Err(ApiError::NotSupportedForLearner.into());
        }
        if self.sheds(&method.path) && !policy::sheds_in_handler(&method.path) {
            return Err(ApiError::UseAnotherMember.into());
        }
        headers::count_client(&self.metrics, method, headers)?;
        if headers::wants_leader(headers) && !self.member.has_leader() {
            return Err(ApiError::NoLeader.into());
        }
        // Check the deadline here too: Tokio's timer has millisecond resolution, so with the timer
        // alone a call could start after the client has given up.
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(ApiError::ContextDeadlineExceeded.into());
        }
        Ok(())
    }
}

/// Waits for the response of a service, and records the result of a call that ends with it.
async fn respond(
    mut response: ServiceFuture,
    call: Arc<Call>,
    mut limits: CallLimits,
) -> http::Response<ResponseBody> {
    let mut listed = None;
    let response = poll_fn(|cx| match response.as_mut().poll(cx) {
        Poll::Ready(Ok(response)) => Poll::Ready(response),
        Poll::Pending => {
            listed.get_or_insert_with(|| waiting::WaitingCall::new(&call));
            limits
                .poll_abort(cx)
                .map(|error| Status::from(error).into_http())
        }
    });
    let response = response.await;
    if let Some(code) = headers::status(response.headers()) {
        call.finish(code);
        return response.map(|_| ResponseBody::empty());
    }
    if !call.method.streams {
        call.finish(Code::Ok);
    }
    let is_compressed = headers::is_gzip(response.headers());
    response.map(|body| ResponseBody::new(CallBody::new(body, call, limits, is_compressed)))
}

#[cfg(test)]
pub mod tests;
