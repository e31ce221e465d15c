//! Tests the pages with a real member.

use super::*;
use crate::api::tests::TestServer;
use crate::listener_service::ListenerService;
use crate::member::NodeObserver;
use anyhow::anyhow;
use http_body_util::BodyExt as _;
use hyper::service::Service as _;
use sternpost_auth::Tokens;
use sternpost_config::Config;
use sternpost_datadir::bootstrap::{DataDir, identify, open_node};
use sternpost_metrics::Metrics;
use sternpost_proto::internal::{AlarmChange, Command, CommandHeader, command::Verb};
use sternpost_raft::peer::GrpcTransport;

struct Fixture {
    services: Arc<Services>,
    pages: Pages,
    _dir: DataDir,
    _files: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let files = tempfile::tempdir().unwrap();
        let config = Config {
            data_dir: files.path().join("data"),
            ..Config::default()
        };
        let dir = DataDir::lock(&config).unwrap();
        dir.prepare().unwrap();
        let metrics = Metrics::default();
        let role = Arc::default();
        let members = GrpcTransport::plain(config.election_timeout);
        let bootstrap = identify(&config, &dir, &members, &|_| Err(anyhow!("no etcd"))).unwrap();
        let observer = NodeObserver::new(&config, &metrics, &role);
        let node = open_node(
            bootstrap,
            &config,
            &dir,
            observer,
            Arc::new(members.clone()),
        )
        .unwrap();
        let tokens = Tokens::load(&config).unwrap();
        let members = (members, Arc::default());
        let services = Services::start(config, (node, None), metrics, role, tokens, members);
        services.wait_published().await;
        let pages = Pages::client(&services, OriginPolicy::new(&services.member.config));
        Self {
            services,
            pages,
            _dir: dir,
            _files: files,
        }
    }

    async fn send_request(&self, method: Method, uri: &str) -> (u16, http::HeaderMap, String) {
        let request = Request::builder()
            .method(method)
            .uri(uri)
            .header("host", "localhost:2379");
        let response = self
            .pages
            .answer(request.body(Body::empty()).unwrap(), &Connection::default())
            .await;
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        (
            parts.status.as_u16(),
            parts.headers,
            String::from_utf8(bytes.to_vec()).unwrap(),
        )
    }

    async fn get(&self, uri: &str) -> (u16, String) {
        let (status, _, body) = self.send_request(Method::GET, uri).await;
        (status, body)
    }

    async fn raise(&self, alarm: i32) {
        let identity = self.services.member.identity;
        let header = CommandHeader {
            id: 1,
            member_id: identity.member_id,
            feature_level: 1,
            ..CommandHeader::default()
        };
        let change = AlarmChange {
            clear: false,
            member_id: identity.member_id,
            alarm,
        };
        let command = Command {
            header: Some(header),
            verb: Some(Verb::Alarm(change)),
        };
        self.services
            .member
            .node
            .propose(command)
            .await
            .unwrap()
            .response
            .unwrap();
    }

    async fn close(self) {
        self.services.stop().await;
        self.services.member.node.shutdown().await;
    }
}

#[tokio::test]
async fn healthy_member_passes_all_health_endpoints() {
    let world = Fixture::new().await;
    let table = [
        ("/health", "{\"health\":\"true\",\"reason\":\"\"}"),
        (
            "/health?serializable=true",
            "{\"health\":\"true\",\"reason\":\"\"}",
        ),
        ("/livez", "ok\n"),
        ("/livez?verbose", "[+]serializable_read ok\nok\n"),
        ("/livez/serializable_read", "ok\n"),
        ("/readyz", "ok\n"),
        ("/readyz?exclude=nope", "ok\n"),
        ("/readyz/non_learner", "ok\n"),
        (
            "/readyz?verbose&exclude=non_learner",
            "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner excluded: ok\nok\n",
        ),
        (
            "/version",
            "{\"etcdserver\":\"3.7.5\",\"etcdcluster\":\"3.7.0\",\"storage\":\"3.7.0\"}",
        ),
    ];
    for (uri, body) in table {
        assert_eq!(world.get(uri).await, (200, body.to_owned()), "{uri}");
    }
    world.close().await;
}

#[tokio::test]
async fn other_paths_and_methods_are_answered_as_go_does() {
    let world = Fixture::new().await;
    for uri in ["/", "/nope", "/readyz/nope", "/v2/keys"] {
        assert_eq!(
            world.get(uri).await,
            (404, "404 page not found\n".to_owned()),
            "{uri}"
        );
    }
    for uri in ["/health", "/livez", "/readyz/non_learner", "/version"] {
        let (status, headers, body) = world.send_request(Method::POST, uri).await;
        assert_eq!(
            (status, body.as_str(), &headers["allow"]),
            (405, "Method Not Allowed\n", &"GET".parse().unwrap()),
            "{uri}"
        );
        assert_eq!(headers["access-control-allow-origin"], "*", "{uri}");
        assert_eq!(headers["x-content-type-options"], "nosniff", "{uri}");
    }
    let (status, headers, body) = world.send_request(Method::OPTIONS, "/v3/kv/range").await;
    assert_eq!((status, body.as_str()), (200, ""));
    assert_eq!(
        headers["access-control-allow-methods"],
        "POST, GET, OPTIONS, PUT, DELETE"
    );
    world.close().await;
}

#[tokio::test]
async fn alarms_fail_health_but_only_corruption_fails_readyz() {
    let world = Fixture::new().await;
    world.raise(1).await;
    let nospace = "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n".to_owned();
    assert_eq!(world.get("/health").await, (503, nospace));
    assert_eq!(world.get("/health?exclude=NOSPACE").await.0, 200);
    assert_eq!(world.get("/readyz").await.0, 200);
    world.raise(2).await;
    let (status, body) = world.get("/readyz").await;
    assert_eq!(status, 503);
    assert!(
        body.starts_with(
            "[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n"
        ),
        "{body}"
    );
    assert!(body.ends_with("ok\n\n"), "{body}");
    assert_eq!(world.get("/readyz?exclude=data_corruption").await.0, 200);
    world.close().await;
}

#[tokio::test]
async fn metrics_hold_each_sample_once() {
    let world = Fixture::new().await;
    world
        .services
        .member
        .metrics
        .server
        .quota_backend_bytes
        .set(2 << 30);
    let (status, text) = world.get("/metrics").await;
    assert_eq!(status, 200);
    let samples = |name: &str| -> Vec<&str> {
        text.lines()
            .filter(|line| !line.starts_with('#') && line.contains(name))
            .collect()
    };
    assert_eq!(
        samples("etcd_server_quota_backend_bytes"),
        ["etcd_server_quota_backend_bytes 2147483648"]
    );
    assert_eq!(
        samples("etcd_server_has_leader"),
        ["etcd_server_has_leader 1"]
    );
    assert_eq!(
        samples("etcd_cluster_version"),
        ["etcd_cluster_version{cluster_version=\"3.7\"} 1"]
    );
    assert_eq!(
        samples("etcd_debugging_mvcc_compact_revision"),
        ["etcd_debugging_mvcc_compact_revision -1"]
    );
    assert!(!samples("process_resident_memory_bytes").is_empty());
    assert_eq!(
        samples("etcd_disk_wal_fsync_duration_seconds_bucket").len(),
        15
    );
    world.close().await;
}

#[tokio::test]
async fn member_that_cannot_serve_is_live_but_not_ready() {
    let table = [
        (
            TestServer::without_quorum(),
            "linearizable_read",
            "etcdserver: no leader",
        ),
        (
            TestServer::learner().await,
            "non_learner",
            "not supported for learner",
        ),
    ];
    for (server, check, reason) in table {
        let pages = Pages::client(&server.services, OriginPolicy::new(&server.member.config));
        let get = async |uri: &str| {
            let request = Request::builder().uri(uri).header("host", "localhost");
            pages
                .answer(request.body(Body::empty()).unwrap(), &Connection::default())
                .await
        };
        assert_eq!(get("/livez").await.status(), StatusCode::OK, "{check}");
        let ready = get(&format!("/readyz/{check}")).await;
        assert_eq!(ready.status(), StatusCode::SERVICE_UNAVAILABLE, "{check}");
        let body = ready.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, format!("[-]{check} failed: {reason}\n\n"));
        server.stop().await;
    }
}

/// As in etcd. hyper adds no date on HTTP/2, because gRPC responses must not pay for it.
#[tokio::test]
async fn a_page_over_http2_has_a_date() {
    let fixture = Fixture::new().await;
    let connection = Connection {
        is_encrypted: true,
        ..Default::default()
    };
    for service in [
        ListenerService::new(None, Some(fixture.pages.clone())),
        ListenerService::new(None, None),
        ListenerService::router(axum::Router::new()),
    ] {
        let request = Request::get("/version").version(http::Version::HTTP_2);
        let request = request.body(Body::empty()).unwrap();
        let service = service.for_connection(connection.clone());
        let Ok(response) = service.call(request).await;
        let date = response.headers()["date"].to_str().unwrap();
        assert!(httpdate::parse_http_date(date).is_ok(), "{date}");
    }
    fixture.close().await;
}
