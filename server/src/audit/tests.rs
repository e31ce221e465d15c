use super::*;
use prost::Message as _;
use serde_json::Value;
use sternpost_proto::etcdserverpb as pb;
use tonic::Code;

fn audit_context(audit: &Arc<Audit>, method: &str) -> AuditContext {
    AuditContext {
        audit: audit.clone(),
        method: method.to_owned(),
        remote: Some(([10, 0, 0, 1], 5000).into()),
        certificate: None,
        credentials: None,
        by_gateway: false,
        result: Default::default(),
    }
}

fn counter() -> IntCounter {
    IntCounter::new("lost", "Lost lines.").unwrap()
}

/// Parses all lines of a log that is completely written.
fn lines(path: &std::path::Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn audit_line_has_caller_and_request_but_no_value() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let audit = Audit::start(path.clone(), u64::MAX, counter()).unwrap();
    let put = pb::PutRequest {
        key: "a\0".into(),
        value: "canary".into(),
        lease: 7,
        ..Default::default()
    };
    let method = "/etcdserverpb.KV/Put";
    let what = describe_request(method, &put.encode_to_vec().into());
    let took = std::time::Duration::from_millis(1);
    audit_context(&audit, method).write_line(what, Code::PermissionDenied, Some(took));
    audit.finish();
    let line = &lines(&path)[0];
    assert_eq!(line["from"], "10.0.0.1:5000");
    assert_eq!(line["user"], Value::Null);
    assert_eq!(
        line["what"],
        serde_json::json!({ "key": "a\\x00", "lease": 7 })
    );
    assert_eq!(
        (&line["code"], &line["took_us"]),
        (&"PermissionDenied".into(), &1000.into())
    );
    assert!(!line.to_string().contains("canary"));
}

#[test]
fn passwords_are_not_logged() {
    let add = pb::AuthUserAddRequest {
        name: "ann".to_owned(),
        password: "canary".to_owned(),
        ..Default::default()
    };
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        password: "canary".to_owned(),
        ..Default::default()
    };
    let login = pb::AuthenticateRequest {
        name: "ann".to_owned(),
        password: "canary".to_owned(),
    };
    let calls = [
        ("UserAdd", add.encode_to_vec()),
        ("UserChangePassword", change.encode_to_vec()),
        ("Authenticate", login.encode_to_vec()),
    ];
    for (name, message) in calls {
        let what = describe_request(&format!("/etcdserverpb.Auth/{name}"), &message.into());
        assert_eq!(what, serde_json::json!({ "user": "ann" }), "{name}");
    }
}

#[test]
fn full_log_is_rotated() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let mut file = LogFile::open(path.clone(), 20).unwrap();
    for number in 0..15 {
        file.write(&format!("{{\"number\":{number}}}\n"), 1, 0);
    }
    let number = |name: &str| lines(&directory.path().join(name))[0]["number"].clone();
    assert_eq!(number("audit"), 14);
    assert_eq!(
        (number("audit.1"), number("audit.9")),
        (13.into(), 5.into())
    );
    assert!(!directory.path().join("audit.10").exists());
    // After a restart, new lines are appended to the existing log.
    drop(file);
    LogFile::open(path.clone(), 1000)
        .unwrap()
        .write("{}\n", 1, 0);
    assert_eq!(lines(&path).len(), 2);
}

#[test]
fn lost_lines_are_counted_in_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let mut file = LogFile::open(path.clone(), u64::MAX).unwrap();
    file.write("{}\n", 1, 3);
    assert_eq!(lines(&path)[0]["lost_lines"], 3);
    // `/dev/full` rejects every write.
    let mut full = LogFile::open("/dev/full".into(), u64::MAX).unwrap();
    full.write("{}\n", 1, 0);
    assert_eq!((full.lost, full.is_torn), (1, true));
}

#[test]
fn a_full_disk_is_counted() {
    let lost = counter();
    let audit = Audit::start("/dev/full".into(), u64::MAX, lost.clone()).unwrap();
    audit.write("{}\n".to_owned());
    audit.finish();
    assert_eq!(lost.get(), 1);
}

#[test]
fn a_hanging_disk_is_counted_and_takes_little_memory() {
    let (queue, _unread) = sync_channel(QUEUE_LINES_MAX);
    let counts = Arc::new(Counts {
        queued_bytes: 0.into(),
        unqueued: 0.into(),
        lost: counter(),
    });
    let audit = Audit { queue, counts };
    (0..10).for_each(|_| audit.write("x".repeat(QUEUE_BYTES_MAX / 4)));
    assert_eq!(audit.counts.lost.get(), 6);
}

#[test]
fn a_transaction_with_long_keys_has_a_short_line() {
    let put = pb::PutRequest {
        key: vec![0xff; 1024].into(),
        ..Default::default()
    };
    let request = Some(pb::request_op::Request::RequestPut(put));
    let txn = pb::TxnRequest {
        success: vec![pb::RequestOp { request }; 256],
        ..Default::default()
    };
    let what = describe_request("/etcdserverpb.KV/Txn", &txn.encode_to_vec().into());
    assert!(what["operations"] == 256 && what.to_string().len() < 100_000);
}
