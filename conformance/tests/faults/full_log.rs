//! When the volume that holds the raft log is full, the log must reuse its existing segments, both
//! before and after a restart.
//!
//! The tests need root to mount volumes. Without root they are skipped.

use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::space::Space;
use sternpost_proto::etcdserverpb as pb;

const MIB: usize = 1 << 20;
/// Size of each log volume.
const VOLUME: u64 = 80 << 20;
const VALUE: usize = 64 << 10;
/// Bytes to write before the volumes are filled: several segments.
const BEFORE: usize = 24 * MIB;
/// Bytes to write while the volumes are full: more than all segments together.
const WHILE_FULL: usize = 48 * MIB;
/// Time limit for writing `BEFORE` or `WHILE_FULL` bytes; long enough for a busy machine.
const ANSWERED_WITHIN: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_cluster_goes_on_while_all_log_volumes_are_full() {
    let Some(volumes) = volumes() else { return };
    let mut cluster = start_on(&volumes);
    let mut puts = Puts::default();
    let leader = cluster.wait_leader().await;
    puts.put(cluster.client(leader), BEFORE).await;
    volumes.iter().for_each(Space::fill);
    puts.put(cluster.client(leader), WHILE_FULL).await;

    // Force an election while the volumes are full, and restart the old leader.
    cluster.kill(leader);
    let next = cluster.wait_leader().await;
    puts.put(cluster.client(next), WHILE_FULL).await;
    cluster.start(leader);
    puts.put(cluster.client(leader), MIB).await;
    cluster.wait_equal().await;
    for nth in 0..cluster.size() {
        puts.check(&cluster, nth).await;
    }
    for volume in &volumes {
        volume.release();
    }
    puts.put(cluster.client(leader), BEFORE).await;
    cluster.wait_equal().await;
}

/// The other members commit entries that the full member has no space for. It must free space
/// although it is waiting to apply those entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_full_log_volume_catches_up() {
    one_member_is_full(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_log_volume_catches_up() {
    one_member_is_full(0).await;
}

/// Fills the volume of the member `offset` places after the leader while its log is still small.
async fn one_member_is_full(offset: usize) {
    let Some(volumes) = volumes() else { return };
    let cluster = start_on(&volumes);
    let leader = cluster.wait_leader().await;
    let mut puts = Puts::default();
    puts.put(cluster.client(leader), MIB).await;
    volumes[(leader + offset) % 3].fill();
    puts.put(cluster.client(leader), WHILE_FULL).await;
    cluster.wait_equal().await;
    for nth in 0..cluster.size() {
        puts.check(&cluster, nth).await;
    }
}

/// The burst is larger than all segments together, and each put is too small to be held back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_does_not_block_a_full_log() {
    for size in [1, 3] {
        let Some(volumes) = volumes() else { return };
        let cluster = start_on(&volumes[..size]);
        let mut puts = Puts::default();
        puts.put(cluster.client(0), VALUE).await;
        volumes[..size].iter().for_each(Space::fill);
        burst((0..6).map(|nth| cluster.client(nth % size)).collect()).await;
        puts.put(cluster.client(0), VALUE).await;
        cluster.wait_equal().await;
    }
}

/// Uncommitted entries can't be purged. A log that is full of them would never have space for the
/// vote of the next leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_without_a_quorum_leaves_space_for_an_election() {
    let Some(volumes) = volumes() else { return };
    let mut cluster = start_on(&volumes);
    let leader = cluster.wait_leader().await;
    let (follower, lost) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut puts = Puts::default();
    puts.put(cluster.client(leader), VALUE).await;
    volumes.iter().for_each(Space::fill);
    let clients = (0..6).map(|_| cluster.client(leader)).collect();
    cluster.kill(lost);
    cluster.kill(follower);
    burst(clients).await;

    cluster.pause(leader);
    cluster.spawn(follower);
    cluster.start(lost);
    cluster.resume(leader);
    puts.put(cluster.client(leader), VALUE).await;
}

async fn burst(clients: Vec<Client>) {
    let mut burst = tokio::task::JoinSet::new();
    for client in clients.iter().cycle().take(600) {
        burst.spawn(put_once(client.clone(), 60_000));
    }
    // Puts may time out while they wait for a segment.
    burst.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_that_is_larger_than_a_segment_is_refused_while_the_log_is_full() {
    let Some(volumes) = volumes() else { return };
    let cluster = start_on(&volumes);
    let mut puts = Puts::default();
    puts.put(cluster.client(0), VALUE).await;
    volumes.iter().for_each(Space::fill);
    for nth in 0..cluster.size() {
        assert!(put_once(cluster.client(nth), 9 * MIB).await.is_err());
        puts.put(cluster.client(nth), VALUE).await;
    }
    for volume in &volumes {
        volume.release();
    }
    let until = Instant::now() + ANSWERED_WITHIN;
    while let Err(status) = put_once(cluster.client(0), 9 * MIB).await {
        assert!(Instant::now() < until, "not answered: {status}");
    }
}

async fn put_once(mut client: Client, bytes: usize) -> Result<(), tonic::Status> {
    let request = pb::PutRequest {
        key: "once".into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    };
    client.kv.put(request).await.map(drop)
}

/// Starts a cluster with each member's log on its own volume.
fn start_on(volumes: &[Space]) -> Cluster {
    let plan = Plan::new(Kind::Sternpost, volumes.len());
    let mut cluster = plan.flag("--max-request-bytes=16777216").prepare();
    for (nth, volume) in volumes.iter().enumerate() {
        let wal = volume.path().join("wal");
        cluster.set_environment(nth, vec![("ETCD_WAL_DIR".to_owned(), wal)]);
    }
    (0..cluster.size()).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    cluster
}

fn volumes() -> Option<Vec<Space>> {
    let volumes: Result<Vec<Space>, String> = (0..3).map(|_| Space::create(VOLUME)).collect();
    match volumes {
        Ok(volumes) => Some(volumes),
        Err(why) => {
            sternpost_conformance::skip(&format!("no mounts here: {why}"));
            None
        }
    }
}

/// Writes new keys one after the other, and repeats each put until it succeeds.
#[derive(Default)]
struct Puts {
    answered: usize,
}

impl Puts {
    async fn put(&mut self, mut client: Client, bytes: usize) {
        let until = Instant::now() + ANSWERED_WITHIN;
        for _ in 0..bytes / VALUE {
            let request = pb::PutRequest {
                key: format!("{:08}", self.answered).into(),
                value: vec![b'v'; VALUE].into(),
                ..Default::default()
            };
            while let Err(status) = client.kv.put(request.clone()).await {
                assert!(Instant::now() < until, "not answered: {status}");
            }
            self.answered += 1;
        }
    }

    /// Checks that a member has all keys.
    async fn check(&self, cluster: &Cluster, nth: usize) {
        let request = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            count_only: true,
            serializable: true,
            ..Default::default()
        };
        let reply = cluster.client(nth).kv.range(request).await;
        let count = reply.expect("it is served").into_inner().count;
        assert_eq!(usize::try_from(count), Ok(self.answered), "member {nth}");
    }
}
