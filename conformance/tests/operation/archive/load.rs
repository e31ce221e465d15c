//! Writes unique keys, and remembers when each was acknowledged.

use super::status::State;
use rand::RngExt as _;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use sternpost_conformance::client::Client;
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinHandle;

/// Total number of writer tasks, spread over the clients.
const TASKS: usize = 50;
/// The interval between the writes of a task, for 500 writes a second in all.
const WRITE_EVERY: Duration = Duration::from_millis(100);
/// Maximum error of the archive's timestamps on a busy machine.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// A write.
#[derive(Clone, Debug)]
struct Write {
    sent_at: SystemTime,
    /// The time and the revision, if it was acknowledged.
    acked: Option<(SystemTime, i64)>,
    took: Duration,
}

/// A load in progress, or its record after [`Load::stop`].
pub struct Load {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
    writes: Arc<Mutex<BTreeMap<Vec<u8>, Write>>>,
}

impl Load {
    /// Starts to write.
    pub fn start(clients: &[Client]) -> Self {
        let mut load = Self {
            stop: Arc::default(),
            tasks: Vec::new(),
            writes: Arc::default(),
        };
        for number in 0..TASKS {
            let (client, stop) = (clients[number % clients.len()].clone(), load.stop.clone());
            let writes = load.writes.clone();
            load.tasks.push(tokio::spawn(async move {
                let mut count = 0;
                let mut ticks = tokio::time::interval(WRITE_EVERY);
                while !stop.load(Ordering::Relaxed) {
                    let key = format!("load/{number}/{count:06}").into_bytes();
                    write(client.clone(), key, &writes).await;
                    count += 1;
                    ticks.tick().await;
                }
            }));
        }
        load
    }

    /// Stops writing.
    pub async fn stop(mut self) -> Self {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks.drain(..) {
            task.await.expect("no task panics");
        }
        self
    }

    fn all(&self) -> Vec<Write> {
        let writes = self.writes.lock().expect("no task panics");
        writes.values().cloned().collect()
    }

    fn revisions(&self) -> Vec<i64> {
        let acked = self.all().into_iter().filter_map(|write| write.acked);
        acked.map(|(_, revision)| revision).collect()
    }

    /// The number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.revisions().len()
    }

    /// The newest acknowledged revision.
    pub fn newest(&self) -> i64 {
        self.revisions()
            .into_iter()
            .max()
            .expect("something was written")
    }

    /// The oldest acknowledged revision.
    pub fn oldest(&self) -> i64 {
        self.revisions()
            .into_iter()
            .min()
            .expect("something was written")
    }

    /// The longest time that a write has taken.
    pub fn longest(&self) -> Duration {
        let times = self.all().into_iter().map(|write| write.took);
        times.max().expect("something was written")
    }

    /// A random time at which the load was running.
    pub fn random_time(&self, random: &mut StdRng) -> SystemTime {
        let sent: Vec<SystemTime> = self.all().iter().map(|write| write.sent_at).collect();
        let (first, last) = (
            sent.iter().min().expect("any"),
            sent.iter().max().expect("any"),
        );
        let whole = last.duration_since(*first).expect("the clock goes forward");
        let first = *first + TIME_TOLERANCE;
        first
            + whole
                .saturating_sub(TIME_TOLERANCE)
                .mul_f64(random.random_range(0.0..1.0))
    }

    /// The revisions that may have been the current revision at the time `at`.
    pub fn revisions_at(&self, at: SystemTime) -> RangeInclusive<i64> {
        let all = self.all();
        let acked = all.iter().filter_map(|write| write.acked);
        let surely = acked.filter(|(time, _)| *time < at - TIME_TOLERANCE);
        let surely = surely.map(|(_, revision)| revision).max().unwrap_or(1);
        let maybe = all.iter().filter(|write| write.sent_at <= at);
        let maybe = maybe.filter_map(|write| Some(write.acked?.1)).max();
        surely..=maybe.unwrap_or(surely)
    }

    /// Checks that a restored state contains exactly the writes up to its revision, including every
    /// write that was acknowledged before the time `before`.
    ///
    /// # Panics
    /// When the state has a missing or an unexpected write.
    pub fn check(&self, state: &State, before: SystemTime) {
        let writes = self.writes.lock().expect("no task panics");
        for (key, revision) in &state.keys {
            let sent = writes.get(key);
            assert!(
                sent.is_some(),
                "{} was never written",
                String::from_utf8_lossy(key)
            );
            let acked = sent.and_then(|write| write.acked);
            assert!(
                acked.is_none_or(|(_, acked)| acked == *revision),
                "the restored revision differs from the acknowledged one"
            );
        }
        for (key, write) in writes.iter() {
            let Some((time, revision)) = write.acked else {
                continue;
            };
            let key_text = String::from_utf8_lossy(key);
            assert!(
                revision <= state.revision || time >= before,
                "{key_text} was lost"
            );
            let is_there = state.keys.contains_key(key);
            assert_eq!(
                is_there,
                revision <= state.revision,
                "{key_text} at {revision}"
            );
        }
    }
}

async fn write(mut client: Client, key: Vec<u8>, writes: &Mutex<BTreeMap<Vec<u8>, Write>>) {
    let begun = Instant::now();
    let mut write = Write {
        sent_at: SystemTime::now(),
        acked: None,
        took: Duration::ZERO,
    };
    let record = |write: &Write| {
        let mut writes = writes.lock().expect("no task panics");
        writes.insert(key.clone(), write.clone());
    };
    record(&write);
    let request = pb::PutRequest {
        key: key.clone().into(),
        value: vec![b'v'; 200].into(),
        ..Default::default()
    };
    if let Ok(answer) = client.kv.put(request).await {
        let header = answer.into_inner().header.expect("responses have a header");
        write.acked = Some((SystemTime::now(), header.revision));
        write.took = begun.elapsed();
        record(&write);
    }
}
