//! Tests the commands that call a running cluster, and the routes of the console. `make browser`
//! tests the console's pages.

mod access;
mod audit;
mod command_line;
mod console;
mod console_reads;
mod doctor_cluster;
mod doctor_etcd;
mod doctor_member;
mod doctor_outage;
mod doctor_summary;
mod limits;
mod open_doors;
mod reference;
mod secrets;
mod slow_calls;
mod top;
mod undo;
mod undo_model;
mod undo_ranges;
mod usage;
mod waiting;

use serde_json::Value;
use std::{collections::BTreeSet, path::Path, time::Duration};
use sternpost_conformance::snapshots::{self, ToolOutput};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::{binaries, client::Client, wait};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// How long a test waits for an expected state, such as a finding of the doctor; long enough for a
/// busy machine.
const LIMIT: Duration = Duration::from_secs(90);

fn server(flags: &str) -> Plan {
    flags
        .split_whitespace()
        .fold(Plan::new(Kind::Sternpost), Plan::flag)
}

fn sternpost(line: &str) -> ToolOutput {
    snapshots::tool(
        Kind::Sternpost,
        &line.split_whitespace().collect::<Vec<_>>(),
    )
}

fn etcdctl(endpoint: &str, line: &str) -> String {
    let words = [
        "--endpoints",
        endpoint,
        "--command-timeout=30s",
        "--dial-timeout=30s",
    ]
    .into_iter()
    .chain(line.split(' '));
    let output = snapshots::run(&binaries::etcdctl(), &words.collect::<Vec<_>>());
    assert_eq!(output.code, 0, "{line}: {}", output.errors);
    output.answer
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

/// Waits until the doctor, run with these arguments, reports the finding `check`.
fn finds(check: &str, arguments: &str) {
    wait::until(check, LIMIT, || {
        let output = sternpost(&format!("doctor -w json {arguments}"));
        println!("{check}: {}{}", output.answer, output.errors);
        let findings = json(&output.answer)["findings"].take();
        let finding = findings
            .as_array()?
            .iter()
            .find(|it| it["check"] == check)?;
        assert!(output.code == 1 && finding["advice"] != "" && finding["problem"] != "");
        Some(())
    });
}

/// Waits until the doctor reports exactly these checks, and returns its output. A busy machine can
/// cause the findings about speed, so they are ignored.
fn finds_only(checks: &[&str], arguments: &str) -> Value {
    wait::until(&format!("only {checks:?}"), LIMIT, || {
        let output = sternpost(&format!("doctor -w json {arguments}"));
        println!("{checks:?}: {}{}", output.answer, output.errors);
        let all = json(&output.answer);
        let found = all["findings"]
            .as_array()?
            .iter()
            .filter_map(|it| it["check"].as_str());
        let found =
            found.filter(|it| !["slow-disk", "slow-network", "leader-changes"].contains(it));
        let is_equal = BTreeSet::from_iter(found) == BTreeSet::from_iter(checks.iter().copied());
        is_equal.then_some(all)
    })
}

/// The contents of the bundle that the doctor writes with these arguments.
fn bundle(arguments: &str) -> String {
    let file = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
    let path = file.path().display().to_string();
    let output = sternpost(&format!("doctor {arguments} --bundle {path}"));
    println!("{}{}", output.answer, output.errors);
    snapshots::run(Path::new("tar"), &["-xzOf", &path]).answer
}

/// Puts each key with a value of the given length. Each transaction contains many puts.
async fn put_all(client: &Client, keys: impl IntoIterator<Item = (impl Into<Vec<u8>>, usize)>) {
    let puts = keys.into_iter().map(|(key, bytes)| pb::PutRequest {
        key: key.into().into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    });
    let operations: Vec<_> = puts
        .map(|put| pb::RequestOp {
            request: Some(Request::RequestPut(put)),
        })
        .collect();
    for chunk in operations.chunks(128) {
        let txn = pb::TxnRequest {
            success: chunk.to_vec(),
            ..Default::default()
        };
        client
            .kv
            .clone()
            .txn(txn)
            .await
            .expect("the server accepts it");
    }
}
