//! Calls that wait: `top` shows them, and they neither outlive their client nor hold up `root`.

use super::{
    LIMIT, etcdctl, json,
    limits::{put_of, set},
    put_all, server, sternpost,
};
use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use sternpost_conformance::{target::Target, wait};
use sternpost_proto::{
    etcdserverpb::{self as pb, watch_request::RequestUnion},
    v3lockpb::LockRequest,
};
use tokio::task::JoinSet;

fn top(target: &Target, flags: &str) -> Value {
    let at = target.endpoint();
    let output = sternpost(&format!(
        "top -w json --interval 100ms --endpoints {at} {flags}"
    ));
    assert_eq!(output.code, 0, "{}", output.errors);
    json(&output.answer)
}

fn wait_for_waiting(target: &Target, calls: u64) -> Value {
    wait::until(&format!("{calls} calls wait"), LIMIT, || {
        Some(top(target, "")).filter(|it| it["total"]["waiting"] == calls)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_calls_behind_a_rate_are_shown_and_leave_with_their_client() {
    let target = server("").without_fsync().start();
    let mut client = target.client().await;
    for id in [1, 2] {
        client
            .lease
            .lease_grant(pb::LeaseGrantRequest { id, ttl: 3600 })
            .await
            .unwrap();
    }
    let lock = |name: String, lease| {
        let (mut service, name) = (client.lock.clone(), name.into());
        async move { service.lock(LockRequest { name, lease }).await }
    };
    let wait_for_keys = |count| {
        wait::until("the lock has its keys", LIMIT, || {
            let keys = etcdctl(target.endpoint(), "get --prefix --keys-only /locks/held/");
            (keys.split_whitespace().count() == count).then_some(())
        })
    };
    lock("/locks/held".into(), 1).await.unwrap();
    let mut calls = JoinSet::from_iter([lock("/locks/held".into(), 2)]);
    wait_for_keys(2);
    set(&target, "--prefix /locks/ --writes 1");
    // This transaction uses up the rate for two minutes.
    put_all(&client, (0..128).map(|it| (format!("/locks/debt{it}"), 0))).await;
    for number in 0..20 {
        calls.spawn(lock(format!("/locks/{number}"), 2));
    }
    let seen = wait_for_waiting(&target, 21);
    assert_eq!(seen["flows"][0]["method"], "Lock");
    assert_eq!(seen["flows"][0]["prefix"], "/locks/");

    drop(calls);
    wait_for_waiting(&target, 0);
    wait_for_keys(1);
    let revision = async |key| {
        let answer = client.kv.clone().put(put_of(key, 0)).await.unwrap();
        answer.into_inner().header.unwrap().revision
    };
    let before = revision("/other").await;
    // The put queues behind any lock call that is left, and the new rate releases them all.
    let mut kv = client.kv.clone();
    let last = tokio::spawn(async move { kv.put(put_of("/locks/last", 0)).await });
    wait_for_waiting(&target, 1);
    set(&target, "--prefix /locks/ --writes 1000");
    last.await.unwrap().unwrap();
    assert_eq!(revision("/other").await, before + 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_calls_follow_a_changed_rate() {
    let target = server("").without_fsync().start();
    let client = target.client().await;
    client.kv.clone().put(put_of("/a/1", 10_000)).await.unwrap();
    // One read uses up either low rate for over an hour.
    set(&target, "--prefix /a/ --read-bytes 2");
    let read = || {
        let mut kv = client.kv.clone();
        let request = pb::RangeRequest {
            key: "/a/1".into(),
            ..Default::default()
        };
        async move { kv.range(request).await.unwrap() }
    };
    read().await;
    let mut reads = JoinSet::from_iter((0..10).map(|_| read()));
    wait_for_waiting(&target, 10);
    set(&target, "--prefix /a/ --read-bytes 1");
    reads.join_next().await.unwrap().unwrap();
    assert!(top(&target, "")["total"]["waiting"].as_u64() > Some(0));
    set(&target, "--prefix /a/ --read-bytes 1MB --for 1h");
    wait_for_waiting(&target, 0);
    reads.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_and_other_connections_log_in_during_a_flood() {
    let target = server("--bcrypt-cost=9").without_fsync().start();
    for line in ["user add root:pw", "user add app:pw", "auth enable"] {
        etcdctl(target.endpoint(), line);
    }
    let (busy, calm) = (target.client().await, target.client().await);
    let login = |name: &str| pb::AuthenticateRequest {
        name: name.into(),
        password: "pw".into(),
    };
    let mut flood = JoinSet::from_iter((0..2000).map(|_| {
        let (mut auth, request) = (busy.auth.clone(), login("app"));
        async move { auth.authenticate(request).await }
    }));
    flood.join_next().await.unwrap().unwrap().unwrap();
    busy.auth.clone().authenticate(login("root")).await.unwrap();
    calm.auth.clone().authenticate(login("app")).await.unwrap();
    let seen = top(
        &target,
        "--user root:pw --command-timeout 60s --dial-timeout 60s",
    );
    assert!(seen["total"]["waiting"].as_u64() > Some(100), "{seen}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watches_of_one_stream_are_shown_by_resource() {
    const PREFIXES: [&str; 2] = ["/tenant/pods/", "/tenant/example.com/widgets/"];
    let target = server("").without_fsync().start();
    let mut client = target.client().await;
    let requests = PREFIXES.map(|prefix| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: format!("{prefix}a/b").into(),
            ..Default::default()
        })),
    });
    let events = client
        .watch
        .watch(stream::iter(requests).chain(stream::pending()));
    let mut events = events.await.unwrap().into_inner();
    let _writer = JoinSet::from_iter([async move {
        for prefix in PREFIXES.into_iter().cycle() {
            client
                .kv
                .put(put_of(&format!("{prefix}a/b"), 1))
                .await
                .unwrap();
            events.next().await;
        }
    }]);
    for prefix in PREFIXES {
        wait::until(prefix, LIMIT, || {
            let seen = top(&target, "");
            let mut flows = seen["flows"].as_array()?.iter();
            let flow = flows.find(|it| it["method"] == "Watch" && it["prefix"] == prefix)?;
            (flow["sentBytesPerSecond"].as_f64()? > 0.0).then_some(())
        });
    }
}
