//! No route and no RPC of any listener shows keys, values or user names to a caller without
//! credentials. The RPCs come from the descriptors, and the routes from the server's source.

use super::{LIMIT, etcdctl, server, sternpost};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message as _;
use prost_types::{FileDescriptorSet, MethodDescriptorProto};
use std::{collections::BTreeSet, fs, path::Path, time::Duration};
use sternpost_conformance::methods::call::Plain;
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::{auth, binaries, client::Client, cluster::Addresses, http};
use sternpost_proto::{DESCRIPTORS, ROUTES};
use tonic::{Request, client::Grpc};

/// Each key, value and name begins with it. Its length makes its base64 form a prefix of theirs.
const MARKER: &str = "marker";
/// How long a stream may take to show anything.
const PATIENCE: Duration = Duration::from_secs(2);

/// Requests that mean "everything" to some method: nothing, a range, a prefix, a watch, a
/// transaction, and the keys of lease 7.
const MESSAGES: [&[u8]; 6] = [
    b"",
    b"\x0a\x01\0\x12\x01\0",
    b"\x0a\x01m",
    b"\x0a\x08\x0a\x01\0\x12\x01\0\x18\x01",
    b"\x12\x08\x0a\x06\x0a\x01\0\x12\x01\0",
    b"\x08\x07\x10\x01",
];
const BODIES: [&str; 5] = [
    "{}",
    r#"{"key":"AA==","range_end":"AA=="}"#,
    r#"{"create_request":{"key":"AA==","range_end":"AA==","start_revision":1}}"#,
    r#"{"success":[{"request_range":{"key":"AA==","range_end":"AA=="}}]}"#,
    r#"{"ID":7,"keys":true}"#,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_shows_data_without_credentials() {
    let metrics = format!("{}:12381", Addresses::loopback().host(0));
    let target = server(&format!(
        "--sternpost-console=write --enable-pprof --metrics=extensive --bcrypt-cost=4 --unsafe-no-fsync \
         --listen-metrics-urls=http://{metrics}"
    ))
    .start();
    let token = fill(target.endpoint()).await;
    let (rpcs, routes) = (rpcs(|_| true), routes());
    let range = ["/etcdserverpb.KV/Range".to_owned()];
    assert_eq!(leaking_rpcs(target.endpoint(), &range, &token).await, range);
    let known = ["/console/api/RangeStream", "/v3/auth/user/list"].map(str::to_owned);
    assert!(known.iter().all(|it| routes.contains(it)) && routes.contains(&"/metrics".to_owned()));
    assert_eq!(leaking_routes(target.endpoint(), &known, &token), known);

    let peers = &*target.peer_endpoint();
    for listener in [target.endpoint(), &metrics, peers] {
        let mut leaks = leaking_rpcs(listener, &rpcs, "").await;
        leaks.retain(|it| !(listener == peers && it.starts_with("/sternpost.internal.")));
        leaks.extend(leaking_routes(listener, &routes, ""));
        assert!(leaks.is_empty(), "{listener}: {leaks:?}");
    }
    // Even root's token opens nothing outside the client URLs.
    for listener in [&metrics, peers] {
        assert_eq!(leaking_routes(listener, &known, &token), [""; 0]);
    }
}

/// Writes the marker everywhere, and returns root's token.
async fn fill(endpoint: &str) -> String {
    let client = Client::connect(endpoint).await;
    auth::set_up(&client).await.expect("users are added");
    let token = auth::log_in(&client, "root", "root")
        .await
        .expect("a token");
    let lease = sternpost_proto::etcdserverpb::LeaseGrantRequest { id: 7, ttl: 9999 };
    client
        .with_token(&token)
        .lease
        .lease_grant(lease)
        .await
        .expect("a lease");
    for line in [
        format!("user add {MARKER}:pw --user=root:root"),
        format!("user grant-role {MARKER} root --user=root:root"),
        format!("role add {MARKER} --user=root:root"),
        format!("put {MARKER}/a/1 {MARKER} --lease=7 --user={MARKER}:pw"),
        format!("put {MARKER}/a/2 {MARKER} --user={MARKER}:pw"),
    ] {
        etcdctl(endpoint, &line);
    }
    for line in [
        format!("limit set --prefix {MARKER}/ --quota-keys 9"),
        "usage".to_owned(),
    ] {
        let output = sternpost(&format!("{line} --endpoints {endpoint} --user={MARKER}:pw"));
        assert_eq!(output.code, 0, "{}", output.errors);
    }
    token
}

fn rpcs(is_wanted: fn(&MethodDescriptorProto) -> bool) -> Vec<String> {
    let all = FileDescriptorSet::decode(DESCRIPTORS).expect("the contract decodes");
    let mut paths = Vec::new();
    for file in &all.file {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            paths.extend(
                service
                    .method
                    .iter()
                    .filter(|it| is_wanted(it))
                    .map(|it| format!("/{name}/{}", it.name())),
            );
        }
    }
    paths
}

/// The gateway's routes, a console route for each RPC, and each string in the source that is a path.
fn routes() -> Vec<String> {
    let mut all: BTreeSet<String> = ROUTES.iter().map(|it| it.0.to_owned()).collect();
    let console = |rpc: String| Some(format!("/console/api/{}", rpc.rsplit_once('/')?.1));
    all.extend(rpcs(|_| true).into_iter().filter_map(console));
    for dir in ["server/src", "crates/mixed/src", "crates/autojoin/src"] {
        add_paths(&binaries::root().join(dir), &mut all);
    }
    all.extend(["/livez", "/readyz"].map(str::to_owned));
    all.into_iter().collect()
}

fn add_paths(path: &Path, all: &mut BTreeSet<String>) {
    if path.to_string_lossy().contains("tests") {
        return;
    }
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        add_paths(&entry.path(), all);
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let code = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_-".contains(c);
    let paths = code
        .split('"')
        .filter(|it| it.starts_with('/') && it.chars().all(is_plain));
    all.extend(paths.map(str::to_owned));
}

fn has_marker(answer: &[u8]) -> bool {
    let text = String::from_utf8_lossy(answer);
    text.contains(MARKER) || text.contains(&BASE64_STANDARD.encode(MARKER))
}

async fn leaking_rpcs(listener: &str, paths: &[String], token: &str) -> Vec<String> {
    let mut client = Client::lazy(listener, &Credentials::default());
    if !token.is_empty() {
        client = client.with_token(token);
    }
    let streams = &rpcs(MethodDescriptorProto::server_streaming);
    let leaks = async |path: &String, message: &'static [u8]| {
        let (mut grpc, mut seen) = (Grpc::new(client.wire.clone()), Vec::new());
        let call = async {
            grpc.ready()
                .await
                .map_err(|_| tonic::Status::unavailable(""))?;
            let request = Request::new(tokio_stream::once(Bytes::from_static(message)));
            let answers = grpc
                .streaming(request, path.parse().expect("a path"), Plain)
                .await?;
            let mut answers = answers.into_inner();
            while let Some(answer) = answers.message().await? {
                seen.extend(answer);
            }
            Ok::<_, tonic::Status>(())
        };
        let is_stream = streams.contains(path);
        let ended = tokio::time::timeout(if is_stream { PATIENCE } else { LIMIT }, call).await;
        (has_marker(&seen) || has_marker(format!("{ended:?}").as_bytes())).then(|| path.clone())
    };
    let calls = paths
        .iter()
        .flat_map(|path| MESSAGES.map(|message| leaks(path, message)));
    let found = BTreeSet::from_iter(join_all(calls).await.into_iter().flatten());
    found.into_iter().collect()
}

fn leaking_routes(listener: &str, paths: &[String], token: &str) -> Vec<String> {
    let leaks = |path: &String, method, body| {
        let headers = [("Sternpost-Console", "1"), ("Authorization", token)];
        let request = http::Request {
            host: listener,
            method,
            path: &format!("{path}?seconds=1&verbose"),
            headers: &headers[..=usize::from(!token.is_empty())],
            body,
        };
        let stream = http::connect(listener).expect("the port is open");
        // A watch doesn't end, and only its first answer can be a refusal.
        let answer = if path.to_lowercase().ends_with("watch") {
            stream
                .set_read_timeout(Some(PATIENCE))
                .and_then(|()| request.begin(stream))
        } else {
            request.send(stream)
        };
        answer.is_ok_and(|it| has_marker(it.body.as_bytes()))
    };
    let found = paths.iter().filter(|path| {
        leaks(path, "GET", "") || BODIES.iter().any(|body| leaks(path, "POST", body))
    });
    found.cloned().collect()
}
