//! `Maintenance.Hash`, as in etcd's `TestV3HashRestart`.

use std::time::Duration;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

const LIMIT: Duration = Duration::from_secs(60);

async fn hash(target: &Target) -> u32 {
    // The cluster version is part of the hash.
    wait::until("the cluster version is set", LIMIT, || {
        let versions = target.get("/version").body;
        versions.contains(r#""etcdcluster":"3.7"#).then_some(())
    });
    let mut maintenance = target.client().await.maintenance;
    let response = maintenance.hash(pb::HashRequest {}).await;
    response.expect("it answers").into_inner().hash
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_changes_the_hash_but_a_restart_does_not() {
    let mut target = Plan::new(Kind::Sternpost).without_fsync().start();
    let empty = hash(&target).await;
    let put = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    target.client().await.kv.put(put).await.expect("it answers");
    let written = hash(&target).await;
    assert_ne!(written, empty);
    target.stop();
    target.restart();
    assert_eq!(hash(&target).await, written);
    target.kill();
    target.restart();
    assert_eq!(hash(&target).await, written);
}
