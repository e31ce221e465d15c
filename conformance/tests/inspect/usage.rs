//! Compares the output of `sternpost usage` with a full count of the keys.

use super::{LIMIT, etcdctl, json, put_all, server, sternpost};
use serde_json::Value;
use sternpost_conformance::target::Target;
use sternpost_conformance::work::watches::{Spread, Watches};
use sternpost_conformance::{auth, wait};

fn usage(target: &Target, flags: &str) -> Value {
    json(
        &sternpost(&format!(
            "usage -w json --endpoints {} {flags}",
            target.endpoint()
        ))
        .answer,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_agrees_with_etcdctl_however_many_prefixes_there_are() {
    let target = server("--unsafe-no-fsync").start();
    let client = target.client().await;
    assert_eq!(usage(&target, "")["prefixes"][0]["keys"], 0);
    let pods = || (0..900).map(|nth| (format!("/registry/pods/ns{}/p{nth:03}", nth % 3), 100));
    put_all(&client, pods()).await;
    put_all(&client, pods()).await;
    etcdctl(target.endpoint(), "del --prefix /registry/pods/ns2/");
    for (sessions, is_truncated) in [(10, false), (9000, true)] {
        put_all(
            &client,
            (0..sessions).map(|nth| (format!("sessions/{nth}/x"), 1)),
        )
        .await;
        let all = usage(&target, "--top 3");
        assert_eq!(all["truncated"], is_truncated);
        for row in all["prefixes"].as_array().expect("a list") {
            let listed = etcdctl(
                target.endpoint(),
                &format!("get --prefix {}", row["prefix"].as_str().expect("text")),
            );
            assert_eq!(row["keys"], listed.lines().count() / 2, "{row}");
            assert_eq!(
                row["bytes"],
                listed.lines().map(str::len).sum::<usize>(),
                "{row}"
            );
        }
        let row = &usage(&target, "--prefix /registry/pods")["prefixes"][0];
        assert_eq!(row["resource"], "pods");
        assert_eq!(row["revisions"], 2100);
        assert_eq!(
            row["heldBytes"],
            2100 * "/registry/pods/ns0/p000".len() + 1800 * 100
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traffic_is_counted_by_prefix_and_by_client() {
    let target = server("--sternpost-usage").start();
    let (client, endpoint) = (target.client().await, target.endpoint());
    let watches = Watches::open(&target, Spread::OneStream, 7).await;
    assert_eq!(usage(&target, "")["clients"][0]["watches"], 7);
    drop(watches);
    wait::until("rates are counted, and the watches are gone", LIMIT, || {
        etcdctl(endpoint, "put k/a 1");
        etcdctl(endpoint, "get k/a");
        let found = usage(&target, "--prefix k");
        let rates = ["writesPerSecond", "readsPerSecond"]
            .map(|rate| found["prefixes"][0][rate].as_f64() > Some(0.));
        (rates == [true; 2] && found["clients"][0]["watches"] == 0).then_some(())
    });
    auth::set_up(&client).await.expect("users are added");
    etcdctl(endpoint, "--user=reader:reader get k/a");
    assert_eq!(usage(&target, "--user=reader:reader"), Value::Null);
    let metrics = target.get("/metrics").body;
    for line in [
        r#"prefix_keys{prefix="k/"} 1"#,
        r#"client_requests{client="user reader"} 2"#,
        r#"client_errors{client="user reader"} 1"#,
    ] {
        assert!(
            metrics.contains(&format!("\nsternpost_usage_{line}\n")),
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_stay_text_in_terminals_and_metrics() {
    let target = server("--sternpost-usage").start();
    let keys = (0..=255).map(|byte| ([&[byte], "\u{202e}/x".as_bytes()].concat(), 1));
    put_all(&target.client().await, keys).await;
    let table = sternpost(&format!(
        "usage --top 300 --depth 1 --endpoints {}",
        target.endpoint()
    ))
    .answer;
    assert_eq!(table.lines().count(), 2 + 256);
    for text in [
        table,
        usage(&target, "--top 300").to_string(),
        target.get("/metrics").body,
    ] {
        assert!(text.contains("u{202e}/"));
        assert!(text.bytes().all(|byte| matches!(byte, b'\n' | b' '..=b'~')));
    }
}
