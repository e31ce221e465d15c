//! `undo` restores a batch of deleted keys with one comparison of their range. These tests show
//! each condition of that shortcut, with Sternpost and with etcd.

use super::undo::{KINDS, ctl, done, run};
use super::undo_model::{delete, put, txn};
use super::{json, put_all};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{binaries, metrics};
use sternpost_proto::etcdserverpb as pb;

fn start(kind: Kind) -> Target {
    Plan::new(kind).without_fsync().start()
}

fn key(nth: usize) -> String {
    format!("/{nth:04}")
}

/// Puts the keys and deletes them at once. Returns that revision.
async fn lose(target: &Target, keys: impl Iterator<Item = String>) -> i64 {
    let client = target.client().await;
    put_all(&client, keys.map(|key| (key, 1))).await;
    txn(&client, vec![delete("/", "0")]).await
}

#[tokio::test]
async fn a_deleted_range_takes_one_comparison_for_each_batch() {
    let target = start(Kind::Etcd);
    let revision = lose(&target, (0..3000).map(key)).await;
    // etcd counts a read for each comparison, and for each earlier state that a watch sends.
    let name = "etcd_mvcc_range_total";
    let reads = || metrics::samples(&target.get("/metrics").body, &[name])[name];
    let before = reads();
    assert!(done(&target, &format!("undo {revision} --yes")).contains("\n3000 keys reverted"));
    let reads = reads() - before - 3000.0;
    assert!((24.0..50.0).contains(&reads), "{reads}");
}

#[tokio::test]
async fn a_newer_key_at_any_place_of_a_batch_is_kept() {
    for kind in KINDS {
        let target = start(kind);
        for newer in [0, 60, 126, 127, 299].map(key) {
            let revision = lose(&target, (0..300).map(key)).await;
            ctl(&target, &format!("put {newer} new"));
            let report = done(&target, &format!("undo {revision} --yes"));
            assert!(report.contains("\n299 keys reverted"), "{report}");
            let value = ctl(&target, &format!("get {newer} --print-value-only"));
            assert_eq!(value, "new");
        }
    }
}

#[tokio::test]
async fn a_newer_key_is_kept_if_the_deletions_were_not_in_order() {
    for kind in KINDS {
        let target = start(kind);
        let client = target.client().await;
        for newer in ["/a", "/d"] {
            let keys = ["/b", "/a", "/d", "/c"];
            put_all(&client, keys.map(|key| (key, 1))).await;
            let revision = txn(&client, keys.map(|key| delete(key, "")).into()).await;
            ctl(&target, &format!("put {newer} new"));
            assert!(done(&target, &format!("undo {revision} --yes")).contains("3 keys reverted"));
            let value = ctl(&target, &format!("get {newer} --print-value-only"));
            assert_eq!(value, "new");
        }
    }
}

#[tokio::test]
async fn a_replaced_key_that_was_deleted_since_stays_deleted() {
    for kind in KINDS {
        let target = start(kind);
        ctl(&target, "put /a 1; put /b 2");
        let requests = vec![put("/a", "wrong", 0), delete("/b", "")];
        assert_eq!(txn(&target.client().await, requests).await, 4);
        ctl(&target, "del /a");
        assert!(done(&target, "undo 4 --yes").contains("skip (changed since)\t/a\n"));
        assert_eq!(ctl(&target, "get --prefix /"), "/b 2");
    }
}

#[tokio::test]
async fn the_keys_of_a_lease_that_is_known_to_have_ended_are_reported() {
    for kind in KINDS {
        let target = start(kind);
        let client = target.client().await;
        let lease = json(&ctl(&target, "lease grant 600 -w json"))["ID"].as_i64();
        let lease = lease.unwrap();
        // More batches than run at a time, so the last ones begin after the first refusal.
        for first in (0..1500).step_by(100) {
            let puts = (first..first + 100).map(|nth| put(&key(nth), "", lease));
            txn(&client, puts.collect()).await;
        }
        ctl(&target, &format!("lease revoke {lease:x}"));
        let report = done(&target, "undo 17 --yes");
        assert!(report.contains("\n0 keys reverted, 0 were as before already, 1500 skipped"));
    }
}

#[tokio::test]
async fn a_range_with_many_other_keys_is_not_compared() {
    let target = start(Kind::Etcd);
    let client = target.client().await;
    let mut requests = Vec::new();
    for others in [0, 10] {
        put_all(&client, (1..=others).map(|nth| (key(nth), 1))).await;
        ctl(&target, "put / 1; put /z 2");
        let revision = txn(&client, vec![delete("/", ""), delete("/z", "")]).await;
        let output = run(&target, &format!("undo {revision} --yes --debug"));
        assert!(output.answer.contains("2 keys reverted"), "{output:?}");
        requests.push(output.errors.matches("TxnRequest").count());
    }
    // A comparison that fails would be one request more.
    assert!(
        requests[0] > 0 && requests[0] == requests[1],
        "{requests:?}"
    );
}

#[tokio::test]
async fn a_key_that_is_deleted_again_between_two_steps_never_appears() {
    for kind in KINDS {
        let target = start(kind);
        let long = |nth| format!("{}{}", key(nth), "x".repeat(100));
        let revision = lose(&target, (0..5000).map(long)).await;
        let client = target.client().await;
        put_all(&client, (0..4999).map(|nth| (long(nth), 2))).await;
        let mut undo = Command::new(binaries::sternpost())
            .args(["undo", &revision.to_string(), "--yes"])
            .args(["--endpoints", target.endpoint()])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The skipped keys of the first step overfill the pipe, so the command waits there.
        let output = BufReader::new(undo.stdout.take().unwrap());
        let mut lines = output.lines().map(Result::unwrap);
        assert!(lines.any(|line| line.starts_with("skip")));
        txn(&client, vec![put(&long(4999), "new", 0)]).await;
        let deleted = txn(&client, vec![delete(&long(4999), "")]).await;
        assert!(lines.last().unwrap().ends_with(" 5000 skipped"));
        assert!(undo.wait().unwrap().success());
        assert_eq!(txn(&client, Vec::new()).await, deleted);
    }
}

#[tokio::test]
async fn no_batch_begins_after_a_failure() {
    let mut requests = Vec::new();
    // Eight batches run at a time.
    for batches in [8, 24] {
        let target = start(Kind::Etcd);
        let revision = lose(&target, (0..batches * 127).map(key)).await;
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: 1,
            alarm: pb::AlarmType::Nospace.into(),
        };
        let mut client = target.client().await;
        client.maintenance.alarm(alarm).await.unwrap();
        let output = run(&target, &format!("undo {revision} --yes --debug"));
        assert!(output.code == 1 && output.errors.contains("database space exceeded"));
        requests.push(output.errors.matches("TxnRequest").count());
    }
    assert!(
        requests[0] > 8 && requests[0] == requests[1],
        "{requests:?}"
    );
}

#[test]
fn one_operation_for_each_transaction_is_enough() {
    for kind in KINDS {
        let target = Plan::new(kind).flag("--max-txn-ops=1").start();
        ctl(&target, "put /a 1; put /b 2; put /c 3");
        ctl(&target, "del --prefix /; put /b new");
        let report = done(&target, "undo 5 --yes");
        assert!(report.contains("skip (changed since)\t/b\n"), "{report}");
        assert_eq!(ctl(&target, "get --prefix /"), "/a 1 /b new /c 3");
    }
}
