//! Tests a follower whose disk can't keep up with the write load. The other members' logs stay
//! small, no acknowledged write is lost, and the follower catches up once its disk is fast.
//!
//! The quick size writes so many large values that the log would exceed `LOG_MAX` if it were never
//! purged. The full size writes 400 values of 9 KB per second for five minutes instead.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use std::collections::HashSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_conformance::volume::slow::SlowDisk;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tonic::Code;

/// Limit for the size of a log on disk.
const LOG_MAX: u64 = 128 << 20;
/// Write rate of the follower's disk, in bytes per second.
const DISK_RATE: u64 = 1_800_000;
/// Limit for the values of concurrent puts.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// Time limit for the quick load on a busy machine.
const LOAD_LIMIT: Duration = Duration::from_secs(120);
/// Time limit until the follower has applied everything.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(180);
/// Time limit from then until it serves clients.
const SERVES_WITHIN: Duration = Duration::from_secs(10);

/// The writes to send.
#[derive(Clone, Copy)]
struct Load {
    value_bytes: usize,
    per_sec: u32,
    /// The load runs for at least `secs` seconds, and until it has written at least `bytes` bytes.
    secs: u64,
    bytes: u64,
}

impl Load {
    fn of_run() -> Self {
        let quick = Self {
            value_bytes: 64 << 10,
            per_sec: 1000,
            secs: 0,
            bytes: 2 * LOG_MAX,
        };
        let full = Self {
            value_bytes: 9_000,
            per_sec: 400,
            secs: 300,
            bytes: 0,
        };
        sternpost_conformance::size(quick, full)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_follower_does_not_make_the_log_grow() {
    let disks: Vec<SlowDisk> = (0..3).map(|_| SlowDisk::default()).collect();
    let mut cluster = Plan::new(Kind::Sternpost, 3).prepare();
    for (nth, disk) in disks.iter().enumerate() {
        cluster.set_environment(nth, disk.environment());
    }
    (0..cluster.size()).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    let leader = cluster.wait_leader().await;
    let slow = (leader + 1) % cluster.size();
    disks[slow].set_rate(DISK_RATE);

    let load = Load::of_run();
    let puts = Puts::start(cluster.client(leader), load);
    let others: Vec<usize> = (0..cluster.size()).filter(|nth| *nth != slow).collect();
    let largest = watch(&cluster, &others, &puts, load).await;
    let lag = applied(&cluster, leader).await - applied(&cluster, slow).await;
    println!(
        "{} puts of {} bytes answered, the largest log took {} MiB, the follower lacks {lag} entries; \
         memory at most: leader {:.0} MiB, follower {:.0} MiB",
        puts.acked(),
        load.value_bytes,
        largest >> 20,
        rss_peak_mib(cluster.member(leader).pid()),
        rss_peak_mib(cluster.member(slow).pid()),
    );
    assert!(largest < LOG_MAX, "{largest} bytes");

    let acked = puts.stop().await;
    disks[slow].set_fast();
    let since = Instant::now();
    let target = applied(&cluster, leader).await;
    wait::until_async("the follower has caught up", CAUGHT_UP_WITHIN, || async {
        (applied(&cluster, slow).await >= target).then_some(())
    })
    .await;
    println!("it caught up in {:?}", since.elapsed());
    let found = keys(cluster.client(slow)).await;
    let lost: Vec<_> = acked.difference(&found).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    cluster.wait_equal().await;
}

/// Waits for the load to end. Returns the largest log size that was seen on any of `members`.
async fn watch(cluster: &Cluster, members: &[usize], puts: &Puts, load: Load) -> u64 {
    let began = Instant::now();
    let mut largest = 0;
    loop {
        for nth in members {
            largest = largest.max(size(&cluster.member(*nth).wal_dir()));
        }
        let elapsed = began.elapsed();
        let put = puts.acked() * load.value_bytes as u64;
        if elapsed >= Duration::from_secs(load.secs) && put >= load.bytes {
            return largest;
        }
        let limit = LOAD_LIMIT + Duration::from_secs(load.secs);
        assert!(elapsed < limit, "only {put} bytes were put");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The total size of the files in a directory. Files that are removed meanwhile don't count.
fn size(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).expect("the member has a log");
    let sizes = files.filter_map(|file| file.ok()?.metadata().ok());
    sizes.map(|metadata| metadata.len()).sum()
}

async fn applied(cluster: &Cluster, nth: usize) -> u64 {
    let status = wait::until_async("a status", LOAD_LIMIT, || cluster.status(nth)).await;
    status.raft_applied_index
}

async fn keys(client: Client) -> HashSet<Bytes> {
    let request = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        keys_only: true,
        ..Default::default()
    };
    // A member that lagged may still send its clients away for a moment.
    let range = || async {
        match client.kv.clone().range(request.clone()).await {
            Err(status) if status.code() == Code::Unavailable => None,
            answer => Some(answer.expect("the follower lists its keys")),
        }
    };
    wait::until_async("the follower serves", SERVES_WITHIN, range)
        .await
        .into_inner()
        .kvs
        .into_iter()
        .map(|kv| kv.key)
        .collect()
}

/// Sends puts at a steady rate. The rate drops if the cluster responds slowly.
struct Puts {
    tasks: JoinSet<()>,
    answered: Arc<AtomicU64>,
    keys: Arc<Mutex<HashSet<Bytes>>>,
}

impl Puts {
    fn start(client: Client, load: Load) -> Self {
        let answered: Arc<AtomicU64> = Arc::default();
        let keys: Arc<Mutex<HashSet<Bytes>>> = Arc::default();
        let mut noise = vec![0; 2 * load.value_bytes];
        StdRng::seed_from_u64(1).fill_bytes(&mut noise);
        let noise = Bytes::from(noise);
        let (count, acked) = (answered.clone(), Arc::clone(&keys));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut next = tokio::time::interval(Duration::from_secs(1) / load.per_sec);
            let mut puts = JoinSet::new();
            for number in 0..usize::MAX {
                next.tick().await;
                while puts.try_join_next().is_some() {}
                if puts.len() >= IN_FLIGHT_BYTES_MAX / load.value_bytes {
                    puts.join_next().await;
                }
                let from = number % load.value_bytes;
                let request = pb::PutRequest {
                    key: format!("{number:08}").into(),
                    value: noise.slice(from..from + load.value_bytes),
                    ..Default::default()
                };
                let (mut kv, count, acked) = (client.kv.clone(), count.clone(), acked.clone());
                puts.spawn(async move {
                    let key = request.key.clone();
                    if kv.put(request).await.is_ok() {
                        count.fetch_add(1, Ordering::Relaxed);
                        locked(&acked).insert(key);
                    }
                });
            }
        });
        Self {
            tasks,
            answered,
            keys,
        }
    }

    fn acked(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Stops the load and returns the keys of all acknowledged puts.
    async fn stop(mut self) -> HashSet<Bytes> {
        self.tasks.shutdown().await;
        std::mem::take(&mut *locked(&self.keys))
    }
}

fn locked(keys: &Mutex<HashSet<Bytes>>) -> std::sync::MutexGuard<'_, HashSet<Bytes>> {
    keys.lock().expect("no task panics while it is locked")
}
