//! Loads a store with puts from many concurrent clients.

use crate::stats::Latencies;
use futures_util::{StreamExt as _, stream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::Target;
use sternpost_conformance::usage;
use sternpost_conformance::work::content::Content;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};
use tokio::task::JoinSet;

/// The largest quota that etcd recommends, and a common one.
pub const QUOTA_FLAG: &str = "--quota-backend-bytes=8589934592";
/// Enough concurrent clients to load a store quickly.
pub const CLIENTS: usize = 500;
/// Connections that the clients share.
const CONNECTIONS: usize = 50;
/// The number of puts in each transaction of [`in_transactions`], and of concurrent transactions.
const TXN_PUTS: u64 = 50;
const TXNS_AT_ONCE: usize = 8;

/// A series of puts.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Generates the keys and values of the puts.
    pub content: Content,
    /// The sequence number of the first put. Puts are numbered consecutively.
    pub first: u64,
    /// How many puts.
    pub puts: u64,
    /// The number of distinct keys. The puts cycle through the keys in order. Equal to `puts` if
    /// each key is written once.
    pub keys: u64,
    /// Concurrent clients, each with one put at a time.
    pub clients: usize,
}

/// Measurements of a load.
#[derive(Clone, Debug)]
pub struct LoadResult {
    /// Puts per second.
    pub per_sec: f64,
    /// Server CPU per put, in microseconds.
    pub cpu_us: f64,
    /// Time from the request to the response of each put.
    pub latencies: Latencies,
    /// The longest period in which no client received a response.
    pub gap_ms: f64,
    /// Accepted puts. Fewer than requested only if the database was full.
    pub accepted: u64,
}

/// State of a load that its clients share.
struct SharedProgress {
    load: Load,
    start: Instant,
    next: AtomicU64,
    accepted: AtomicU64,
    last_answer_micros: AtomicU64,
    gap_micros: AtomicU64,
}

/// Puts each of these keys once.
///
/// # Panics
/// When a put fails.
pub async fn fill(target: &Target, content: Content, keys: Range<u64>) -> LoadResult {
    let load = Load {
        content,
        first: keys.start,
        puts: keys.end - keys.start,
        keys: keys.end,
        clients: CLIENTS,
    };
    let loaded = run(target, load).await;
    assert_eq!(loaded.accepted, load.puts, "the quota is large enough");
    loaded
}

/// Sends the puts that `make` builds from the numbers below `count`. This is the quickest way to
/// prepare a store. Returns the total size of the keys and values in bytes.
///
/// # Panics
/// When a transaction fails.
pub async fn in_transactions(
    client: &Client,
    count: u64,
    make: impl Fn(u64) -> pb::PutRequest + Copy + Send + 'static,
) -> usize {
    let (mut running, mut bytes) = (JoinSet::new(), 0);
    for first in (0..count).step_by(TXN_PUTS as usize) {
        let mut kv = client.kv.clone();
        running.spawn(async move {
            let (mut txn, mut bytes) = (pb::TxnRequest::default(), 0);
            for put in (first..count.min(first + TXN_PUTS)).map(make) {
                bytes += put.key.len() + put.value.len();
                let request = Some(Request::RequestPut(put));
                txn.success.push(pb::RequestOp { request });
            }
            kv.txn(txn).await.expect("the quota is large enough");
            bytes
        });
        while running.len() >= TXNS_AT_ONCE
            && let Some(written) = running.join_next().await
        {
            bytes += written.expect("no transaction fails");
        }
        if first > 0 && first.is_multiple_of(1_000_000) {
            println!("{first} of {count} puts");
        }
    }
    bytes + running.join_all().await.iter().sum::<usize>()
}

/// Writes `puts` values with [`in_transactions`], cycling through `keys` keys.
pub async fn prepare(target: &Target, content: Content, keys: u64, puts: u64) {
    let make = move |number| pb::PutRequest {
        key: content.key(number % keys).into(),
        value: content.value(number).into(),
        ..Default::default()
    };
    in_transactions(&target.client().await, puts, make).await;
}

/// Sends all puts, roughly in the order of their numbers.
///
/// # Panics
/// When a put fails for a reason other than an exceeded quota.
pub async fn run(target: &Target, load: Load) -> LoadResult {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS.min(load.clients) {
        connections.push(target.client().await);
    }
    let cpu = usage::cpu_secs(target.pid());
    let shared = Arc::new(SharedProgress {
        load,
        start: Instant::now(),
        next: AtomicU64::new(load.first),
        accepted: AtomicU64::new(0),
        last_answer_micros: AtomicU64::new(0),
        gap_micros: AtomicU64::new(0),
    });
    let workers: Vec<_> = (0..load.clients)
        .map(|number| {
            let client = connections[number % connections.len()].clone();
            tokio::spawn(work(client, Arc::clone(&shared)))
        })
        .collect();
    let mut latencies = Latencies::default();
    for worker in workers {
        latencies.merge(&worker.await.expect("no put fails"));
    }
    let secs = shared.start.elapsed().as_secs_f64();
    let accepted = shared.accepted.load(Ordering::Relaxed);
    #[allow(clippy::cast_precision_loss)]
    let (puts, gap) = (
        accepted as f64,
        shared.gap_micros.load(Ordering::Relaxed) as f64,
    );
    LoadResult {
        per_sec: puts / secs,
        cpu_us: (usage::cpu_secs(target.pid()) - cpu) * 1e6 / puts,
        latencies,
        gap_ms: gap / 1e3,
        accepted,
    }
}

async fn work(mut client: Client, shared: Arc<SharedProgress>) -> Latencies {
    let load = shared.load;
    let mut latencies = Latencies::default();
    loop {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= load.first + load.puts {
            return latencies;
        }
        let request = pb::PutRequest {
            key: load.content.key(number % load.keys).into(),
            value: load.content.value(number).into(),
            ..Default::default()
        };
        let sent = Instant::now();
        match client.kv.put(request).await {
            Ok(_) => {}
            Err(status) if status.message().contains("database space exceeded") => {
                // The other clients stop at their next rejected put.
                return latencies;
            }
            Err(status) => panic!("put {number}: {status}"),
        }
        latencies.push(sent.elapsed());
        shared.accepted.fetch_add(1, Ordering::Relaxed);
        shared.answered();
    }
}

impl SharedProgress {
    fn answered(&self) {
        let now = u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX);
        let last = self.last_answer_micros.swap(now, Ordering::Relaxed);
        self.gap_micros
            .fetch_max(now.saturating_sub(last), Ordering::Relaxed);
    }
}

/// Makes the calls `0..count`, with `clients` of them in flight.
pub async fn each<F: Future<Output = ()>>(
    count: usize,
    clients: usize,
    call: impl FnMut(usize) -> F,
) {
    stream::iter(0..count)
        .for_each_concurrent(clients, call)
        .await;
}

/// Waits until the server is idle: no CPU time used, and no change in the size of its data.
pub async fn settle(target: &Target) {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);
    const IDLE_POLLS: u32 = 3;
    const LIMIT: Duration = Duration::from_secs(120);
    let start = Instant::now();
    let sample = || {
        (
            usage::cpu_secs(target.pid()),
            usage::disk_mib(target.data_dir()),
        )
    };
    let (mut last, mut quiet) = (sample(), 0);
    while quiet < IDLE_POLLS && start.elapsed() < LIMIT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = sample();
        let is_idle = now.0 - last.0 < 0.05 && (now.1 - last.1).abs() < 1.0;
        quiet = if is_idle { quiet + 1 } else { 0 };
        last = now;
    }
}

/// The database size that the server reports, in MiB.
///
/// # Panics
/// When the server does not respond.
pub async fn db_size_mib(client: &mut Client) -> f64 {
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    #[allow(clippy::cast_precision_loss)]
    let bytes = status.expect("status is answered").into_inner().db_size as f64;
    bytes / f64::from(1 << 20)
}

/// The server's current revision.
///
/// # Panics
/// When the server does not respond.
pub async fn revision(client: &mut Client) -> i64 {
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    let header = status.expect("status is answered").into_inner().header;
    header.expect("an answer has a header").revision
}
