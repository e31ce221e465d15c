//! A member that is started on an older copy of its data has lost entries that it acknowledged, so
//! it must not rejoin the cluster. It exits with an error for as long as the other members
//! remember those entries, and they continue.

use std::time::Duration;
use sternpost_conformance::cluster::{Cluster, Plan, steady::SteadyLoad};
use sternpost_conformance::{target::Kind, usage, wait};

/// How long to wait for `WRITES` more acknowledged writes; long enough for a very busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of writes between two steps of a test.
const WRITES: usize = 100;
/// Maximum CPU usage of an idle member, as a share of a core.
const IDLE_CORES: f64 = 0.25;
const IDLE_FOR: Duration = Duration::from_secs(3);

fn start_load(cluster: &Cluster) -> SteadyLoad {
    SteadyLoad::start(cluster, "copies", 512)
}

/// Waits for `WRITES` more acknowledged writes.
async fn wait_for_writes(load: &SteadyLoad) {
    let target = load.acked() + WRITES;
    wait::until_async("more acknowledged writes", TIMEOUT, || async {
        (load.acked() >= target).then_some(())
    })
    .await;
}

/// Starts a member, which must exit and tell the operator what to do.
fn assert_refuses_to_start(cluster: &mut Cluster, nth: usize, id: u64) {
    cluster.spawn(nth);
    let (status, last) = cluster.wait_end(nth);
    assert_eq!(status.code(), Some(1), "{last}");
    let data = cluster.member(nth).data_dir();
    let parts = [
        "holds an older copy",
        &data.display().to_string(),
        &format!("etcdctl member remove {id:x}"),
    ];
    for part in parts {
        assert!(last.contains(part), "{part}: {last}");
    }
}

/// Checks that the running members are idle: none of them may retry replication to the exited
/// member in a busy loop.
async fn are_idle(cluster: &Cluster) {
    let spent = || -> Vec<f64> {
        let running = cluster.running();
        let pids = running.iter().map(|nth| cluster.member(*nth).pid());
        pids.map(usage::cpu_secs).collect()
    };
    let before = spent();
    tokio::time::sleep(IDLE_FOR).await;
    for (before, after) in before.iter().zip(spent()) {
        let cores = (after - before) / IDLE_FOR.as_secs_f64();
        assert!(cores < IDLE_CORES, "{cores} of a core");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_on_an_older_copy_exits_until_it_is_added_again() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    let leader = cluster.wait_leader().await;
    let nth = (leader + 1) % 3;
    let id = cluster.id(nth).await;
    let load = start_load(&cluster);
    wait_for_writes(&load).await;
    let copied = cluster.copy_data(nth);
    wait_for_writes(&load).await;
    cluster.stop(nth);
    wait_for_writes(&load).await;
    cluster.restore_data(&copied);
    assert_refuses_to_start(&mut cluster, nth, id);
    wait_for_writes(&load).await;
    assert_refuses_to_start(&mut cluster, nth, id);
    assert_eq!(load.lost(&cluster, leader).await, [""; 0]);
    are_idle(&cluster).await;
    cluster.empty(nth);
    cluster.replace(nth, id).await;
    cluster.wait_healthy(nth);
    cluster.wait_equal().await;
}

/// The leader restarts from an older copy of its data. The copy lacks entries that the leader
/// committed in its current term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_on_an_older_copy_of_its_term_exits() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    let leader = cluster.wait_leader().await;
    let id = cluster.id(leader).await;
    let load = start_load(&cluster);
    wait_for_writes(&load).await;
    let copied = cluster.copy_data(leader);
    cluster.make_leader(leader).await;
    wait_for_writes(&load).await;
    cluster.kill(leader);
    cluster.restore_data(&copied);
    assert_refuses_to_start(&mut cluster, leader, id);
    assert_eq!(load.lost(&cluster, (leader + 1) % 3).await, [""; 0]);
}

/// After all members have restarted, none of them remembers how far the others had replicated, so
/// none can tell that one member runs on an older copy. The members' logs are still enough to
/// recover every acknowledged write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_if_all_start_and_one_of_them_on_an_older_copy() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    let leader = cluster.wait_leader().await;
    let (behind, older) = ((leader + 1) % 3, (leader + 2) % 3);
    let load = start_load(&cluster);
    wait_for_writes(&load).await;
    let copied = cluster.copy_data(older);
    // The next writes reach only the leader and `older`, which will be reset to its older copy.
    cluster.kill(behind);
    wait_for_writes(&load).await;
    cluster.kill_all();
    cluster.restore_data(&copied);
    for nth in [older, behind, leader] {
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    wait_for_writes(&load).await;
    assert_eq!(load.lost(&cluster, behind).await, [""; 0]);
    cluster.wait_equal().await;
}
