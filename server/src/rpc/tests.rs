//! Tests of the gRPC pipeline behind a real listener service, without sockets.

use super::*;
use crate::listener_service::ListenerService;
use http::{StatusCode, Version};
use http_body_util::{BodyExt as _, Full};
use hyper::service::Service as _;
use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use sternpost_metrics::Metrics;
use tonic::Code;

/// How long a test waits for an expected event.
const TIMEOUT: Duration = Duration::from_secs(60);
const PUT: &str = "/etcdserverpb.KV/Put";

/// A member with a configurable role and leader.
struct FakeAdmission {
    learner: bool,
    leader: Arc<AtomicBool>,
    leader_loss: CancellationToken,
}

impl Admission for FakeAdmission {
    fn is_learner(&self) -> bool {
        self.learner
    }

    fn has_leader(&self) -> bool {
        self.leader.load(Ordering::Relaxed)
    }

    fn leader_loss(&self) -> CancellationToken {
        self.leader_loss.clone()
    }
}

fn admission(learner: bool, leader: bool) -> Arc<FakeAdmission> {
    Arc::new(FakeAdmission {
        learner,
        leader: Arc::new(AtomicBool::new(leader)),
        leader_loss: CancellationToken::new(),
    })
}

fn calls(methods: Methods) -> RpcServer {
    RpcServer {
        methods,
        receive_max: 1000,
        admission: admission(false, true),
        slow: SlowCallLog::NEVER,
        audit: None,
        stopping: CancellationToken::new(),
    }
}

/// A method table with one unary method.
fn unary<F>(answer: impl Fn() -> F + Send + Sync + 'static) -> Methods
where
    F: Future<Output = Result<Framed, Status>> + Send + 'static,
{
    let nothing = Arc::new(());
    Methods::new(&Metrics::default()).with_bytes(PUT, &nothing, move |_, _, _| answer())
}

/// A unary method that responds immediately.
fn echo() -> Methods {
    unary(async || Framed::of(&()))
}

fn request(path: &str, headers: &[(&str, &str)], message: usize) -> Request<Full<Bytes>> {
    let mut body = vec![0];
    body.extend(u32::try_from(message).unwrap().to_be_bytes());
    body.resize(5 + message, 1);
    let mut request = Request::builder()
        .method("POST")
        .version(Version::HTTP_2)
        .uri(path);
    if !headers.iter().any(|(name, _)| *name == "content-type") {
        request = request.header("content-type", "application/grpc");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Full::from(body)).unwrap()
}

async fn send_request(
    service: &ListenerService,
    request: Request<Full<Bytes>>,
) -> Response<ResponseBody> {
    let served = service.for_connection(Connection::default());
    let Ok(response) = served.call(request).await;
    response
}

/// Returns the status of a response. If the call failed, the status is in the headers. If it
/// returned a message, the status is in the trailers.
async fn status(service: &ListenerService, request: Request<Full<Bytes>>) -> (Code, String) {
    let response = send_request(service, request).await;
    let status = match Status::from_header_map(response.headers()) {
        Some(refusal) => refusal,
        None => {
            let collected = response.into_body().collect().await.unwrap();
            Status::from_header_map(collected.trailers().unwrap()).unwrap()
        }
    };
    (status.code(), status.message().to_owned())
}

#[tokio::test]
async fn unknown_methods_and_services_fail_as_in_grpc_go() {
    let service = ListenerService::new(Some(calls(echo()).into()), None);
    let text = "unknown method Nope for service etcdserverpb.KV".to_owned();
    assert_eq!(
        status(&service, request("/etcdserverpb.KV/Nope", &[], 1)).await,
        (Code::Unimplemented, text)
    );
    let text = "unknown service a.B".to_owned();
    assert_eq!(
        status(&service, request("/a.B/C", &[], 1)).await,
        (Code::Unimplemented, text)
    );
}

#[tokio::test]
async fn a_call_is_counted_once_with_its_code_and_bytes() {
    let calls = calls(echo());
    let metrics = calls.methods.metrics.clone();
    let service = ListenerService::new(Some(calls.into()), None);
    assert_eq!(status(&service, request(PUT, &[], 700)).await.0, Code::Ok);
    let method = metrics.grpc.method(PUT).unwrap();
    assert_eq!(
        (
            method.started.get(),
            method.handled[0].get(),
            method.received.get()
        ),
        (1, 1, 1)
    );
    assert_eq!(metrics.network.client_received_bytes.get(), 700);
    assert_eq!(
        method
            .handled
            .iter()
            .map(|counter| counter.get())
            .sum::<u64>(),
        1
    );
}

#[tokio::test]
async fn oversized_message_is_rejected_as_in_grpc_go() {
    let service = ListenerService::new(Some(calls(echo()).into()), None);
    let text = "grpc: received message larger than max (1001 vs. 1000)".to_owned();
    assert_eq!(
        status(&service, request(PUT, &[], 1001)).await,
        (Code::ResourceExhausted, text)
    );
    assert_eq!(status(&service, request(PUT, &[], 1000)).await.0, Code::Ok);
}

#[tokio::test]
async fn a_deadline_ends_a_call_that_does_not_answer() {
    let calls = calls(unary(std::future::pending));
    let metrics = calls.methods.metrics.clone();
    let service = ListenerService::new(Some(calls.into()), None);
    let ended = status(&service, request(PUT, &[("grpc-timeout", "20m")], 1)).await;
    assert_eq!(
        ended,
        (
            Code::DeadlineExceeded,
            "context deadline exceeded".to_owned()
        )
    );
    let method = metrics.grpc.method(PUT).unwrap();
    assert_eq!(method.handled[Code::DeadlineExceeded as usize].get(), 1);
}

/// Tokio's timers round up to a millisecond, so if only a timer enforced the deadline, a handler
/// could finish a call whose deadline has already passed.
#[tokio::test]
async fn expired_deadline_rejects_the_call() {
    let service = ListenerService::new(Some(calls(echo()).into()), None);
    let ended = status(&service, request(PUT, &[("grpc-timeout", "1n")], 1)).await;
    assert_eq!(ended.0, Code::DeadlineExceeded);
}

/// A method whose response stream stays open without messages.
fn silent_stream() -> Methods {
    Methods::new(&Metrics::default()).with_bidi_stream("/etcdserverpb.Watch/Watch", |_, _| {
        let silence = tokio_stream::pending::<Result<Bytes, Infallible>>();
        axum::body::Body::from_stream(silence)
    })
}

async fn trailers(service: &ListenerService, headers: &[(&str, &str)]) -> (Code, String) {
    let response = send_request(service, request("/etcdserverpb.Watch/Watch", headers, 1)).await;
    let collected = tokio::time::timeout(TIMEOUT, response.into_body().collect()).await;
    let collected = collected.expect("the stream ends").unwrap();
    let status = Status::from_header_map(collected.trailers().unwrap()).unwrap();
    (status.code(), status.message().to_owned())
}

#[tokio::test]
async fn a_deadline_ends_a_stream_with_trailers() {
    let service = ListenerService::new(Some(calls(silent_stream()).into()), None);
    let ended = trailers(&service, &[("grpc-timeout", "20m")]).await;
    assert_eq!(
        ended,
        (
            Code::DeadlineExceeded,
            "context deadline exceeded".to_owned()
        )
    );
}

#[tokio::test]
async fn shutdown_ends_bidirectional_streams() {
    let calls = calls(silent_stream());
    let stopping = calls.stopping.clone();
    let service = ListenerService::new(Some(calls.into()), None);
    let (ended, ()) = tokio::join!(trailers(&service, &[]), async { stopping.cancel() });
    assert_eq!(
        ended,
        (Code::Unavailable, "etcdserver: server stopped".to_owned())
    );
}

#[tokio::test]
async fn require_leader_stream_ends_after_prolonged_leader_loss() {
    let admission = admission(false, true);
    let leader_loss = admission.leader_loss.clone();
    let calls = RpcServer {
        admission,
        ..calls(silent_stream())
    };
    let service = ListenerService::new(Some(calls.into()), None);
    let with = trailers(&service, &[("hasleader", "true")]);
    let (ended, ()) = tokio::join!(with, async { leader_loss.cancel() });
    assert_eq!(
        ended,
        (Code::Unavailable, "etcdserver: no leader".to_owned())
    );
    // A client that doesn't require a leader keeps its stream: only the deadline ends it.
    let without = trailers(&service, &[("grpc-timeout", "20m")]).await;
    assert_eq!(without.0, Code::DeadlineExceeded);
}

#[tokio::test]
async fn require_leader_call_is_rejected_without_a_leader() {
    let admission = admission(false, false);
    let has_leader = admission.leader.clone();
    let calls = RpcServer {
        admission,
        ..calls(echo())
    };
    let service = ListenerService::new(Some(calls.into()), None);
    let with = [("hasleader", "true")];
    let refusal = (Code::Unavailable, "etcdserver: no leader".to_owned());
    assert_eq!(status(&service, request(PUT, &with, 1)).await, refusal);
    assert_eq!(status(&service, request(PUT, &[], 1)).await.0, Code::Ok);
    has_leader.store(true, Ordering::Relaxed);
    assert_eq!(status(&service, request(PUT, &with, 1)).await.0, Code::Ok);
}

#[tokio::test]
async fn learner_serves_only_a_few_methods() {
    let refused = [
        PUT,
        "/etcdserverpb.Watch/Watch",
        "/etcdserverpb.Cluster/MemberList",
    ];
    let admitted = [
        "/etcdserverpb.Maintenance/Status",
        "/etcdserverpb.KV/Range",
        "/etcdserverpb.Maintenance/Snapshot",
    ];
    let (nothing, none) = (Arc::new(()), Methods::new(&Metrics::default()));
    let methods = refused.into_iter().chain(admitted).fold(none, |all, path| {
        all.with_bytes(path, &nothing, |_, _, _| async { Framed::of(&()) })
    });
    let calls = RpcServer {
        admission: admission(true, true),
        ..calls(methods)
    };
    let service = ListenerService::new(Some(calls.into()), None);
    let refusal = (
        Code::FailedPrecondition,
        "etcdserver: rpc not supported for learner".to_owned(),
    );
    for path in refused {
        assert_eq!(status(&service, request(path, &[], 1)).await, refusal);
    }
    for path in admitted {
        assert_ne!(status(&service, request(path, &[], 1)).await, refusal);
    }
}

#[tokio::test]
async fn plaintext_http2_serves_only_grpc() {
    let service = ListenerService::new(Some(calls(echo()).into()), None);
    let page = request("/health", &[("content-type", "text/html")], 1);
    let response = send_request(&service, page).await;
    assert_eq!(response.status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert_eq!(response.headers()["grpc-status"], "3");
}
