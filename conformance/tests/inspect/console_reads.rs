//! Tests the reads behind the console's pages: search, sizes, heavy keys, backups, and their audit.

use super::{LIMIT, etcdctl, json, put_all, server};
use serde_json::{Value, json};
use sternpost_conformance::{
    cluster, http,
    target::{Kind, Target},
    tls::credentials::Credentials,
    wait,
};
use sternpost_proto::sternpostpb::{self as pb, inspect_client::InspectClient};

fn call(target: &Target, method: &str, body: &str) -> Value {
    json(&super::console::call(&Credentials::default(), target.endpoint(), method, body).body)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_takes_bounded_steps_within_its_prefix() {
    let target = server("--unsafe-no-fsync").start();
    let client = target.client().await;
    let mut inspect = InspectClient::new(client.wire.clone());
    let keys: Vec<_> = (0..10_050).map(|nth| format!("k/Pod-{nth:05}")).collect();
    put_all(&client, keys.iter().map(|key| (key.as_str(), 1))).await;
    put_all(&client, [("j/pod-100", 1), ("k0pod-100", 1)]).await;
    for (text, steps) in [("pOD-100", 2), ("77", 3), ("absent", 2)] {
        let mut request = pb::SearchRequest {
            prefix: "k/".into(),
            text: text.into(),
            from: "a".into(),
        };
        let (mut found, mut examined) = (Vec::new(), Vec::new());
        while !request.from.is_empty() {
            let step = inspect
                .search(request.clone())
                .await
                .expect("a step")
                .into_inner();
            found.extend(step.keys);
            examined.push(step.examined);
            request.from = step.next;
        }
        let mut expected = keys.clone();
        expected.retain(|key| key.to_lowercase().contains(&text.to_lowercase()));
        assert_eq!(found, expected);
        assert_eq!(
            (examined.len(), examined.iter().sum::<i64>()),
            (steps, 10_050)
        );
    }
    let beyond = pb::SearchRequest {
        prefix: "j/".into(),
        text: "pod".into(),
        from: "k/".into(),
    };
    assert_eq!(
        inspect
            .search(beyond)
            .await
            .expect("a step")
            .into_inner()
            .examined,
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folders_and_heavy_keys_have_sizes() {
    let target = server("--unsafe-no-fsync --sternpost-usage").start();
    let client = target.client().await;
    let mut inspect = InspectClient::new(client.wire.clone());
    // The table of candidates overflows between the revisions of the heavy key.
    for round in 0..5 {
        put_all(&client, [("hot", 997)]).await;
        put_all(
            &client,
            (0..1000).map(|nth| (format!("many/{round}{nth:03}"), 1)),
        )
        .await;
    }
    put_all(&client, [("small/a", 3), ("small/b", 13)]).await;
    let usage = inspect.usage(pb::UsageRequest { recount: true }).await;
    let heavy = pb::PrefixUsage {
        prefix: "hot".into(),
        keys: 1,
        bytes: 1000,
        revisions: 5,
        held_bytes: 5000,
        ..Default::default()
    };
    assert_eq!(usage.expect("a count").into_inner().heavy_keys, [heavy]);
    let page = inspect.browse(pb::BrowseRequest::default()).await;
    let entries = page.expect("a page").into_inner().entries;
    let sizes: Vec<_> = entries
        .iter()
        .map(|it| (it.bytes, it.is_estimate))
        .collect();
    assert_eq!(sizes, [(997, false), (50_000, true), (30, false)]);
}

#[test]
fn the_restorable_range_follows_the_archive() {
    let directory = tempfile::tempdir().expect("a directory");
    let target = server("--sternpost-console=read --sternpost-backup-archive-interval=100ms")
        .flag(format!("--sternpost-backup-url={}", directory.path().display()).as_str())
        .start();
    for revision in ["2", "3"] {
        etcdctl(target.endpoint(), "put k v");
        wait::until("the put is restorable", LIMIT, || {
            (call(&target, "Backups", "")["ranges"][0]["last_revision"] == revision).then_some(())
        });
    }
}

#[test]
fn the_last_backup_is_reported_without_the_member_that_took_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 3)
        .without_fsync()
        .flag("--sternpost-console=read")
        .flag(&format!(
            "--sternpost-backup-url={}",
            directory.path().display()
        ))
        .start();
    let taker = wait::until("a backup", LIMIT, || {
        (0..3).find(|nth| cluster.member(*nth).log_text().contains("saved a backup"))
    });
    // Without a quorum, no other member takes over the backups.
    cluster.kill(taker);
    cluster.kill((taker + 1) % 3);
    let endpoint = cluster.endpoint((taker + 2) % 3);
    let [_, report] = ["Backups", "Report"]
        .map(|method| super::console::call(&Credentials::default(), endpoint, method, "").body);
    assert!(
        json(&report)["last_backup_unix_secs"].is_string(),
        "{report}"
    );
}

#[test]
fn the_audit_log_names_what_was_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit");
    let target = server("--sternpost-console=read")
        .flag(format!("--audit-log={}", path.display()).as_str())
        .start();
    // In base64, `ay8=` is `k/`, and `aw==` is `k`.
    for (method, body, what) in [
        ("History", r#"{"key":"aw=="}"#, json!({"key": "k"})),
        ("RangeStream", r#"{"key":"aw=="}"#, json!({"key": "k"})),
        ("Browse", r#"{"prefix":"ay8="}"#, json!({"prefix": "k/"})),
        (
            "Search",
            r#"{"prefix":"ay8=","text":"aw=="}"#,
            json!({"prefix": "k/", "text": "k"}),
        ),
    ] {
        call(&target, method, body);
        let line = wait::until(method, LIMIT, || {
            let log = std::fs::read_to_string(&path).ok()?;
            log.lines().find(|line| line.contains(method)).map(json)
        });
        assert_eq!(line["what"], what);
    }
}

#[test]
fn responses_suit_a_reverse_proxy() {
    let target = server("--sternpost-console=read").start();
    let get = |path: &str| http::get(target.endpoint(), path).expect("it answers");
    assert_eq!(get("/console").header("location"), Some("console/"));
    assert_eq!(get("/console/").header("x-accel-buffering"), Some("no"));
}
