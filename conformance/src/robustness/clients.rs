//! All clients of a run: workers, watchers and the compactor.

use super::compactor::Compactor;
use super::ending::{self, FinalState};
use super::operation::PREFIX;
use super::record::Record;
use super::traffic::Worker;
use super::watch::WatchOptions;
use super::watching;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::environment::Condition;
use crate::target::Kind;
use crate::wait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};

/// Number of clients per member that read and write.
const CLIENTS: usize = 3;
/// Number of operations that must be answered before the first fault, and again after the last
/// fault.
const MIN_OPS: usize = 100;
/// Time limit for [`MIN_OPS`] operations, allowing for a very busy machine.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// One run in this many has no compactions. In such a run, the members have to handle a long
/// history when they come back after a fault.
const NO_COMPACTION_RATIO: u32 = 4;

/// Running clients.
pub struct Clients {
    record: Arc<Record>,
    watchers: JoinSet<()>,
    workers: JoinSet<()>,
    compactor: Option<JoinHandle<Compactor>>,
}

impl Clients {
    /// Starts the clients of every member, running or not.
    pub fn start(cluster: &Cluster, record: Record, seed: u64, rng: &mut StdRng) -> Self {
        let record = Arc::new(record);
        let has_etcd = cluster.kind() == Kind::Etcd;
        record.has_etcd.store(has_etcd, Ordering::Relaxed);
        let any_length = cluster.test_env().has(Condition::AnyLength);
        record.values.set_any_length(any_length);
        let watchers = watchers(cluster, seed, &record);
        let mut workers = JoinSet::new();
        for nth in 0..cluster.size() * CLIENTS {
            let member = nth % cluster.size();
            let client = cluster.client(member);
            workers.spawn(Worker::new(client, member, seed, Arc::clone(&record)).run());
        }
        let compactor = (!rng.random_ratio(1, NO_COMPACTION_RATIO)).then(|| {
            let clients = (0..cluster.size()).map(|nth| cluster.client(nth)).collect();
            tokio::spawn(Compactor::new(clients, seed, Arc::clone(&record)).run())
        });
        Self {
            record,
            watchers,
            workers,
            compactor,
        }
    }

    /// Holds the member's new watches to Sternpost's guarantees, which are stricter than etcd's.
    pub async fn note_switched(&self, cluster: &Cluster, nth: usize) {
        self.record.note_switched(cluster.id(nth).await);
    }

    /// Waits until more operations have been answered.
    pub async fn wait_progress(&self) {
        let enough = self.record.answered() + MIN_OPS;
        wait::until_async("operations are answered", PROGRESS_TIMEOUT, || async {
            (self.record.answered() >= enough).then_some(())
        })
        .await;
    }

    /// Stops the clients, and checks the final state of the running members. Returns the record, and
    /// the violations that this check has found.
    ///
    /// # Panics
    /// When the cluster no longer answers.
    pub async fn finish(self, cluster: &Cluster, rng: &mut StdRng) -> (Arc<Record>, Vec<String>) {
        self.wait_progress().await;
        let Self {
            record,
            mut watchers,
            mut workers,
            compactor,
        } = self;
        record.stop.store(true, Ordering::Relaxed);
        while let Some(worker) = workers.join_next().await {
            worker.expect("a worker never panics");
        }
        let compactor = match compactor {
            Some(compactor) => Some(compactor.await.expect("the compactor never panics")),
            None => None,
        };
        // The last compaction needs a revision above those of all earlier compaction requests. This
        // write creates such a revision.
        let last = ending::last_write(cluster).await;
        let compacted = match compactor {
            Some(compactor) => compactor.last().await.map(Some),
            None => Ok(None),
        };
        let digest = cluster.wait_equal().await;
        let mut wrong = Vec::new();
        if digest.revision < last {
            wrong.push(format!(
                "the members end at revision {}, but {last} was acknowledged",
                digest.revision
            ));
        }
        match compacted {
            Ok(compacted) => {
                let ending = FinalState { digest, compacted };
                wrong.extend(ending.verify(cluster, rng, &record).await);
            }
            Err(why) => wrong.push(format!("the last compaction: {why}")),
        }
        watchers.shutdown().await;
        (record, wrong)
    }
}

/// Starts five watchers on each member. The first gets all events since revision 1, the second gets
/// new events of one key, and the third gets only deletions. The fourth repeatedly watches all keys
/// from a recent revision. The fifth is erratic, and its small window makes the server wait for it.
fn watchers(cluster: &Cluster, seed: u64, record: &Arc<Record>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for nth in 0..cluster.size() {
        let all_options = [
            WatchOptions::everything(1),
            WatchOptions {
                prefix: format!("{PREFIX}{nth}"),
                ..WatchOptions::default()
            },
            WatchOptions {
                no_puts: true,
                previous: true,
                ..WatchOptions::default()
            },
        ];
        let name = cluster.member(nth).name();
        for (number, options) in all_options.into_iter().enumerate() {
            let who = format!("watch {number} of {name}");
            let client = cluster.client(nth);
            tasks.spawn(watching::follow(client, who, options, Arc::clone(record)));
        }
        let who = format!("repeated watch of {name}");
        let rng = StdRng::seed_from_u64(seed ^ ((nth as u64 + 1) << 48));
        let client = cluster.client(nth);
        tasks.spawn(watching::watch_past(client, who, rng, Arc::clone(record)));
        let who = format!("erratic watch of {name}");
        let rng = StdRng::seed_from_u64(seed ^ ((nth as u64 + 1) << 52));
        let client =
            Client::lazy_with_window(cluster.endpoint(nth), cluster.credentials(), 16 << 10);
        tasks.spawn(watching::follow_erratically(
            client,
            who,
            rng,
            Arc::clone(record),
        ));
    }
    tasks
}
