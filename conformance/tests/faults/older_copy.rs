//! A member that is started on an older copy of its data has lost entries that it acknowledged, so
//! it must not rejoin the cluster. It exits with an error for as long as the other members
//! remember those entries, and they continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::{client::Client, target::Kind, usage, wait};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinHandle;

/// How long to wait for `WRITES` more acknowledged writes; long enough for a very busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of writes between two steps of a test.
const WRITES: u64 = 100;
/// Maximum CPU usage of an idle member, as a share of a core.
const IDLE_CORES: f64 = 0.25;
const IDLE_FOR: Duration = Duration::from_secs(3);

/// Writes keys one after the other, and repeats each write until it is acknowledged.
struct Writer {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writer {
    fn start(clients: Vec<Client>) -> Self {
        let (acknowledged, stop) = (
            Arc::new(AtomicU64::new(0)),
            Arc::new(AtomicBool::new(false)),
        );
        let (count, stopped) = (Arc::clone(&acknowledged), Arc::clone(&stop));
        let task = tokio::spawn(async move {
            let mut turn = 0;
            while !stopped.load(Ordering::Relaxed) {
                let request = pb::PutRequest {
                    key: key(count.load(Ordering::Relaxed)).into(),
                    value: vec![7; 512].into(),
                    ..Default::default()
                };
                let mut client = clients[turn % clients.len()].kv.clone();
                let put = tokio::time::timeout(Duration::from_secs(2), client.put(request)).await;
                if matches!(put, Ok(Ok(_))) {
                    count.fetch_add(1, Ordering::Relaxed);
                } else {
                    turn += 1;
                }
            }
        });
        Self {
            acknowledged,
            stop,
            task,
        }
    }

    /// Waits for `WRITES` more acknowledged writes.
    async fn wait_for_writes(&self) {
        let target = self.acknowledged.load(Ordering::Relaxed) + WRITES;
        wait::until_async("more acknowledged writes", TIMEOUT, || async {
            (self.acknowledged.load(Ordering::Relaxed) >= target).then_some(())
        })
        .await;
    }

    /// Stops writing and checks that a member has all acknowledged keys.
    async fn check(self, cluster: &Cluster, nth: usize) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("it does not panic");
        let request = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            keys_only: true,
            ..Default::default()
        };
        let found = cluster.client(nth).kv.range(request).await;
        let found = found.expect("there is a quorum").into_inner().kvs;
        let acknowledged = self.acknowledged.load(Ordering::Relaxed);
        assert!(acknowledged >= WRITES);
        for number in 0..acknowledged {
            let key = key(number);
            let there = found.binary_search_by(|kv| kv.key.as_ref().cmp(key.as_bytes()));
            assert!(there.is_ok(), "{key} was acknowledged and is lost");
        }
    }
}

fn key(number: u64) -> String {
    format!("k{number:08}")
}

fn all(cluster: &Cluster) -> Vec<Client> {
    (0..cluster.size()).map(|nth| cluster.client(nth)).collect()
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
    let writer = Writer::start(all(&cluster));
    writer.wait_for_writes().await;
    let copied = cluster.copy_data(nth);
    writer.wait_for_writes().await;
    cluster.stop(nth);
    writer.wait_for_writes().await;
    cluster.restore_data(&copied);
    assert_refuses_to_start(&mut cluster, nth, id);
    writer.wait_for_writes().await;
    assert_refuses_to_start(&mut cluster, nth, id);
    writer.check(&cluster, leader).await;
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
    let writer = Writer::start(all(&cluster));
    writer.wait_for_writes().await;
    let copied = cluster.copy_data(leader);
    cluster.make_leader(leader).await;
    writer.wait_for_writes().await;
    cluster.kill(leader);
    cluster.restore_data(&copied);
    assert_refuses_to_start(&mut cluster, leader, id);
    writer.check(&cluster, (leader + 1) % 3).await;
}

/// After all members have restarted, none of them remembers how far the others had replicated, so
/// none can tell that one member runs on an older copy. The members' logs are still enough to
/// recover every acknowledged write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_if_all_start_and_one_of_them_on_an_older_copy() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    let leader = cluster.wait_leader().await;
    let (behind, older) = ((leader + 1) % 3, (leader + 2) % 3);
    let writer = Writer::start(all(&cluster));
    writer.wait_for_writes().await;
    let copied = cluster.copy_data(older);
    // The next writes reach only the leader and `older`, which will be reset to its older copy.
    cluster.kill(behind);
    writer.wait_for_writes().await;
    cluster.kill_all();
    cluster.restore_data(&copied);
    for nth in [older, behind, leader] {
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    writer.wait_for_writes().await;
    writer.check(&cluster, behind).await;
    cluster.wait_equal().await;
}
