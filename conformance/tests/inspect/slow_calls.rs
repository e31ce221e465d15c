//! The warnings about slow calls.

use std::time::Duration;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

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
