//! An operator finds the client that causes a load, from any member, and slows it with one command.

use super::{LIMIT, finds, json, put_all, server, sternpost};
use futures_util::future::join_all;
use std::time::{Duration, Instant};
use sternpost_conformance::{client::Client, cluster, target::Kind, wait};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;

fn range(key: &'static str, range_end: &'static str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    }
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        ..Default::default()
    }
}

/// Repeats a call on 16 streams, until the result is dropped.
fn flood<F: Future<Output = ()> + Send + 'static>(
    client: Client,
    call: fn(Client) -> F,
) -> JoinSet<()> {
    let stream = |client: Client| async move {
        loop {
            call(client.clone()).await;
        }
    };
    (0..16).map(|_| stream(client.clone())).collect()
}

fn succeeds(line: &str) -> String {
    let output = sternpost(line);
    assert_eq!(output.code, 0, "{line}: {}", output.errors);
    output.answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_another_member_is_seen_and_slowed() {
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 3)
        .without_fsync()
        .start();
    let at = format!("--endpoints {}", cluster.endpoint(0));
    let _flood = flood(cluster.client(1), |mut it| async move {
        drop(it.kv.put(put("/registry/events/a/hot")).await)
    });
    let top = || json(&succeeds(&format!("top -w json --interval 1s {at}")));
    let rate =
        |top: &serde_json::Value| top["flows"][0]["requestsPerSecond"].as_f64().unwrap_or(0.0);
    let seen = wait::until("the flood is seen", LIMIT, || {
        Some(top()).filter(|it| rate(it) > 20.0)
    });
    let flow = &seen["flows"][0];
    assert!(
        flow["method"] == "Put" && flow["prefix"] == "/registry/events/",
        "{flow}"
    );
    assert_eq!(seen["keys"][0]["key"], "/registry/events/a/hot");

    let client = flow["client"].as_str().unwrap();
    succeeds(&format!(
        "limit set --client {client} --prefix /registry/events/ --writes 5 {at}"
    ));
    wait::until("the flood is slow", LIMIT, || {
        let now = top();
        ((3.0..=7.0).contains(&rate(&now)) && now["total"]["errorsPerSecond"] == 0.0).then_some(())
    });
    cluster
        .client(1)
        .kv
        .put(put("/registry/pods/a"))
        .await
        .unwrap();
    succeeds(&format!(
        "limit remove --client {client} --prefix /registry/events/ {at}"
    ));
    wait::until("the flood is back", LIMIT, || {
        (rate(&top()) > 20.0).then_some(())
    });

    cluster.kill(2);
    let table = succeeds(&format!("top --interval 100ms {at}"));
    assert!(
        table.contains(&format!(
            "The calls to {} are missing",
            cluster.member(2).name()
        )),
        "{table}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_of_reads_delays_until_it_expires_and_a_warning_does_not() {
    let target = server("").without_fsync().start();
    let (at, mut client) = (
        format!("--endpoints {}", target.endpoint()),
        target.client().await,
    );
    put_all(&client, [("/big/a", 100_000), ("/warned/a", 100_000)]).await;
    succeeds(&format!(
        "limit set --prefix /warned/ --read-bytes 1 --warn {at}"
    ));
    let began = Instant::now();
    succeeds(&format!(
        "limit set --prefix /big/ --read-bytes 1 --for 5s {at}"
    ));
    for _ in 0..3 {
        client.kv.range(range("/warned/a", "")).await.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(
            client
                .kv
                .range(range("/big/", "/big0"))
                .await
                .unwrap()
                .into_inner()
                .count,
            1
        );
    }
    assert!(began.elapsed() >= Duration::from_secs(5));
    let rules = json(&succeeds(&format!("limit list -w json {at}")));
    assert_eq!(rules.as_array().map(Vec::len), Some(1));
    let warned = r#"sternpost_admission_total{outcome="warned",reason="rate_limit"} 2"#;
    assert!(target.get("/metrics").body.contains(warned));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_finds_a_heavy_lister_and_leaking_leases() {
    let target = server("").without_fsync().start();
    let (at, client) = (
        format!("--endpoints {}", target.endpoint()),
        target.client().await,
    );
    put_all(&client, [("/big/a", 1_000_000)]).await;
    let lister = flood(client.clone(), |mut it| async move {
        drop(it.kv.range(range("/big/", "/big0")).await)
    });
    finds("heavy-lister", &at);
    drop(lister);
    let grants = (0..100).map(async |_| {
        for _ in 0..100 {
            let request = pb::LeaseGrantRequest { ttl: 86_400, id: 0 };
            client.lease.clone().lease_grant(request).await.unwrap();
        }
    });
    join_all(grants).await;
    finds("leaking-leases", &at);
}
