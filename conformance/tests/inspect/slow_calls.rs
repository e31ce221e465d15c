//! The warnings about slow calls.

use prost::Message as _;
use std::time::Duration;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_call_is_logged_with_its_client() {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan.flag("--warning-unary-request-duration=1us").start();
    target
        .client()
        .await
        .kv
        .range(pb::RangeRequest {
            key: "a".into(),
            ..Default::default()
        })
        .await
        .unwrap();
    let line = wait::until("the call is logged", Duration::from_secs(60), || {
        let log = target.log_text();
        log.lines()
            .find(|it| it.contains("KV/Range"))
            .map(str::to_owned)
    });
    assert!(line.contains(r#""remote":"127."#), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_slow_call_is_logged_with_its_key_and_sizes() {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan.flag("--warning-unary-request-duration=1us").start();
    let mut client = target.client().await;
    let txn_of = |request| pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(request),
        }],
        ..Default::default()
    };
    for (value_bytes, is_nested) in [(100, false), (2000, false), (1 << 20, true)] {
        let key = format!("/pods/of-{value_bytes}-bytes");
        let mut txn = txn_of(Request::RequestPut(pb::PutRequest {
            key: key.clone().into(),
            value: vec![b'v'; value_bytes].into(),
            ..Default::default()
        }));
        if is_nested {
            txn = txn_of(Request::RequestTxn(txn));
        }
        let request_bytes = txn.encoded_len();
        let response = client.kv.txn(txn).await.unwrap().into_inner();
        let line = wait::until("the key is logged", Duration::from_secs(60), || {
            let log = target.log_text();
            log.lines().find(|it| it.contains(&key)).map(str::to_owned)
        });
        let fields = super::json(&line);
        assert_eq!(fields["request size"], request_bytes, "{line}");
        assert_eq!(fields["response size"], response.encoded_len(), "{line}");
        assert!(!line.contains("vvv"), "{line}");
    }
}
