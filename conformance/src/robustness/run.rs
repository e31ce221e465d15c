//! A run starts a new cluster with clients and watchers on all members, and injects one fault after
//! another. It then stops the traffic and checks everything that was recorded.

use super::change_log::ChangeLog;
use super::checks::History;
use super::compactor::Compactor;
use super::ending::{self, FinalState};
use super::fault::Fault;
use super::inject;
use super::linearizable;
use super::operation::{Outcome, PREFIX};
use super::record::Record;
use super::traffic::Worker;
use super::watch::WatchOptions;
use super::watching;
use crate::client::Client;
use crate::cluster::{Addresses, Cluster, Plan};
use crate::disk::faults::Faults;
use crate::environment::{Condition, Environment};
use crate::target::Kind;
use crate::wait;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;

/// Members of the cluster.
pub const MEMBERS: usize = 3;
/// Number of clients per member that read and write.
const CLIENTS: usize = 3;
/// Number of operations that must be answered before the first fault, and again after the last
/// fault.
const MIN_OPS: usize = 100;
/// Time limit for [`MIN_OPS`] operations, allowing for a very busy machine.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two faults.
const PAUSE_MS: std::ops::Range<u64> = 200..600;
/// One run in this many has no compactions. In such a run, the members have to handle a long
/// history when they come back after a fault.
const NO_COMPACTION_RATIO: u32 = 4;

/// The settings of a run.
pub struct RunSettings<'a> {
    /// The server under test.
    pub kind: Kind,
    /// The program that checks linearizability.
    pub checker: &'a Path,
    /// The addresses of the members.
    pub addresses: Addresses,
    /// The operating conditions of the members.
    pub environment: &'a Environment,
    /// The faults to inject, in order.
    pub faults: Vec<Fault>,
    /// Injects disk faults by replacing C library calls, so it has no effect on a server that makes
    /// its system calls directly.
    pub disk: &'a Faults,
    /// The directory for the recorded history.
    pub dir: &'a Path,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct RunStats {
    /// Operations with a response.
    pub answered: usize,
    /// Operations without a response. Their outcome is unknown.
    pub open: usize,
    /// The numbers of successful and of rejected reads of past revisions.
    pub past: (usize, usize),
    /// The numbers of successful and of rejected compactions.
    pub compactions: (usize, usize),
    /// Number of watches.
    pub watches: usize,
    /// Watches that were cancelled by a compaction.
    pub behind: usize,
    /// Events received by all watches.
    pub events: usize,
    /// The newest revision.
    pub revision: i64,
    /// The output of the linearizability checker.
    pub verdict: String,
}

/// Draws `count` faults from `kinds`, so that all kinds are equally frequent.
#[must_use]
pub fn draw(kinds: &[Fault], count: usize, seed: u64) -> Vec<Fault> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut drawn = Vec::new();
    while drawn.len() < count {
        let mut all = kinds.to_vec();
        all.shuffle(&mut rng);
        drawn.extend(all);
    }
    drawn.truncate(count);
    drawn
}

/// Executes a run.
///
/// # Errors
/// With a description of each violated guarantee.
///
/// # Panics
/// When a member does not recover, or the cluster no longer answers.
pub async fn run(settings: &RunSettings<'_>, seed: u64) -> Result<RunStats, Vec<String>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = plan(settings, &mut rng).start();
    let record = Arc::new(Record::default());
    let any_length = settings.environment.has(Condition::AnyLength);
    record.values.set_any_length(any_length);
    let mut watchers = watchers(&cluster, seed, &record);
    let mut workers = JoinSet::new();
    for nth in 0..MEMBERS * CLIENTS {
        let member = nth % MEMBERS;
        let client = cluster.client(member);
        workers.spawn(Worker::new(client, member, seed, Arc::clone(&record)).run());
    }
    let compactor = (!rng.random_ratio(1, NO_COMPACTION_RATIO)).then(|| {
        let clients = (0..MEMBERS).map(|nth| cluster.client(nth)).collect();
        tokio::spawn(Compactor::new(clients, seed, Arc::clone(&record)).run())
    });
    wait_progress(&record).await;
    for fault in &settings.faults {
        inject::inject(*fault, &mut cluster, settings.disk, &mut rng).await;
        let rest = rng.random_range(PAUSE_MS);
        tokio::time::sleep(Duration::from_millis(rest)).await;
    }
    wait_progress(&record).await;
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
    let last = ending::last_write(&cluster).await;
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
            wrong.extend(ending.verify(&cluster, &mut rng, &record).await);
        }
        Err(why) => wrong.push(format!("the last compaction: {why}")),
    }
    watchers.shutdown().await;
    judge(settings, &record, wrong)
}

fn judge(
    settings: &RunSettings<'_>,
    record: &Record,
    mut wrong: Vec<String>,
) -> Result<RunStats, Vec<String>> {
    let watches = std::mem::take(&mut *record.watches());
    let operations = std::mem::take(&mut *record.operations.lock().expect("no holder panics"));
    let compactions = std::mem::take(&mut *record.compactions.lock().expect("no holder panics"));
    let mut change_log = ChangeLog::default();
    for watch in watches.iter().filter(|watch| watch.options.is_whole()) {
        let events: Vec<_> = watch.events().cloned().collect();
        wrong.extend(change_log.merge(&watch.who, &events).into_iter().take(3));
    }
    let history = History {
        change_log: &change_log,
        watches: &watches,
        operations: &operations,
        compactions: &compactions,
    };
    wrong.extend(history.check());
    let mut seen = seen(&history);
    match linearizable::check(settings.checker, &operations, &change_log, settings.dir) {
        Ok(verdict) => seen.verdict = verdict,
        Err(verdict) => wrong.push(verdict),
    }
    if wrong.is_empty() {
        return Ok(seen);
    }
    dump_history(&history, settings.dir);
    Err(wrong)
}

/// Writes everything that was recorded to `record.txt`, one item per line, for debugging.
fn dump_history(history: &History<'_>, dir: &Path) {
    let compactions = history.compactions.iter().map(|one| format!("{one:?}"));
    let operations = history.operations.iter().map(|one| format!("{one:?}"));
    let watches = history.watches.iter().map(|one| format!("{one:?}"));
    let lines: Vec<String> = compactions.chain(operations).chain(watches).collect();
    let file = dir.join("record.txt");
    std::fs::write(file, lines.join("\n")).expect("the run's directory is writable");
}

fn seen(history: &History<'_>) -> RunStats {
    let operations = history.operations.iter();
    let answered = operations.clone().filter(|one| one.told.known);
    let past = operations.filter(|one| one.told.known && one.ask.past().is_some());
    let compactions = history.compactions.iter();
    let done = compactions.clone().map(|one| &one.outcome);
    let refused = compactions.filter(|one| matches!(one.outcome, Outcome::Refused(_)));
    let watches = history.watches.iter();
    let answered = answered.count();
    let refused_reads = past
        .clone()
        .filter(|one| one.told.refusal.is_some())
        .count();
    RunStats {
        answered,
        open: history.operations.len() - answered,
        past: (past.count() - refused_reads, refused_reads),
        compactions: (
            done.filter(|outcome| matches!(outcome, Outcome::Done(_)))
                .count(),
            refused.count(),
        ),
        watches: history.watches.len(),
        behind: watches
            .clone()
            .filter(|watch| watch.behind.is_some())
            .count(),
        events: watches.map(|watch| watch.events().count()).sum(),
        revision: history.change_log.last(),
        verdict: String::new(),
    }
}

/// Draws the raft settings, including the election timeout. The logs are kept short, so that a
/// member that falls behind needs a snapshot.
fn plan(settings: &RunSettings<'_>, rng: &mut StdRng) -> Plan {
    let times = [(100, 1000), (50, 500), (30, 300)];
    let (heartbeat, election) = times[rng.random_range(0..times.len())];
    let entries = [50, 200, 10_000][rng.random_range(0..3)];
    // By default, etcd rejects membership changes until the members have been connected for a
    // while. Only runs with the `EarlyChanges` condition keep that check. Other runs disable it, so
    // that they can replace members without waiting.
    let strict = settings.environment.has(Condition::EarlyChanges);
    Plan::new(settings.kind, MEMBERS)
        .on(&settings.addresses)
        .inside(settings.environment)
        .environment(settings.disk.environment())
        .flag(&format!("--heartbeat-interval={heartbeat}"))
        .flag(&format!("--election-timeout={election}"))
        .flag(&format!("--snapshot-count={entries}"))
        .flag("--watch-progress-notify-interval=200ms")
        .flag(&format!("--strict-reconfig-check={strict}"))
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

/// Waits until [`MIN_OPS`] more operations have been answered.
async fn wait_progress(record: &Record) {
    let enough = record.answered() + MIN_OPS;
    wait::until_async("operations are answered", PROGRESS_TIMEOUT, || async {
        (record.answered() >= enough).then_some(())
    })
    .await;
}

/// Counts the faults of each kind.
#[must_use]
pub fn counts(faults: &[Fault]) -> BTreeMap<Fault, usize> {
    let mut counts = BTreeMap::new();
    for fault in faults {
        *counts.entry(*fault).or_default() += 1;
    }
    counts
}
