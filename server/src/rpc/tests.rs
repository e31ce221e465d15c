//! Tests of the gRPC pipeline behind a real listener service, without sockets.

use super::*;
use crate::{
    api::generated::watch_server::{Watch, WatchServer},
    listener_service::ListenerService,
    memory::{MemoryPool, Use},
};
use futures_util::{StreamExt as _, poll, stream};
use http::{Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, Full};
use hyper::service::Service as _;
use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use sternpost_proto::etcdserverpb::{self as pb, watch_client::WatchClient};
use tonic::{
    codec::CompressionEncoding::Gzip,
    server::{Grpc, NamedService},
};

/// How long a test waits for an expected event.
const TIMEOUT: Duration = Duration::from_secs(60);
const PUT: &str = "/etcdserverpb.KV/Put";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A member with a configurable role and leader.
struct FakeMember {
    learner: bool,
    leader: Arc<AtomicBool>,
    leader_loss: CancellationToken,
}

impl LocalMember for FakeMember {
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

fn member(learner: bool, leader: bool) -> Arc<FakeMember> {
    Arc::new(FakeMember {
        learner,
        leader: Arc::new(AtomicBool::new(leader)),
        leader_loss: CancellationToken::new(),
    })
}

fn calls(router: Router) -> RpcServer {
    RpcServer {
        router,
        metrics: Metrics::default(),
        receive_max: 1000,
        member: member(false, true),
        slow: SlowCallLog::NEVER,
        audit: None,
        stopping: CancellationToken::new(),
    }
}

/// A KV service in which every method runs the same function, and returns an empty message.
#[derive(Clone)]
struct FakeKv(Arc<dyn Fn(Actor) -> BoxFuture<'static, ()> + Send + Sync>);

impl NamedService for FakeKv {
    const NAME: &'static str = "etcdserverpb.KV";
}

impl tower::Service<Request<RequestBody>> for FakeKv {
    type Response = Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = ServiceFuture;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<RequestBody>) -> ServiceFuture {
        async fn handler(service: FakeKv, actor: Actor, _: Bytes) -> Result<(), Status> {
            service.0(actor).await;
            Ok(())
        }
        let service = self.clone();
        let method =
            tower::service_fn(move |request| unary_with(Ok, service.clone(), request, handler));
        let mut grpc = Grpc::new(Codec::<(), ()>::default());
        Box::pin(async move { Ok(grpc.unary(method, request).await) })
    }
}

pub fn fake_kv<F: Future<Output = ()> + Send + 'static>(
    run: impl Fn(Actor) -> F + Send + Sync + 'static,
) -> Router {
    Router::default().with(FakeKv(Arc::new(move |actor| Box::pin(run(actor)))))
}

/// A Watch service that sends responses of these sizes, and then stays silent.
struct FakeWatch(Vec<usize>);

fn of_size(bytes: usize) -> pb::WatchResponse {
    pb::WatchResponse {
        cancel_reason: "x".repeat(bytes),
        ..Default::default()
    }
}

#[tonic::async_trait]
impl Watch for FakeWatch {
    type WatchStream = Replies<pb::WatchResponse>;

    async fn watch(
        self: Arc<Self>,
        request: StreamRequest<pb::WatchRequest>,
    ) -> StreamResponse<pb::WatchResponse> {
        let replies = stream::iter(self.0.clone()).map(|bytes| Ok(of_size(bytes).into()));
        let replies = replies.chain(stream::pending()).boxed();
        bidi_stream(replies, request, |replies, _, _| replies).await
    }
}

fn fake_watch(sizes: &[usize]) -> Router {
    let server = WatchServer::new(FakeWatch(sizes.into()));
    echo().with(server.accept_compressed(Gzip).send_compressed(Gzip))
}

/// Unary methods that respond immediately.
fn echo() -> Router {
    fake_kv(|_| async {})
}

/// A message with its prefix.
pub fn frame(message: &[u8]) -> Vec<u8> {
    [&prefix(message.len()).unwrap()[..], message].concat()
}

fn request(path: &str, headers: &[(&str, &str)], message: usize) -> Request<Full<Bytes>> {
    let body = frame(&vec![1; message]);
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
    let metrics = calls.metrics.clone();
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
    let calls = calls(fake_kv(|_| std::future::pending()));
    let metrics = calls.metrics.clone();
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
fn silent_stream() -> Router {
    fake_watch(&[])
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
    let member = member(false, true);
    let leader_loss = member.leader_loss.clone();
    let calls = RpcServer {
        member,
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
    let member = member(false, false);
    let has_leader = member.leader.clone();
    let calls = RpcServer {
        member,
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
    assert!(admitted.into_iter().all(policy::is_for_learners));
    assert!(!refused.into_iter().any(policy::is_for_learners));
    let calls = RpcServer {
        member: member(true, true),
        ..calls(silent_stream())
    };
    let service = ListenerService::new(Some(calls.into()), None);
    let refusal = (
        Code::FailedPrecondition,
        "etcdserver: rpc not supported for learner".to_owned(),
    );
    for path in &refused[..2] {
        assert_eq!(status(&service, request(path, &[], 1)).await, refusal);
    }
    assert_eq!(
        status(&service, request(admitted[1], &[], 1)).await.0,
        Code::Ok
    );
}

#[tokio::test]
async fn plaintext_http2_serves_only_grpc() {
    let service = ListenerService::new(Some(calls(echo()).into()), None);
    let page = request("/health", &[("content-type", "text/html")], 1);
    let response = send_request(&service, page).await;
    assert_eq!(response.status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert_eq!(response.headers()["grpc-status"], "3");
}

#[tokio::test]
async fn a_handler_can_not_be_reached_without_admission() {
    let mut client = WatchClient::new(WatchServer::new(FakeWatch(vec![1])));
    let refusal = client.watch(stream::empty()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn small_and_large_messages_arrive_in_order() {
    let sizes = [0, 1, 1010, 1024, 2045, 2046, 16_000, 33_000, 70_000];
    let pairs = sizes.iter().flat_map(|one| sizes.map(|next| [*one, next]));
    let sizes: Vec<usize> = pairs.flatten().collect();
    for (is_gzip, is_short) in [(false, false), (false, true), (true, false), (true, true)] {
        let calls = Arc::new(calls(fake_watch(&sizes)));
        let account = MemoryPool::new(10 << 20).account();
        let pressure = account.charge(Use::Reserved, if is_short { 11 << 20 } else { 0 });
        let connection = Connection {
            account: account.clone(),
            ..Connection::default()
        };
        let port = tower::service_fn(|request: Request<tonic::body::Body>| {
            let response = calls.answer(request, &connection);
            async { Ok::<_, Infallible>(response.await) }
        });
        let mut client = WatchClient::new(port).accept_compressed(Gzip);
        if is_gzip {
            client = client.send_compressed(Gzip);
        }
        let mut response = client.watch(stream::empty()).await.unwrap();
        assert_eq!(response.metadata().contains_key("grpc-encoding"), is_gzip);
        for size in &sizes {
            assert!(response.get_mut().message().await.unwrap() == Some(of_size(*size)));
        }
        drop((response, pressure));
        assert_eq!(
            (account.bytes(Use::Request), account.bytes(Use::Unsent)),
            (0, 0)
        );
        let method = calls.metrics.grpc.method(WATCH).unwrap();
        assert_eq!(method.sent.get(), sizes.len() as u64);
    }
}

#[tokio::test]
async fn a_large_response_to_a_gzip_request_is_compressed() {
    let service = ListenerService::new(Some(calls(fake_watch(&[1 << 20])).into()), None);
    let gzip = [("grpc-encoding", "gzip"), ("grpc-accept-encoding", "gzip")];
    let mut body = send_request(&service, request(WATCH, &gzip, 0))
        .await
        .into_body();
    let data = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(data[..3], [1, 0, 0]);
}

#[tokio::test]
async fn while_memory_is_short_a_stream_waits_for_its_last_buffer() {
    let account = MemoryPool::new(10 << 20).account();
    let _pressure = account.charge(Use::Reserved, 11 << 20);
    let connection = Connection {
        account,
        ..Connection::default()
    };
    let response = calls(fake_watch(&[1500; 9])).answer(request(WATCH, &[], 0), &connection);
    let mut body = response.await.into_body();
    let unsent = body.frame().await;
    assert!(poll!(body.frame()).is_pending());
    drop(unsent);
    assert!(poll!(body.frame()).is_ready());
}

#[tokio::test]
async fn a_request_that_is_reset_counts_as_cancelled_and_is_not_executed() {
    let calls = calls(fake_kv(|_| async { panic!("the request was executed") }));
    let body = stream::iter([Ok(frame(b"whole")), Err("reset")]);
    let request = Request::post(PUT).body(ResponseBody::from_stream(body));
    calls.answer(request.unwrap(), &Connection::default()).await;
    let handled = &calls.metrics.grpc.method(PUT).unwrap().handled;
    assert_eq!(handled[Code::Cancelled as usize].get(), 1);
    assert_eq!(handled.iter().map(|it| it.get()).sum::<u64>(), 1);
}

#[tokio::test]
async fn a_request_may_arrive_in_pieces_but_must_be_well_formed() {
    let largest = frame(&[7; 1000]);
    for (bytes, refusal) in [
        (&largest[..], None),
        (&largest[..999], Some(Code::Internal)),
        (&[], Some(Code::Internal)),
        (&[0, 0], Some(Code::Internal)),
        (&[1, 0, 0, 0, 1, 7], Some(Code::Internal)),
    ] {
        for size in [1, 4, 999, 1004, 1005] {
            let pieces = Vec::from_iter(
                bytes
                    .chunks(size)
                    .map(|it| Ok::<_, Infallible>(it.to_vec())),
            );
            let request = Request::post(PUT).body(ResponseBody::from_stream(stream::iter(pieces)));
            let response = calls(echo()).answer(request.unwrap(), &Connection::default());
            assert_eq!(headers::status(response.await.headers()), refusal);
        }
    }
}
