//! The JSON gateway returns the same responses as etcd. The tests send valid, invalid and random
//! bodies to every path, and also compare streams and WebSockets. They check that a lock has only
//! one holder at a time, whether its clients use JSON, gRPC or etcdctl.

use serde_json::{Value, json};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use sternpost_conformance::differential::versions::NEWEST;
use sternpost_conformance::gateway::{
    StreamedResponses,
    generate::Generator,
    post, send_request,
    versions::{exchange, remove_older_fields},
    websocket::WebSocket,
};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{binaries, http, rounds, seed, wait};
use sternpost_proto::{ROUTES, etcdserverpb as pb};

/// How long to wait for a client to join a lock's queue or to get the lock; far longer than either
/// takes.
const LIMIT: Duration = Duration::from_secs(60);

/// The path of the snapshot call. Its responses are not compared here, because the bytes of a
/// snapshot differ between the servers. `snapshots.rs` compares the content.
const SNAPSHOT: &str = "/v3/maintenance/snapshot";
/// Calls that may wait, or whose response stream doesn't end.
const BLOCKING_PATHS: [&str; 5] = [
    "/v3/watch",
    "/v3/lease/keepalive",
    "/v3/lock/lock",
    "/v3/election/campaign",
    "/v3/election/observe",
];

/// Bodies that are invalid for every method.
const BAD: [&str; 13] = [
    "[]",
    "12",
    "\"x\"",
    "x",
    "{",
    "{\"a\":",
    "{\"a\" 1}",
    "{\"a\":01}",
    "{\"a\":tru}",
    "{,}",
    "{\"\\ud800\":1}",
    "{\"a\":\"\u{1}\"}",
    "{\"a\":[1}",
];

/// Request paths, each with a body. The order matters, because requests depend on earlier ones.
const GOOD: &[(&str, &str)] = &[
    ("/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
    (
        "/v3/kv/put",
        r#"{"key":"Zm9v","value":"YmF6","prevKv":true}"#,
    ),
    ("/v3/kv/put", r#"{"value":"YmF6"}"#),
    ("/v3/kv/put", r#"{"key":"Zm9v","lease":"77"}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v"} and more"#),
    (
        "/v3/kv/range",
        r#"{"key":"AA==","range_end":"AA==","count_only":true}"#,
    ),
    ("/v3/kv/range", r#"{"key":"Zm9v","revision":99}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","revision":"x"}"#),
    ("/v3/kv/range", r#"{"key":"Zm9v","key":"Zm9v"}"#),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"target":"VALUE","key":"Zm9v","value":"YmF6"}],
            "success":[{"request_range":{"key":"Zm9v"}},{"request_put":{"key":"YQ=="}}]}"#,
    ),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_delete_range":{"key":"YQ==","prev_kv":true}}]}"#,
    ),
    ("/v3/kv/deleterange", r#"{"key":"Zm9v","prev_kv":true}"#),
    ("/v3/kv/compaction", r#"{"revision":"2","physical":true}"#),
    ("/v3/kv/compaction", r#"{"revision":"2"}"#),
    ("/v3beta/kv/range", r#"{"key":"Zm9v"}"#),
    ("/v3/lease/grant", r#"{"ID":"7","TTL":"600"}"#),
    ("/v3/lease/grant", r#"{"ID":"7","TTL":"600"}"#),
    ("/v3/lease/timetolive", r#"{"ID":"7","keys":true}"#),
    ("/v3/kv/lease/timetolive", r#"{"ID":"8"}"#),
    ("/v3/lease/leases", "{}"),
    ("/v3/kv/lease/leases", ""),
    ("/v3/lease/revoke", r#"{"ID":7}"#),
    ("/v3/kv/lease/revoke", r#"{"ID":"7"}"#),
    ("/v3/cluster/member/list", r#"{"linearizable":true}"#),
    ("/v3/cluster/member/remove", r#"{"ID":"1"}"#),
    (
        "/v3/maintenance/alarm",
        r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#,
    ),
    ("/v3/kv/put", r#"{"key":"Zm9v"}"#),
    (
        "/v3/maintenance/alarm",
        r#"{"action":2,"memberID":1,"alarm":1}"#,
    ),
    ("/v3/maintenance/status", "{}"),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"1"}"#),
    ("/v3/maintenance/downgrade", r#"{"version":"3.5"}"#),
    ("/v3/auth/authenticate", r#"{"name":"a","password":"b"}"#),
    ("/v3/auth/role/add", r#"{"name":"reader"}"#),
    (
        "/v3/auth/role/grant",
        r#"{"name":"reader","perm":{"permType":"READ","key":"YQ==","range_end":"Yg=="}}"#,
    ),
    ("/v3/auth/role/get", r#"{"role":"reader"}"#),
    (
        "/v3/auth/user/add",
        r#"{"name":"ann","options":{"no_password":true}}"#,
    ),
    ("/v3/auth/user/grant", r#"{"user":"ann","role":"reader"}"#),
    ("/v3/auth/user/get", r#"{"name":"ann"}"#),
    ("/v3/auth/user/list", "{}"),
    ("/v3/auth/enable", "{}"),
    ("/v3/auth/status", "{}"),
    ("/v3/lock/lock", r#"{"name":"bQ==","lease":"99"}"#),
    ("/v3/lock/unlock", r#"{"key":"bQ=="}"#),
    ("/v3/election/campaign", r#"{"name":"bQ==","lease":"99"}"#),
    (
        "/v3/election/proclaim",
        r#"{"leader":{"key":"bQ==","rev":1,"lease":"99"}}"#,
    ),
    (
        "/v3/election/resign",
        r#"{"leader":{"key":"bQ==","rev":"1"}}"#,
    ),
];

fn both() -> [Target; 2] {
    let start = |kind| {
        let plan = Plan::new(kind).without_fsync().flag("--bcrypt-cost=4");
        plan.start()
    };
    let [ours, theirs] = [start(Kind::Sternpost), start(Kind::Etcd)];
    ours.wait_versions_of(&theirs);
    [ours, theirs]
}

/// If a body exceeds the size limit, the server responds before it has read the whole body. The
/// client must still receive that response.
#[test]
fn a_body_over_the_limit_is_answered() {
    let body = format!("{{\"key\":\"{}\"}}", "A".repeat(20 << 20));
    for target in both() {
        let answer = http::request(target.endpoint(), "POST", "/v3/kv/put", &body);
        assert_eq!(
            answer.expect("an HTTP answer").status,
            429,
            "{}",
            target.name()
        );
    }
}

/// An empty request grants a lease with the minimum TTL. Such leases must not expire between the
/// requests that compare the lists of two servers.
fn wait_until_leases_expire(target: &Target) {
    wait::until("the leases to expire", Duration::from_secs(30), || {
        let list = post(target, "/v3/lease/leases", "{}");
        list.body.get("leases").is_none().then_some(())
    });
}

#[test]
fn every_path_responds_like_etcd() {
    let targets = both();
    let mut wrong = Vec::new();
    let mut check = |method: &str, path: &str, headers: &[(&str, &str)], body: &str| {
        let what = format!("{method} {path} {headers:?} {body}");
        let send = |target: &Target| send_request(target, method, path, headers, body);
        if let Some([ours, theirs]) = exchange(&targets, NEWEST, (path, body), send)
            && ours != theirs
        {
            wrong.push(format!("{what}\n  ours:   {ours:?}\n  etcd's: {theirs:?}"));
        }
    };
    for (path, _) in ROUTES {
        check("GET", path, &[], "");
        check("PUT", path, &[], "");
        let may_wait = BLOCKING_PATHS.contains(path);
        if !may_wait || path.starts_with("/v3/lock") || path.ends_with("campaign") {
            BAD.iter().for_each(|body| check("POST", path, &[], body));
        }
        // Skip the compaction path: an empty request compacts at revision 0, after which etcd would
        // return outdated hashes (docs/reference/compat.md).
        if !may_wait && *path != SNAPSHOT && *path != "/v3/kv/compaction" {
            check("POST", path, &[], "{}");
            check("POST", path, &[], " \n");
        }
    }
    targets.iter().for_each(wait_until_leases_expire);
    GOOD.iter()
        .for_each(|(path, body)| check("POST", path, &[], body));
    for path in [
        "/v3/",
        "/v3/kv",
        "/v3/kv/range/",
        "/v3/kv/nothing",
        "/v3/auth",
    ] {
        check("POST", path, &[], "{}");
        check("GET", path, &[], "");
    }
    let range = r#"{"key":"Zm9v"}"#;
    for header in [
        ("Grpc-Timeout", "5S"),
        ("Grpc-Timeout", "0S"),
        ("Grpc-Timeout", "-1S"),
        ("Grpc-Timeout", "soon"),
        ("Grpc-Metadata-Client-Api-Version", "3.7"),
        ("Grpc-Metadata-Grpc-Encoding", "gzip"),
        ("Content-Type", "application/x-www-form-urlencoded"),
        ("Content-Type", "text/plain"),
        ("Accept", "text/html"),
        ("Authorization", "Bearer nobody"),
        ("Origin", "http://elsewhere"),
    ] {
        check("POST", "/v3/kv/range", &[header], range);
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

#[test]
fn random_requests_have_the_same_answers() {
    let seed = seed(1);
    let targets = both();
    let mut generator = Generator::new(seed);
    let (mut requests, mut accepted) = (0, 0);
    for request in rounds(1000, 100_000) {
        requests += 1;
        let (path, body) = generator.request();
        let what = format!("seed {seed}, request {request}: {path} {body}");
        let send = |target: &Target| post(target, path, &body);
        let Some([ours, theirs]) = exchange(&targets, NEWEST, (path, &body), send) else {
            continue;
        };
        assert_eq!(ours, theirs, "{what}");
        accepted += u64::from(ours.status == 200);
    }
    println!("{accepted} of {requests} requests were accepted");
    assert!(accepted > requests / 4, "too few requests are valid");
}

#[test]
fn streams_return_one_response_per_line() {
    let transcripts = both().each_ref().map(|target| {
        let mut responses = Vec::new();
        let create = r#"{"create_request":{"key":"YQ==","prev_kv":true}} {"create_request":{"key":"Yg==","range_end":"YQ=="}}"#;
        let mut watch = StreamedResponses::post(target, "/v3/watch", create);
        responses.extend([watch.next(), watch.next()]);
        for body in [r#"{"key":"YQ==","value":"MQ=="}"#, r#"{"key":"YQ=="}"#] {
            assert_eq!(post(target, "/v3/kv/put", body).status, 200);
            responses.push(watch.next());
        }
        post(target, "/v3/kv/deleterange", r#"{"key":"YQ=="}"#);
        responses.push(watch.next());
        post(target, "/v3/lease/grant", r#"{"ID":"7","TTL":"600"}"#);
        // The first invalid request ends the stream.
        for body in [r#"{"ID":"7"}{"ID":8} {"ID":"x"}{"ID":"7"}"#, "", "x"] {
            let renewed = StreamedResponses::post(target, "/v3/lease/keepalive", body);
            responses.push(Some(renewed.status.into()));
            responses.extend(renewed.map(Some));
        }
        responses
    });
    assert_eq!(transcripts[0], transcripts[1]);
    assert_eq!(transcripts[0].len(), 10, "{:?}", transcripts[0]);
}

#[test]
fn elections_and_their_observers_match_etcd() {
    let transcripts = both().each_ref().map(|target| {
        post(target, "/v3/lease/grant", r#"{"ID":"7","TTL":"600"}"#);
        let campaign = r#"{"name":"bw==","lease":"7","value":"MQ=="}"#;
        let elected = post(target, "/v3/election/campaign", campaign);
        let mut observed =
            StreamedResponses::post(target, "/v3/election/observe", r#"{"name":"bw=="}"#);
        let mut responses = vec![observed.next()];
        let proclaim = json!({ "leader": elected.body["leader"], "value": "Mg==" });
        let proclaimed = post(target, "/v3/election/proclaim", &proclaim.to_string());
        responses.push(observed.next());
        let leader = post(target, "/v3/election/leader", r#"{"name":"bw=="}"#);
        let resign = json!({ "leader": elected.body["leader"] });
        let resigned = post(target, "/v3/election/resign", &resign.to_string());
        let mut no_leader = post(target, "/v3/election/leader", r#"{"name":"bw=="}"#);
        remove_older_fields(&mut no_leader.body);
        (
            responses,
            [elected, proclaimed, leader, resigned, no_leader],
        )
    });
    assert_eq!(transcripts[0], transcripts[1]);
}

#[test]
fn browsers_may_use_websockets() {
    let transcripts = both().each_ref().map(|target| {
        let mut socket = WebSocket::open(target, "/v3/watch", Some("no.token"));
        socket.send_text(r#"{"create_request":{"key":"YQ=="}}"#);
        let mut responses = vec![socket.receive()];
        socket.ping();
        post(target, "/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#);
        responses.push(socket.receive());
        socket.send_text(r#"{"cancel_request":{"watch_id":"0"}}"#);
        responses.push(socket.receive());
        let mut socket = WebSocket::open(target, "/v3/lease/keepalive", None);
        for _ in 0..2 {
            socket.send_text(r#"{"ID":"7"}"#);
            responses.push(socket.receive());
        }
        let mut socket = WebSocket::open(target, "/v3/kv/nothing", None);
        responses.extend([socket.receive(), socket.receive()]);
        responses.iter_mut().flatten().for_each(remove_older_fields);
        responses
    });
    assert_eq!(transcripts[0], transcripts[1]);
}

/// An `etcdctl lock` process.
struct Locking(Child);

impl Locking {
    fn start(target: &Target) -> Self {
        let child = Command::new(binaries::etcdctl())
            .args(["lock", "jobs"])
            .env("ETCDCTL_ENDPOINTS", target.endpoint())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Self(child.expect("etcdctl starts"))
    }

    /// Interrupts the process as Ctrl-C does. etcdctl then releases the lock.
    fn interrupt(mut self) {
        let id = self.0.id().to_string();
        let sent = Command::new("kill").args(["-INT", &id]).status();
        assert!(sent.expect("kill is installed").success());
        self.0.wait().expect("the child is ours");
    }
}

/// The keys of the clients that hold the lock or wait for it, oldest first.
fn queue(target: &Target) -> Vec<String> {
    let range =
        r#"{"key":"am9icy8=","range_end":"am9iczA=","sort_target":"CREATE","sort_order":"ASCEND"}"#;
    let found = post(target, "/v3/kv/range", range).body;
    let kvs = found["kvs"].as_array().cloned().unwrap_or_default();
    let keys = kvs.iter().map(|kv| kv["key"].as_str().map(str::to_owned));
    keys.flatten().collect()
}

fn wait_queue(target: &Target, length: usize) -> Vec<String> {
    wait::until("a place in the queue", LIMIT, || {
        Some(queue(target)).filter(|keys| keys.len() == length)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_exclusive_across_json_grpc_and_etcdctl() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let first = post(&target, "/v3/lock/lock", r#"{"name":"am9icw=="}"#);
    let first_key = first.body["key"].clone();
    assert_eq!(wait_queue(&target, 1), [first_key.as_str().expect("a key")]);
    // The second client is etcdctl, the third one uses gRPC.
    let second = Locking::start(&target);
    let second_key = wait_queue(&target, 2)[1].clone();
    let mut client = target.client().await;
    let third = tokio::spawn(async move {
        let name = "jobs".into();
        let locked = client
            .lock
            .lock(sternpost_proto::v3lockpb::LockRequest { name, lease: 0 });
        locked.await.map(|locked| locked.into_inner().key)
    });
    wait_queue(&target, 3);
    let unlock = json!({ "key": first_key }).to_string();
    assert_eq!(post(&target, "/v3/lock/unlock", &unlock).status, 200);
    assert_eq!(wait_queue(&target, 2)[0], second_key);
    assert!(!third.is_finished(), "etcdctl has the lock");
    second.interrupt();
    let third_key = tokio::time::timeout(LIMIT, third).await;
    let third_key = third_key
        .expect("in time")
        .expect("no panic")
        .expect("a lock");
    assert!(third_key.starts_with(b"jobs/"));
    assert_eq!(wait_queue(&target, 1).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_is_elected_after_a_json_client_resigns() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let observed = post(
        &target,
        "/v3/election/campaign",
        r#"{"name":"am9icw==","value":"MQ=="}"#,
    );
    let mut elect = Command::new(binaries::etcdctl())
        .args(["elect", "jobs", "second"])
        .env("ETCDCTL_ENDPOINTS", target.endpoint())
        .stdout(Stdio::null())
        .spawn()
        .expect("etcdctl starts");
    wait_queue(&target, 2);
    let leader = || post(&target, "/v3/election/leader", r#"{"name":"am9icw=="}"#).body;
    assert_eq!(leader()["kv"]["value"], Value::from("MQ=="));
    let resign = json!({ "leader": observed.body["leader"] }).to_string();
    post(&target, "/v3/election/resign", &resign);
    assert_eq!(leader()["kv"]["value"], Value::from("c2Vjb25k"));
    elect.kill().expect("the child is ours");
    elect.wait().expect("the child is ours");
}

/// A response of 64 MiB arrives complete.
#[tokio::test(flavor = "multi_thread")]
async fn large_responses_arrive_complete() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let mut client = target.client().await;
    for key in 0..64u8 {
        let put = pb::PutRequest {
            key: vec![b'k', key].into(),
            value: vec![key; 1 << 20].into(),
            ..Default::default()
        };
        client.kv.put(put).await.expect("the put succeeds");
    }
    let all = r#"{"key":"aw==","range_end":"bA=="}"#;
    let found = post(&target, "/v3/kv/range", all).body;
    let kvs = found["kvs"].as_array().expect("a list");
    assert_eq!(kvs.len(), 64);
    for kv in kvs {
        assert_eq!(kv["value"].as_str().map(str::len), Some(1_398_104));
    }
    let put = json!({ "key": "aw==", "value": "A".repeat(4 << 20) }).to_string();
    let refused = post(&target, "/v3/kv/put", &put);
    assert_eq!(refused.status, 429, "{:?}", refused.body);
}
