//! Tests the gateway with a real member, without a network.

use super::*;
use crate::{
    actor::{Actor, Client},
    api::{
        self,
        tests::{TestServer, config},
    },
    rpc::{LocalMember, Router, SlowCallLog, tests::fake_kv},
};
use futures_util::StreamExt as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

fn calls(services: &Arc<Services>, router: Router) -> Arc<RpcServer> {
    let member = &services.member;
    Arc::new(RpcServer {
        router,
        metrics: member.metrics.clone(),
        receive_max: member.config.grpc_receive_max(),
        member: member.clone(),
        slow: SlowCallLog::NEVER,
        audit: None,
        stopping: CancellationToken::new(),
    })
}

pub(super) fn gateway(services: &Arc<Services>) -> Arc<Gateway> {
    let calls = calls(services, api::router(services));
    Arc::new(Gateway::new(calls, services))
}

async fn send_request(gateway: &Arc<Gateway>, path: &str, body: Body) -> Response<Body> {
    let request = Request::post(path).header("authorization", "Bearer x.1");
    let request = request.header("cookie", "a=b").body(body).unwrap();
    gateway.answer(request, &Connection::default()).await
}

async fn post_json(gateway: &Arc<Gateway>, path: &str, body: &'static str) -> (u16, String) {
    let response = send_request(gateway, path, body.into()).await;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

pub(super) async fn member() -> TestServer {
    TestServer::on(Arc::new(tempfile::tempdir().unwrap()), config()).await
}

#[tokio::test]
async fn json_request_is_executed_and_counted_as_a_grpc_call() {
    let server = member().await;
    let gateway = gateway(&server.services);
    let put = r#"{"key":"YQ==","value":"MQ=="}"#;
    assert_eq!(post_json(&gateway, "/v3/kv/put", put).await.0, 200);
    let (status, found) = post_json(&gateway, "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    assert_eq!(status, 200);
    let kv = r#""kvs":[{"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="}],"count":"1"}"#;
    assert!(found.ends_with(kv), "{found}");
    let refused = post_json(&gateway, "/v3/kv/range", "").await;
    let text = r#"{"error":"etcdserver: key is not provided","code":3,"message":"etcdserver: key is not provided"}"#;
    assert_eq!(refused, (400, text.to_owned()));
    let range = server.member.metrics.grpc.method("/etcdserverpb.KV/Range");
    let handled = [0, 3].map(|code: usize| range.unwrap().handled[code].get());
    assert_eq!(handled, [1, 1]);
    server.stop().await;
}

#[tokio::test]
async fn learner_rejects_gateway_requests() {
    let server = TestServer::learner().await;
    let gateway = gateway(&server.services);
    let text = r#""etcdserver: rpc not supported for learner""#;
    let end = format!(r#""code":9,"message":{text}}}"#);
    let refused = post_json(&gateway, "/v3/kv/put", r#"{"key":"YQ=="}"#).await;
    assert_eq!(refused, (400, format!(r#"{{"error":{text},{end}"#)));
    // If a stream fails immediately, its only line is the error.
    let refused = post_json(&gateway, "/v3/watch", "{}").await;
    let start = r#"{"error":{"grpc_code":9,"http_code":400,"http_status":"Bad Request""#;
    assert_eq!(refused, (400, format!("{start},{end}}}\n")));
    server.stop().await;
}

#[tokio::test]
async fn learner_refuses_with_the_code_of_the_clients_version() {
    let server = TestServer::learner().await;
    let gateway = gateway(&server.services);
    for (version, status) in [("3.4", 503), ("3.5", 503), ("3.6", 400), ("3.10", 400)] {
        for path in ["/v3/kv/put", "/v3/kv/range"] {
            let request = Request::post(path).header("grpc-metadata-client-api-version", version);
            let request = request.body(r#"{"key":"YQ=="}"#.into()).unwrap();
            let response = gateway.answer(request, &Connection::default()).await;
            assert_eq!(response.status().as_u16(), status, "{version} {path}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn actor_is_marked_as_a_gateway_client() {
    let server = member().await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let callers = seen.clone();
    let router = fake_kv(move |actor| {
        callers.lock().push(actor);
        async {}
    });
    let gateway = Arc::new(Gateway::new(
        calls(&server.services, router),
        &server.services,
    ));
    assert_eq!(
        post_json(&gateway, "/v3/kv/put", "{}").await,
        (200, "{}".to_owned())
    );
    let by_gateway = |actor: &Actor| {
        matches!(
            actor,
            Actor::Client(Client {
                by_gateway: true,
                ..
            })
        )
    };
    assert!(seen.lock().iter().all(by_gateway));
    assert_eq!(seen.lock().len(), 1);
    server.stop().await;
}

#[tokio::test]
async fn stream_accepts_requests_while_sending_responses() {
    let server = member().await;
    let gateway = gateway(&server.services);
    let (sender, receiver) = tokio::sync::mpsc::channel::<Result<&str, std::io::Error>>(1);
    let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(receiver));
    let create = r#"{"create_request":{"key":"YQ==","watch_id":"7"}}"#;
    sender.send(Ok(create)).await.unwrap();
    let mut lines = send_request(&gateway, "/v3/watch", body)
        .await
        .into_body()
        .into_data_stream();
    let mut line =
        async || String::from_utf8(lines.next().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(
        line()
            .await
            .ends_with("\"watch_id\":\"7\",\"created\":true}}\n")
    );
    sender
        .send(Ok(r#"{"cancel_request":{"watch_id":7}}"#))
        .await
        .unwrap();
    assert!(
        line()
            .await
            .ends_with("\"watch_id\":\"7\",\"canceled\":true}}\n")
    );
    server.stop().await;
}

#[tokio::test]
async fn a_long_watch_response_is_one_chunk() {
    let server = member().await;
    let gateway = gateway(&server.services);
    let value = "AAAA".repeat(100_000);
    for key in ["YQ==", "Yg=="] {
        let put = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        let response = send_request(&gateway, "/v3/kv/put", put.into()).await;
        assert_eq!(response.status(), 200);
    }
    let create = r#"{"create_request":{"key":"YQ==","range_end":"Yw==","start_revision":2}}"#;
    let response = send_request(&gateway, "/v3/watch", create.into()).await;
    let mut chunks = response.into_body().into_data_stream();
    let mut events = 0;
    while events < 2 {
        let chunk = chunks.next().await.unwrap().unwrap();
        let line: serde_json::Value = serde_json::from_slice(&chunk).unwrap();
        events += line["result"]["events"].as_array().map_or(0, Vec::len);
    }
    server.stop().await;
}

/// A voter that loses its leader when the `CancellationToken` is cancelled.
struct LosesLeader(CancellationToken);

impl LocalMember for LosesLeader {
    fn is_learner(&self) -> bool {
        false
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn leader_loss(&self) -> CancellationToken {
        self.0.clone()
    }
}

#[tokio::test]
async fn aborted_stream_ends_with_an_error_line() {
    let server = member().await;
    let start = r#"{"error":{"grpc_code":14,"http_code":503,"http_status":"Service Unavailable""#;
    let error =
        |message| format!("{start},\"code\":14,\"message\":\"etcdserver: {message}\"}}}}\n");
    for (loses_leader, last) in [(true, error("no leader")), (false, error("server stopped"))] {
        let end = CancellationToken::new();
        let mut calls = calls(&server.services, api::router(&server.services));
        let rpc = Arc::get_mut(&mut calls).unwrap();
        if loses_leader {
            rpc.member = Arc::new(LosesLeader(end.clone()))
        } else {
            rpc.stopping = end.clone()
        }
        let request = Request::post("/v3/watch").header("grpc-metadata-hasleader", "true");
        let request = request.body(r#"{"create_request":{"key":"YQ=="}}"#.into());
        let gateway = Gateway::new(calls, &server.services);
        let answer = gateway
            .answer(request.unwrap(), &Connection::default())
            .await;
        let mut lines = answer.into_body().into_data_stream();
        let first = lines.next().await.unwrap().unwrap();
        assert!(first.starts_with(b"{\"result\":") && first.ends_with(b"\n"));
        end.cancel();
        assert_eq!(lines.next().await.unwrap().unwrap(), last);
        assert!(lines.next().await.is_none());
    }
    server.stop().await;
}
