//! `--sternpost-leader-priority` in real processes. The simulation in `raft/tests/sim` tests the
//! rules under faults.

use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;

const PREFERRED: usize = 1;

fn plan(kind: Kind) -> Plan {
    Plan::new(kind, 3).flag("--sternpost-move-leader-hold=1s")
}

/// Restarts one member as Sternpost with a priority, and moves the leadership to another one.
async fn preferred_member_takes_over(mut cluster: Cluster) {
    let priority = ("ETCD_STERNPOST_LEADER_PRIORITY".to_owned(), "1".into());
    cluster.set_environment(PREFERRED, vec![priority]);
    cluster.switch_in_place(PREFERRED);
    cluster.make_leader(0).await;
    wait::until_async("the preferred member leads", START_LIMIT, || async {
        (cluster.leader().await == Some(PREFERRED)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_with_the_highest_priority_leads() {
    preferred_member_takes_over(plan(Kind::Sternpost).start()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn priorities_work_in_a_cluster_with_an_etcd_member() {
    let mut cluster = plan(Kind::Etcd).start();
    cluster.switch_in_place(0);
    preferred_member_takes_over(cluster).await;
}
