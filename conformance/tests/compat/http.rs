//! The client URL and the metrics URL serve the same HTTP pages as in etcd: health, version,
//! metrics and variables.

use serde_json::Value;
use sternpost_conformance::http;
use sternpost_conformance::metrics;
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_proto::etcdserverpb as pb;

/// Pages that are equal on both servers.
const PAGES: [&str; 25] = [
    "/health",
    "/health?serializable=true",
    "/health?serializable=maybe",
    "/health?exclude=NOSPACE",
    "/health?exclude=NOSPACE&exclude=nothing",
    "/health/",
    "/livez",
    "/livez?verbose",
    "/livez/serializable_read",
    "/livez/nothing",
    "/readyz",
    "/readyz?exclude=linearizable_read",
    "/readyz?exclude=nothing&exclude=",
    "/readyz/data_corruption",
    "/readyz/serializable_read",
    "/readyz/linearizable_read",
    "/readyz/non_learner",
    "/version",
    "/debug/pprof/",
    "/debug/requests",
    "/debug/events",
    "/debug/",
    "/",
    "/v2/keys",
    "/nothing",
];
/// Paths that Go's HTTP multiplexer redirects, decodes or rejects.
const PATHS: [&str; 31] = [
    "//",
    "//health",
    "/health//",
    "/./health",
    "/health/.",
    "/x/../health",
    "/../../metrics",
    "//livez?verbose",
    "//health?",
    "//health?exclude=a+b&exclude=%20&'",
    "///readyz///linearizable_read",
    "/%68ealth",
    "/livez%2Fserializable_read",
    "/health%3Fserializable=true",
    "//a%20b!'()*",
    "//a%2F..%2Fb",
    "//a+b,c;d=e:f@g$h&i",
    "/%2e/health",
    "//version",
    "/version/",
    "//members",
    "/v3",
    "/v3?a=b",
    "/v3/",
    "//v3",
    "/%763",
    "/v3//kv/range",
    "/v3/./kv/range?a=b",
    "/v3beta//kv/range",
    "/%763/kv/range",
    "/v3%2Fkv/range",
];
/// Headers to compare.
const HEADERS: [&str; 5] = [
    "location",
    "content-type",
    "x-content-type-options",
    "allow",
    "access-control-allow-origin",
];

#[test]
fn pages_are_the_same() {
    let (ours, reference) = both();
    ours.wait_versions_of(&reference);
    for method in ["GET", "POST", "DELETE", "HEAD", "OPTIONS"] {
        for page in PAGES {
            assert_eq!(
                fetch(&ours, method, page),
                fetch(&reference, method, page),
                "{method} {page}"
            );
        }
    }
    let sorted = |target: &Target| {
        let mut lines: Vec<String> = target
            .get("/readyz?verbose")
            .body
            .lines()
            .map(str::to_owned)
            .collect();
        lines.sort();
        lines
    };
    assert_eq!(sorted(&ours), sorted(&reference), "/readyz?verbose");
}

#[test]
fn paths_are_normalized_as_in_etcd() {
    let [ours, reference] = [Kind::Sternpost, Kind::Etcd].map(|kind| {
        let port = ReservedPort::on("127.0.0.1");
        let metrics = port.endpoint();
        let flag = format!("--listen-metrics-urls=http://{metrics}");
        (Plan::new(kind).flag(&flag).start(), metrics)
    });
    ours.0.wait_versions_of(&reference.0);
    let mut wrong = Vec::new();
    let mut compare = |method: &str, path: &str, addresses: [&str; 2]| {
        let [ours, theirs] = addresses.map(|address| fetch_at(address, method, path));
        if ours != theirs {
            wrong.push(format!("{method} {path}\n  {ours:?}\n  {theirs:?}"));
        }
    };
    let clients = [ours.0.endpoint(), reference.0.endpoint()];
    for listeners in [clients, [&ours.1, &reference.1]] {
        for method in ["GET", "HEAD", "POST", "PUT", "OPTIONS", "CONNECT"] {
            PATHS
                .iter()
                .for_each(|path| compare(method, path, listeners));
        }
        // These paths are invalid. HEAD is left out, because etcd's response to a HEAD request for
        // such a path has a body.
        compare("GET", "/%zz", listeners);
        compare("POST", "/%4", listeners);
    }
    // Try only a few paths on the peer port: etcd may take five seconds to close each connection.
    let peers = [ours.0.peer_endpoint(), reference.0.peer_endpoint()];
    for path in ["//version", "/./members?a", "/version/", "/%76ersion"] {
        compare("GET", path, peers.each_ref().map(String::as_str));
    }
    assert!(
        wrong.is_empty(),
        "{} answers:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

/// The metrics URL requires no certificate, so it serves health checks and metrics, but no data.
#[test]
fn the_metrics_url_serves_only_health_checks_and_metrics() {
    let [ours, reference] = [Kind::Sternpost, Kind::Etcd].map(|kind| {
        let port = ReservedPort::on("127.0.0.1");
        let address = port.endpoint();
        let flag = format!("--listen-metrics-urls=http://{address}");
        (Plan::new(kind).flag(&flag).start(), address)
    });
    for method in ["GET", "POST", "OPTIONS"] {
        for page in PAGES.into_iter().chain(["/debug/vars", "/v3/kv/range"]) {
            let fetch = |address| fetch_at(address, method, page);
            assert_eq!(fetch(&ours.1), fetch(&reference.1), "{method} {page}");
        }
    }
    for (_, address) in [&ours, &reference] {
        let page = http::get(address, "/metrics").expect("a page of metrics");
        assert!(page.body.contains("\netcd_server_has_leader 1\n"));
    }
}

#[test]
fn debug_vars_have_etcds_names() {
    let (ours, reference) = both();
    let vars = |target: &Target| -> Value {
        let page = target.get("/debug/vars");
        let kind = page.header("content-type");
        assert_eq!(kind, Some("application/json; charset=utf-8"));
        serde_json::from_str(&page.body).expect("the page is JSON")
    };
    let (ours, reference) = (vars(&ours), vars(&reference));
    let names = |value: &Value| -> Vec<String> {
        value
            .as_object()
            .expect("an object")
            .keys()
            .cloned()
            .collect()
    };
    for name in names(&ours) {
        assert!(names(&reference).contains(&name), "{name}");
    }
    assert_eq!(
        ours["file_descriptor_limit"],
        reference["file_descriptor_limit"]
    );
    let (status, theirs) = (&ours["raft.status"], &reference["raft.status"]);
    assert_eq!(status["raftState"], theirs["raftState"]);
    for name in names(status) {
        assert!(names(theirs).contains(&name), "{name}");
    }
}

#[test]
fn metrics_are_compressed_if_the_client_accepts_gzip() {
    let (ours, reference) = both();
    for target in [&ours, &reference] {
        for (accepted, encoding) in [
            ("gzip", Some("gzip")),
            ("deflate, gzip;q=1", Some("gzip")),
            ("*;q=0.5, gzip", Some("gzip")),
            ("br", None),
            ("gzip;q=0", None),
            ("gzip, identity", None),
            ("*", None),
        ] {
            let headers = [("Accept-Encoding", accepted)];
            let page = http::request_with(target.endpoint(), "GET", "/metrics", &headers, "");
            let page = page.expect("a page of metrics");
            assert_eq!(page.header("content-encoding"), encoding, "{accepted}");
        }
    }
}

#[tokio::test]
async fn an_alarm_shows_in_health_but_not_in_readyz() {
    let (ours, reference) = both();
    for target in [&ours, &reference] {
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: 7,
            alarm: pb::AlarmType::Nospace as i32,
        };
        let mut client = target.client().await;
        client
            .maintenance
            .alarm(alarm)
            .await
            .expect("alarms can be raised");
    }
    for page in [
        "/health",
        "/health?exclude=NOSPACE",
        "/livez",
        "/readyz",
        "/readyz/data_corruption",
    ] {
        assert_eq!(
            fetch(&ours, "GET", page),
            fetch(&reference, "GET", page),
            "{page}"
        );
    }
}

/// Dashboards and alerts use etcd's metrics by name, type and labels. If the server never updated a
/// metric, it would silently be missing from the page.
#[tokio::test]
async fn metrics_have_etcds_names_types_and_labels() {
    let (ours, reference) = both();
    for target in [&ours, &reference] {
        warm(target).await;
    }
    let theirs = metrics::families(&reference.get("/metrics").body);
    let page = ours.get("/metrics").body;
    let found = metrics::families(&page);
    let wrong = metrics::differences(&theirs, &found);
    assert!(
        wrong.is_empty(),
        "{} families:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    let quota_lines = page
        .lines()
        .filter(|line| !line.starts_with('#') && line.contains("etcd_server_quota_backend_bytes"));
    assert_eq!(quota_lines.count(), 1, "scripts grep for this line");
}

/// Sends requests, because some metrics appear only after their first event.
async fn warm(target: &Target) {
    let mut client = target.client().await;
    let put = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    client.kv.put(put).await.expect("a put is accepted");
    let range = pb::RangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    client.kv.range(range).await.expect("a range is answered");
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 1 };
    client
        .lease
        .lease_grant(grant)
        .await
        .expect("a grant is accepted");
    for page in ["/health", "/livez", "/readyz"] {
        assert_eq!(target.get(page).status, 200, "{page}");
    }
}

/// Sends a request. Returns the response's status, its values for `HEADERS`, and its body.
fn fetch(target: &Target, method: &str, page: &str) -> (u16, Vec<Option<String>>, String) {
    fetch_at(target.endpoint(), method, page)
}

fn fetch_at(address: &str, method: &str, page: &str) -> (u16, Vec<Option<String>>, String) {
    let answer = http::request(address, method, page, "").expect("an HTTP answer");
    let headers = HEADERS.map(|name| answer.header(name).map(str::to_owned));
    let body = match serde_json::from_str::<Value>(&answer.body) {
        Ok(mut error) if error.get("code").is_some() => {
            sternpost_conformance::gateway::versions::remove_older_fields(&mut error);
            error.to_string()
        }
        _ => answer.body,
    };
    (answer.status, headers.to_vec(), body)
}

fn both() -> (Target, Target) {
    (Target::fresh(Kind::Sternpost), Target::fresh(Kind::Etcd))
}
