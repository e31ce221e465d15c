//! Tests that the console's routes allow only what the server's flags and the caller's permissions
//! allow.

use super::{etcdctl, json, put_all, server};
use std::sync::Arc;
use sternpost_conformance::auth;
use sternpost_conformance::cluster::Addresses;
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::http::{self, HttpResponse, Request};
use sternpost_conformance::tls::{credentials::Credentials, pki::Pki};
use sternpost_proto::sternpostpb::{self as pb, inspect_client::InspectClient};

pub fn call(credentials: &Credentials, endpoint: &str, method: &str, body: &str) -> HttpResponse {
    let request = Request {
        host: endpoint,
        method: "POST",
        path: &format!("/console/api/{method}"),
        headers: &[("Sternpost-Console", "1")],
        body,
    };
    request
        .send(credentials.open(endpoint).expect("it connects"))
        .expect("it answers")
}

#[test]
fn the_flag_decides_which_routes_exist() {
    for (mode, read, write) in [("off", 404, 404), ("read", 200, 404), ("write", 200, 200)] {
        let metrics = format!("{}:12381", Addresses::loopback().host(0));
        let target = server(&format!(
            "--sternpost-console={mode} --listen-metrics-urls=http://{metrics}"
        ))
        .start();
        for (endpoint, read, write) in [(target.endpoint(), read, write), (&metrics, 404, 404)] {
            let status = |method| call(&Credentials::default(), endpoint, method, "").status;
            assert_eq!(
                http::get(endpoint, "/console/").expect("it answers").status,
                read
            );
            assert_eq!([status("Browse"), status("Txn")], [read, write], "{mode}");
        }
        assert!(!target.get("/metrics").body.contains("sternpost_usage_"));
    }
}

#[test]
fn other_sites_cannot_call_it() {
    let target = server("--sternpost-console=write").start();
    for method in ["OPTIONS", "POST"] {
        let response =
            http::request(target.endpoint(), method, "/console/api/Txn", "").expect("it answers");
        assert_eq!(
            (
                response.status,
                response.header("access-control-allow-origin")
            ),
            (403, None)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_has_the_permissions_of_its_user() {
    let files = Arc::new(Pki::new());
    let security = Security::by(
        &files,
        files.mutual(["127.0.0.1".to_owned()]),
        files.client("root"),
    );
    let target = server("--sternpost-console=read")
        .secured(&security)
        .start();
    auth::set_up(&target.client().await)
        .await
        .expect("users are added");
    let call = |user, method, body| call(&files.client(user), target.endpoint(), method, body);
    assert_eq!(json(&call("reader", "Session", "").body)["user"], "reader");
    // In base64, `ay8=` is `k/`, and `aw==` is `k`.
    for (method, body, statuses) in [
        ("Browse", r#"{"prefix":"ay8="}"#, [200, 200, 403]),
        ("Browse", r#"{"prefix":"aw=="}"#, [200, 403, 403]),
        ("History", r#"{"key":"ay8="}"#, [200, 200, 403]),
        ("Search", r#"{"prefix":"ay8="}"#, [200, 200, 403]),
        ("Search", r#"{"prefix":"aw=="}"#, [200, 403, 403]),
        ("RangeStream", r#"{"key":"ay8="}"#, [200, 200, 403]),
        ("Backups", "", [200, 403, 403]),
        ("Usage", "", [200, 403, 403]),
        ("Report", "", [200, 403, 403]),
    ] {
        assert_eq!(
            ["root", "reader", "writer"].map(|user| call(user, method, body).status),
            statuses,
            "{method} {body}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_stay_within_their_prefix_and_histories_end_at_the_compaction() {
    let target = server("--unsafe-no-fsync").start();
    let client = target.client().await;
    let mut inspect = InspectClient::new(client.wire.clone());
    for line in ["put a 1", "put a 2", "del a", "put ab x", "put a 3"] {
        etcdctl(target.endpoint(), line);
    }
    for (compacted, expected) in [(1, 4), (3, 3), (6, 1)] {
        etcdctl(target.endpoint(), &format!("compaction {compacted}"));
        let history = inspect
            .history(pb::HistoryRequest {
                key: "a".into(),
                before: 0,
            })
            .await;
        let changes = history.expect("a page").into_inner().changes;
        let found: Vec<_> = changes
            .iter()
            .map(|it| (it.mod_revision, it.version))
            .collect();
        assert_eq!(found, [(6, 1), (4, 0), (3, 2), (2, 1)][..expected]);
    }
    let keys = (0..125).flat_map(|nth| ["", "/", "/x/y"].map(|end| (format!("k/{nth}{end}"), 1)));
    put_all(&client, keys.chain([("k0".to_owned(), 1)])).await;
    let mut request = pb::BrowseRequest {
        prefix: "k/".into(),
        from: "a".into(),
    };
    let mut counts = Vec::new();
    while !request.from.is_empty() {
        let page = inspect
            .browse(request.clone())
            .await
            .expect("a page")
            .into_inner();
        counts.extend(page.entries.iter().map(|entry| entry.count));
        request.from = page.next;
    }
    assert_eq!(counts, [0, 2].repeat(125));
}
