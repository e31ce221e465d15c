//! Puts unique keys through several clients at a constant rate, and records which puts were
//! acknowledged.

use super::Cluster;
use crate::client::Client;
use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, timeout};

/// The interval between two puts at each member of a [`Cluster`].
const PUT_EVERY: Duration = Duration::from_millis(20);
/// A server with default flags ends a put sooner, unless it hangs.
const PUT_LIMIT: Duration = Duration::from_secs(10);

/// A put that has been sent.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// The number of the client.
    pub through: usize,
    /// The time of day at which it was sent.
    pub sent_at: SystemTime,
    /// Its acknowledgement, if it has one.
    pub ack: Option<Ack>,
}

/// The response to a put.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    /// When it arrived.
    pub at: Instant,
    /// The latency of the put.
    pub took: Duration,
    /// The revision that the put created.
    pub revision: i64,
    /// The cluster that answered.
    pub cluster_id: u64,
}

/// A running load. Dropping it ends the load.
pub struct SteadyLoad {
    writer: Arc<Writer>,
    tasks: JoinSet<()>,
    clients: Vec<AbortHandle>,
}

struct Writer {
    prefix: String,
    value_bytes: usize,
    is_stopping: AtomicBool,
    record: Mutex<Record>,
}

#[derive(Default)]
struct Record {
    sent: u64,
    writes: BTreeMap<String, Write>,
}

impl SteadyLoad {
    /// A load without clients. Its keys have the form `PREFIX/CLIENT/NUMBER`.
    #[must_use]
    pub fn new(prefix: &str, value_bytes: usize) -> Self {
        let writer = Writer {
            prefix: prefix.to_owned(),
            value_bytes,
            is_stopping: AtomicBool::new(false),
            record: Mutex::default(),
        };
        Self {
            writer: Arc::new(writer),
            tasks: JoinSet::new(),
            clients: Vec::new(),
        }
    }

    /// Starts to put keys through every member. `name` distinguishes the keys of several loads.
    #[must_use]
    pub fn start(cluster: &Cluster, name: &str, value_bytes: usize) -> Self {
        let mut load = Self::new(&format!("steady/{name}"), value_bytes);
        for nth in 0..cluster.size() {
            load.add(cluster.client(nth), PUT_EVERY);
        }
        load
    }

    /// Starts to put keys through a client, on the current runtime. Returns the client's number,
    /// which counts from 0.
    pub fn add(&mut self, client: Client, every: Duration) -> usize {
        let through = self.clients.len();
        let puts = Arc::clone(&self.writer).run(through, client, every);
        self.clients.push(self.tasks.spawn(puts));
        through
    }

    /// Stops sending puts through client `nth`.
    pub fn leave(&self, nth: usize) {
        self.clients[nth].abort();
    }

    /// Sends one more put, and records it for client `nth`. Returns its key if it is acknowledged.
    pub async fn put(&self, nth: usize, client: Client) -> Option<String> {
        Arc::clone(&self.writer).put(nth, client).await
    }

    /// Stops sending puts, and waits for those that are on their way.
    pub async fn stop(&mut self) {
        self.writer.is_stopping.store(true, Relaxed);
        while self.tasks.join_next().await.is_some() {}
    }

    /// Drops all puts so far from the record, including those that are on their way.
    pub fn forget(&self) {
        self.writer.record().writes.clear();
    }

    /// All puts by key.
    #[must_use]
    pub fn writes(&self) -> BTreeMap<String, Write> {
        self.writer.record().writes.clone()
    }

    /// The acknowledged puts by key.
    #[must_use]
    pub fn acks(&self) -> BTreeMap<String, Ack> {
        let writes = self.writes().into_iter();
        writes
            .filter_map(|(key, it)| Some((key, it.ack?)))
            .collect()
    }

    /// The number of acknowledged puts.
    #[must_use]
    pub fn acked(&self) -> usize {
        self.ack_times(|_| true).len()
    }

    /// The number of puts that were acknowledged to client `nth`.
    #[must_use]
    pub fn acked_through(&self, nth: usize) -> usize {
        self.ack_times(|through| through == nth).len()
    }

    /// The longest interval after the time `from` in which no put was acknowledged. Ignores the puts
    /// of the client `without`.
    #[must_use]
    pub fn longest_gap(&self, from: Instant, without: usize) -> Duration {
        let mut times = self.ack_times(|through| through != without);
        times.retain(|at| *at > from);
        times.extend([from, Instant::now()]);
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }

    /// Ends the load. Returns the keys that were acknowledged but are missing on member `nth`.
    ///
    /// # Panics
    /// When the member does not answer.
    pub async fn lost(mut self, cluster: &Cluster, nth: usize) -> Vec<String> {
        self.tasks.shutdown().await;
        let acknowledged = self.acks().into_keys();
        let request = pb::RangeRequest {
            key: format!("{}/", self.writer.prefix).into(),
            range_end: format!("{}0", self.writer.prefix).into(),
            keys_only: true,
            ..Default::default()
        };
        let found = cluster.client(nth).kv.range(request).await;
        let found = found.expect("the member reads").into_inner().kvs;
        let found: HashSet<&[u8]> = found.iter().map(|kv| kv.key.as_ref()).collect();
        let lost = acknowledged.filter(|key| !found.contains(key.as_bytes()));
        lost.collect()
    }

    fn ack_times(&self, counts: impl Fn(usize) -> bool) -> Vec<Instant> {
        let record = self.writer.record();
        let counted = record.writes.values().filter(|it| counts(it.through));
        counted.filter_map(|it| Some(it.ack?.at)).collect()
    }
}

impl Writer {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("no holder panics")
    }

    /// Puts don't wait for earlier ones, because waiting for an unanswered request would hide the
    /// moment at which the member accepts writes again.
    async fn run(self: Arc<Self>, through: usize, client: Client, every: Duration) {
        let mut puts = JoinSet::new();
        let mut next = tokio::time::interval(every);
        next.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !self.is_stopping.load(Relaxed) {
            next.tick().await;
            while puts.try_join_next().is_some() {}
            puts.spawn(Arc::clone(&self).put(through, client.clone()));
        }
        puts.join_all().await;
    }

    async fn put(self: Arc<Self>, through: usize, mut client: Client) -> Option<String> {
        let (key, begun) = (self.record_new(through), Instant::now());
        let request = pb::PutRequest {
            key: key.clone().into(),
            value: vec![b'v'; self.value_bytes].into(),
            ..Default::default()
        };
        let response = timeout(PUT_LIMIT, client.kv.put(request)).await;
        let header = response.ok()?.ok()?.into_inner().header;
        let header = header.expect("responses have a header");
        self.record().writes.get_mut(&key)?.ack = Some(Ack {
            at: Instant::now(),
            took: begun.elapsed(),
            revision: header.revision,
            cluster_id: header.cluster_id,
        });
        Some(key)
    }

    /// Records a put before it is sent, and returns its key.
    fn record_new(&self, through: usize) -> String {
        let mut record = self.record();
        record.sent += 1;
        let key = format!("{}/{through}/{:06}", self.prefix, record.sent);
        let write = Write {
            through,
            sent_at: SystemTime::now(),
            ack: None,
        };
        record.writes.insert(key.clone(), write);
        key
    }
}
