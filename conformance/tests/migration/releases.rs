//! Opens stored data directories, snapshots and backups of every format. Each fixture is named after
//! the commit that wrote it; `testdata/releases/make.sh` creates one.

use crate::rolling_upgrade::NEWEST_LEVEL;
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};
use sternpost_conformance::{
    backup_tool::BackupTool,
    binaries, command,
    target::{Kind, Plan, Target},
    wait,
};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(120);

fn testdata(name: &str) -> PathBuf {
    binaries::conformance_dir()
        .join("testdata/releases")
        .join(name)
}

fn run(program: &Path, words: &[&str]) -> String {
    let output = command::run(program, words);
    assert_eq!(output.code, 0, "{words:?}: {}", output.errors);
    output.answer
}

/// The server must return what the release returned. Returns the revision of a further put.
fn assert_continues(target: &Target, expected: &str, what: &str) -> i64 {
    let (etcdctl, endpoint) = (binaries::etcdctl(), target.endpoint());
    let found = run(
        &testdata("describe.sh"),
        &[&etcdctl.display().to_string(), endpoint],
    );
    assert_eq!(found, expected, "{what}");
    let put = "put new 1 -w json --user root:secret --dial-timeout 60s --command-timeout 60s";
    let words: Vec<&str> = put.split(' ').chain(["--endpoints", endpoint]).collect();
    let answer = run(&etcdctl, &words);
    let answer: serde_json::Value = serde_json::from_str(&answer).expect("it is JSON");
    answer["header"]["revision"].as_i64().expect("it has one")
}

fn unpack(commit: &str) -> TempDir {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let into = dir.path().display().to_string();
    let archive = testdata(&format!("{commit}.tar.gz")).display().to_string();
    run(
        Path::new("tar"),
        &["-xzf", &archive, "--no-same-owner", "-C", &into],
    );
    dir
}

/// Starts a server on the release's data directory, and one on each of its restored `backups`.
fn assert_opens(commit: &str, backups: &[&str]) {
    let dir = unpack(commit);
    let into = dir.path().display();
    let expected = fs::read_to_string(testdata(&format!("{commit}.txt"))).expect("it is in git");
    let data = dir.path().join("data");
    let target = Plan::new(Kind::Sternpost).data_dir(&data).start();
    assert_eq!(
        assert_continues(&target, &expected, "the data directory"),
        10
    );
    for name in backups {
        let restored = BackupTool::default().restore(&format!("{into}/{name}"), &[]);
        let revision = assert_continues(&restored.target, &expected, name);
        assert!(revision > 1_000_000_000, "{name}: {revision}");
    }
}

#[test]
fn data_of_0385b55_opens_whole() {
    assert_opens("0385b55", &[]);
}

#[test]
fn data_and_snapshot_of_0d3ba78_open_whole() {
    assert_opens("0d3ba78", &["snapshot.db"]);
}

#[test]
fn data_snapshot_and_backups_of_56154e20_open_whole() {
    assert_opens("56154e20", &["snapshot.db", "backups"]);
}

#[test]
fn data_snapshot_and_backups_of_d6c36144_open_whole() {
    assert_opens("d6c36144", &["snapshot.db", "backups"]);
}

#[test]
fn data_snapshot_and_backups_of_628a3ba9_open_whole() {
    assert_opens("628a3ba9", &["snapshot.db", "backups"]);
}

#[test]
fn data_snapshot_and_backups_of_963efdb6_open_whole() {
    assert_opens("963efdb6", &["snapshot.db", "backups"]);
}

#[test]
fn data_snapshot_and_backups_of_afb52450_open_whole() {
    assert_opens("afb52450", &["snapshot.db", "backups"]);
}

/// This fixture is at feature level 2, where a quota also refuses the update of an existing key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_change_their_meaning_only_when_the_feature_level_rises() {
    let dir = unpack("628a3ba9");
    let variable = "ETCD_STERNPOST_KEEP_FEATURE_LEVEL".to_owned();
    let mut target = Plan::new(Kind::Sternpost)
        .data_dir(&dir.path().join("data"))
        .environment(vec![(variable, "true".into())])
        .start();
    let call = |target: &Target, program: PathBuf, line: &str| {
        let line = format!("{line} --endpoints {}", target.endpoint());
        command::run(&program, &Vec::from_iter(line.split(' ')))
    };
    let set = |target: &Target, rule: &str| {
        let line = format!("limit set --prefix /a/ {rule}");
        call(target, binaries::sternpost(), &line)
    };
    let update = async |target: &Target, value: &'static str| {
        let put = pb::PutRequest {
            key: "/a/1".into(),
            value: value.into(),
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: "absent".into(),
                ..Default::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };
        let answer = target.client().await.kv.txn(txn).await;
        answer.err().map(|it| it.code())
    };
    let open = "auth disable --user root:secret --dial-timeout 60s --command-timeout 60s";
    assert_eq!(call(&target, binaries::etcdctl(), open).code, 0);
    assert_eq!(update(&target, "").await, None);
    assert_eq!(set(&target, "--quota-bytes 2").code, 0);
    let refusal = Some(tonic::Code::ResourceExhausted);
    assert_eq!(update(&target, "longer").await, refusal);
    let errors = set(&target, "--quota-bytes 1 --warn").errors;
    assert!(errors.contains("needs feature level 3"), "{errors}");

    target.stop();
    target.set_environment(Vec::new());
    target.restart();
    wait::until(NEWEST_LEVEL, LIMIT, || {
        target.log_text().contains(NEWEST_LEVEL).then_some(())
    });
    assert_eq!(update(&target, "longer").await, None);
    let warned = set(&target, "--quota-bytes 1 --warn");
    assert!(warned.answer.contains("enforce"), "{}", warned.errors);
}
