//! A member follows the limit of its cgroup while it runs.

use super::deletions::fill;
use std::fs;
use std::time::Duration;
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{metrics, skip, wait};
use sternpost_proto::etcdserverpb as pb;
use tonic::Code;

fn metric(target: &Target, name: &str) -> Option<f64> {
    let page = target.get("/metrics").body;
    metrics::samples(&page, &[name]).get(name).copied()
}

fn resize(group: &Group, target: &Target, mib: u64) {
    let names = ["memory.max", "memory.limit_in_bytes"];
    let mut files = group
        .directories()
        .flat_map(|dir| names.map(|name| dir.join(name)));
    let file = files.find(|it| it.exists()).expect("the group has a limit");
    fs::write(file, (mib << 20).to_string()).expect("the limit is changed");
    wait::until("the member has the limit", Duration::from_secs(60), || {
        let limit = metric(target, "sternpost_memory_limit_bytes")?;
        (limit == (mib << 20) as f64).then_some(())
    });
}

#[tokio::test]
async fn the_largest_response_follows_the_limit_and_a_low_limit_is_reported() {
    let group = match Group::create(&[Limit::Memory(120 << 20)]) {
        Ok(group) => group,
        Err(why) => return skip(&format!("no cgroup: {why}")),
    };
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan.under(&group.launcher()).start();
    assert!(target.log_text().contains("below the minimum"));
    let client = target.client().await;
    fill(&client, "k", 600, (1, 100_000), 0).await;
    let list = async || {
        let request = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..Default::default()
        };
        let answer = client.kv.clone().range(request).await;
        answer
            .map(|it| it.into_inner().count)
            .map_err(|it| it.code())
    };
    assert_eq!(list().await, Err(Code::ResourceExhausted));
    resize(&group, &target, 1024);
    assert_eq!(list().await, Ok(600));
    resize(&group, &target, 150);
    assert_eq!(list().await, Err(Code::ResourceExhausted));
    assert!(!group.has_killed());
}
