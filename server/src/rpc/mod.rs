//! The gRPC server: the pipeline that every client call goes through, whether it arrives on the
//! client port or from the JSON gateway.
//!
//! The transport handles HTTP/2. This module does the rest of a gRPC server's work: method lookup,
//! admission, authentication, deadlines, message sizes, metrics and the audit log. Services in
//! `api` only see decoded requests.
//!
//! Example: a client calls `/etcdserverpb.KV/Put`.
//!
//! 1. [`Methods::find`] looks up the handler and the policy of the method.
//! 2. `admit` rejects the call if the member is a learner, if the client requires a leader and
//!    there is none, or if the connection holds too much memory. Otherwise `admit` creates the
//!    [`Actor`], which carries the caller's identity.
//! 3. `requests` reads the message, limits its size and decompresses it.
//! 4. `authorize` checks the policy of the method, such as "only `root`".
//! 5. The handler decodes the message and returns the encoded response.
//! 6. `finish` records metrics, the audit log entry and slow calls.
//!
//! The metrics count every call exactly once, even if the client cancels it. All functions that
//! read or write keys require the [`Actor`].

mod body;
mod call;
mod framed;
mod frames;
#[cfg(test)]
pub mod fuzz;
mod methods;
mod policy;
mod requests;
mod slow;

pub use body::ResponseBody;
pub use framed::{Framed, PREFIX_LEN, answers, decode, encoded, prefix, put_frame};
pub use methods::Methods;
pub use policy::MethodPolicy;
pub use requests::{Messages, Requests};
pub use slow::SlowCallLog;

use crate::{
    actor::{Actor, Client, Connection},
    audit::{Audit, AuditContext},
    error::ApiError,
    memory::{CALL_BYTES, MemoryReservation},
};
use body::{CallBody, RequestBody, StreamLimits};
use bytes::Bytes;
use call::CallRecorder;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body::Body;
use methods::{BidiStreamingHandler, Handler, HandlerResponse};
use std::{
    future::ready,
    pin::{Pin, pin},
    sync::Arc,
};
use sternpost_auth::Credentials;
use sternpost_inspect::Usage;
use sternpost_metrics::Method;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The future of a response. It is boxed so that each kind of call has a future of just the size it
/// needs. Size matters for frequent calls, because the whole future is initialised and copied.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response<ResponseBody>> + Send>>;

/// The state of the member that admission and authentication depend on.
pub trait Admission: Send + Sync {
    /// Whether this member is a learner, which serves only a few methods.
    fn is_learner(&self) -> bool;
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
    /// Checks the policy of a method.
    fn check(&self, _actor: &Actor, _policy: MethodPolicy) -> Result<(), ApiError> {
        Err(ApiError::PermissionDenied)
    }
}

/// The gRPC server of a listener.
pub struct RpcServer {
    /// The method table, with the metrics of each method.
    pub methods: Methods,
    /// The largest message accepted, in bytes.
    pub receive_max: usize,
    /// The state of this member, which is checked before a call is admitted.
    pub admission: Arc<dyn Admission>,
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

/// A response that is available immediately.
pub fn ready_response(response: Response<ResponseBody>) -> ResponseFuture {
    Box::pin(ready(response))
}

/// A call that passed admission.
struct Admitted {
    /// The memory reserved until the call ends.
    charge: MemoryReservation,
    recorder: CallRecorder,
    deadline: Option<Instant>,
    leader_loss: Option<CancellationToken>,
}

impl RpcServer {
    /// Serves one call that arrived on this connection.
    pub fn answer<B>(
        self: Arc<Self>,
        request: Request<B>,
        connection: &Connection,
    ) -> ResponseFuture
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let found = self.methods.find(request.uri().path());
        let admitted = found.and_then(|entry| {
            let (call, actor) = self.admit(&entry.method, &request, connection)?;
            Ok((entry, call, actor))
        });
        let (entry, mut call, actor) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => return ready_response(refusal.into_http().map(ResponseBody::Page)),
        };
        let (parts, body) = request.into_parts();
        let reservation = connection.account.charge(0);
        let body = RequestBody::new(body, entry.method.clone(), self.receive_max, reservation);
        let encoding = match requests::encoding(&parts.headers) {
            Ok(encoding) => encoding,
            Err(refusal) => return ready_response(self.finish(call, Err(refusal))),
        };
        let (policy, deadline) = (entry.policy, call.deadline);
        match &entry.handler {
            Handler::Unary(handler) => {
                let (handler, mut body) = (handler.clone(), body.buffered());
                let is_endless = entry.method.is_endless;
                let stopping = is_endless.then(|| self.stopping.clone());
                let answering: ResponseFuture = Box::pin(async move {
                    let answered = {
                        let answer = pin!(async {
                            let message =
                                requests::read_message(&mut body, encoding, self.receive_max)
                                    .await?;
                            call.recorder.record_request(&message);
                            if policy != MethodPolicy::PerRequest || actor.credentials().is_some() {
                                self.authorize(&actor, policy).await?;
                            }
                            handler(actor, message).await
                        });
                        with_deadline(deadline, answer).await
                    };
                    self.finish(call, answered)
                });
                match stopping {
                    None => answering,
                    Some(stopping) => Box::pin(until_shutdown(stopping, answering)),
                }
            }
            Handler::BidiStreaming(handler) => {
                let requests = Requests {
                    body: axum::body::Body::new(body),
                    encoding,
                    bytes_max: self.receive_max,
                    needs_leader: call.leader_loss.is_some(),
                };
                let handler = handler.clone();
                self.stream(handler, requests, actor, call, policy)
            }
        }
    }

    /// Starts a bidirectional stream. If the caller's token may be newer than this member's state,
    /// the stream first waits for this member to catch up.
    fn stream(
        self: Arc<Self>,
        handler: BidiStreamingHandler,
        requests: Requests,
        actor: Actor,
        call: Admitted,
        policy: MethodPolicy,
    ) -> ResponseFuture {
        if !self.is_behind(&actor) {
            let answers = handler(actor, requests);
            return ready_response(self.finish(call, Ok(HandlerResponse::Stream(answers))));
        }
        Box::pin(async move {
            let identified = pin!(async {
                self.authorize(&actor, policy).await?;
                Ok(HandlerResponse::Stream(handler(actor, requests)))
            });
            let answered = with_deadline(call.deadline, identified).await;
            self.finish(call, answered)
        })
    }

    /// Whether the caller's token may be newer than the state of this member.
    fn is_behind(&self, actor: &Actor) -> bool {
        actor
            .credentials()
            .is_some_and(|credentials| self.admission.catch_up(credentials).is_some())
    }

    /// Waits until this member can verify the caller's token, then checks the policy of the method.
    /// The permission for particular keys is checked when the request is executed.
    async fn authorize(&self, actor: &Actor, policy: MethodPolicy) -> Result<(), ApiError> {
        if let Some(credentials) = actor.credentials()
            && let Some(caught_up) = self.admission.catch_up(credentials)
        {
            caught_up.await?;
        }
        match policy {
            MethodPolicy::PerRequest => Ok(()),
            policy => self.admission.check(actor, policy),
        }
    }

    fn finish(
        &self,
        call: Admitted,
        answered: Result<HandlerResponse, Status>,
    ) -> Response<ResponseBody> {
        let Admitted {
            charge,
            mut recorder,
            deadline,
            leader_loss,
        } = call;
        match answered {
            Ok(HandlerResponse::Single(mut answer)) => {
                answer.charge(charge);
                recorder.finish_ok(answer.len());
                response(ResponseBody::Framed(answer))
            }
            Ok(HandlerResponse::Stream(answers)) => {
                let limits = StreamLimits {
                    deadline,
                    stopping: &self.stopping,
                    leader_loss,
                    charge,
                };
                response(ResponseBody::Call(CallBody::new(answers, recorder, limits)))
            }
            Err(status) => {
                recorder.finish(status.code());
                status.into_http().map(ResponseBody::Page)
            }
        }
    }

    /// Admits or rejects a client call. Every call passes through here, and no other function
    /// creates a client's [`Actor`].
    fn admit<B>(
        &self,
        method: &Arc<Method>,
        request: &Request<B>,
        connection: &Connection,
    ) -> Result<(Admitted, Actor), Status> {
        let headers = request.headers();
        let mut recorder = CallRecorder::new(method.clone(), self.slow);
        let deadline = call::timeout(headers).map(|time| Instant::now() + time);
        let by_gateway = request.extensions().get::<ByGateway>().is_some();
        let credentials =
            self.admission
                .credentials(headers, connection, by_gateway, method.streams);
        let audit_context = self.audit.as_ref().map(|audit| {
            Arc::new(AuditContext {
                audit: audit.clone(),
                method: method.path.clone(),
                remote: connection.remote,
                certificate: connection.certificate.clone(),
                credentials: credentials.clone(),
                by_gateway,
            })
        });
        recorder.set_audit(audit_context.as_ref());
        if let Some(usage) = self.admission.usage() {
            let credentials = credentials.clone();
            let user = Box::new(move || credentials.as_ref()?.resolved_user().cloned());
            recorder.meter = Some(usage.meter(connection.remote.map(|it| it.ip()), user));
        }
        let checked = match connection.account.is_over_limit() {
            true => Err(ApiError::RequestTooManyRequests.into()),
            false => self.check(method, headers, deadline),
        };
        if let Err(status) = checked {
            recorder.finish(status.code());
            return Err(status);
        }
        let leader_loss =
            (method.streams && call::wants_leader(headers)).then(|| self.admission.leader_loss());
        let actor = Actor::Client(Client {
            credentials,
            connection: connection.clone(),
            by_gateway,
            audit: audit_context,
            meter: recorder.meter.clone(),
        });
        let admitted = Admitted {
            charge: connection.account.charge(CALL_BYTES),
            recorder,
            deadline,
            leader_loss,
        };
        Ok((admitted, actor))
    }

    fn check(
        &self,
        method: &Method,
        headers: &HeaderMap,
        deadline: Option<Instant>,
    ) -> Result<(), Status> {
        if self.admission.is_learner() && !call::is_for_learners(&method.path) {
            return Err(ApiError::NotSupportedForLearner.into());
        }
        call::count_client(&self.methods.metrics, method, headers)?;
        if call::wants_leader(headers) && !self.admission.has_leader() {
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

/// Waits for `answer` until `deadline`.
async fn with_deadline<F>(
    deadline: Option<Instant>,
    answer: Pin<&mut F>,
) -> Result<HandlerResponse, Status>
where
    F: Future<Output = Result<HandlerResponse, Status>>,
{
    match deadline {
        None => answer.await,
        Some(deadline) => tokio::time::timeout_at(deadline, answer)
            .await
            .unwrap_or_else(|_elapsed| Err(ApiError::ContextDeadlineExceeded.into())),
    }
}

/// Runs a call that could wait forever. At shutdown, the call fails.
async fn until_shutdown(
    stopping: CancellationToken,
    answering: ResponseFuture,
) -> Response<ResponseBody> {
    let answered = stopping.run_until_cancelled_owned(answering).await;
    answered.unwrap_or_else(|| {
        Status::from(ApiError::Stopped)
            .into_http()
            .map(ResponseBody::Page)
    })
}

/// A response whose status is OK so far.
fn response(answer: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(answer);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

#[cfg(test)]
mod tests;
