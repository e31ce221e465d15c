//! The audit log tells which call has created each revision.

use super::{LIMIT, json, put_all, server};
use serde_json::Value;
use sternpost_conformance::wait;
use sternpost_proto::{
    etcdserverpb as pb,
    v3lockpb::{LockRequest, UnlockRequest},
};
use tempfile::NamedTempFile;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_revision_has_one_line() {
    let file = NamedTempFile::new().unwrap();
    let target = server(&format!("--audit-log={}", file.path().display())).start();
    let mut client = target.client().await;
    let text = || std::fs::read_to_string(file.path()).unwrap();
    let line_of = |revision: i64| -> Value {
        wait::until(&format!("revision {revision} is audited"), LIMIT, || {
            text()
                .lines()
                .map(json)
                .find(|it| it["result"]["revision"] == revision)
        })
    };

    let login = pb::AuthenticateRequest {
        name: "€".repeat(100_000),
        ..Default::default()
    };
    client.auth.authenticate(login).await.unwrap_err();
    put_all(&client, (0..128).map(|nth| (format!("key{nth}"), 4000))).await;
    assert_eq!(line_of(2)["what"]["first"][127]["put"]["key"], "key127");
    assert!(text().len() < 10_000);

    for id in [1, 2] {
        client
            .lease
            .lease_grant(pb::LeaseGrantRequest { id, ttl: 600 })
            .await
            .unwrap();
    }
    let request = |lease| LockRequest {
        name: "job".into(),
        lease,
    };
    let key = client.lock.lock(request(1)).await.unwrap().into_inner().key;
    assert_eq!(line_of(3)["what"]["name"], "job");

    let mut second = client.lock.clone();
    let waiter = tokio::spawn(async move { second.lock(request(2)).await });
    wait::until("the second client watches the lock", LIMIT, || {
        target
            .get("/metrics")
            .body
            .contains("mvcc_watcher_total 1")
            .then_some(())
    });
    waiter.abort();
    assert_eq!(line_of(4)["code"], "Canceled");
    assert_eq!(line_of(5)["what"]["after_call"], true);

    client.lock.unlock(UnlockRequest { key }).await.unwrap();
    assert_eq!(line_of(6)["what"]["key"], "job/1");
    assert_eq!(text().matches("\"revision\"").count(), 5);
}
