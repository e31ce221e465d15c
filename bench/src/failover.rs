//! What a steady client notices when the leader fails, or when all members restart in turn.

use crate::budget::{Check, Limit};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::requests::{get, put};
use crate::stats::median_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

const MEMBERS: usize = 3;
const TRIALS: usize = 3;
/// The interval between two puts, and between two gets.
const REQUEST_INTERVAL: Duration = Duration::from_millis(40);
/// The default of etcdctl's `--command-timeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the client runs before a fault, and after the members have agreed on a leader again.
const CALM: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    RollingRestart,
}

const FAULTS: [(Fault, &str); 3] = [
    (Fault::Kill, "The leader is killed"),
    (Fault::Freeze, "The leader freezes"),
    (Fault::RollingRestart, "A rolling restart"),
];

#[derive(Clone, Copy)]
enum Call {
    Put,
    Get,
}

/// The result of one kind of call in one trial.
#[derive(Debug)]
struct Outcome {
    failed: usize,
    /// The longest time without a successful call.
    gap: Duration,
}

/// Measures each fault on both servers in turn, each trial on a new cluster.
pub async fn section(options: &Options) -> Section {
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for (fault, what) in FAULTS {
        let mut trials = [Vec::new(), Vec::new()];
        for _ in 0..options.rounds.unwrap_or(TRIALS) {
            for (kind, trials) in [Kind::Etcd, Kind::Sternpost].into_iter().zip(&mut trials) {
                let outcomes = measure(kind, fault).await;
                println!("failover {}: {what}: {outcomes:.2?}", kind.name());
                trials.push(outcomes);
            }
        }
        let [etcd, ours] = trials
            .each_ref()
            .map(|all| median_of(all, |[puts, gets]| (puts.failed + gets.failed) as f64));
        let [puts, gets] = [0, 1].map(|call| {
            let gap = |all| median_of(all, |it: &[Outcome; 2]| it[call].gap.as_secs_f64());
            compare(gap(&trials[0]), gap(&trials[1]), " s")
        });
        rows.push(Row {
            name: "failover",
            load: what.to_owned(),
            throughput: format!("{etcd} → {ours} failed requests"),
            p99: format!("longest gap in puts {puts}; in gets {gets}"),
            ..Row::default()
        });
        let name = format!("failover: {what}: failed requests");
        checks.push(Check::absolute(&name, ours, "", Limit::AtMost(etcd)));
    }
    Section::of_rows("Failover".to_owned(), rows, checks)
}

/// Returns the outcomes of the puts and of the gets.
async fn measure(kind: Kind, fault: Fault) -> [Outcome; 2] {
    let mut cluster = Plan::new(kind, MEMBERS).start();
    let leader = cluster.wait_leader().await;
    let client = Arc::new(SteadyClient {
        connections: (0..MEMBERS).map(|nth| cluster.client(nth)).collect(),
        avoided: AtomicUsize::new(leader),
        stop: AtomicBool::new(false),
    });
    let [puts, gets] = [Call::Put, Call::Get].map(|call| tokio::spawn(client.clone().repeat(call)));
    sleep(CALM).await;
    match fault {
        Fault::Kill => cluster.kill(leader),
        Fault::Freeze => cluster.pause(leader),
        Fault::RollingRestart => restart_all(&mut cluster, &client).await,
    }
    cluster.wait_leader().await;
    sleep(CALM).await;
    client.stop.store(true, Relaxed);
    [puts.await, gets.await].map(|outcome| outcome.expect("the client never panics"))
}

async fn restart_all(cluster: &mut Cluster, client: &SteadyClient) {
    for nth in 0..MEMBERS {
        client.avoided.store(nth, Relaxed);
        sleep(REQUEST_INTERVAL).await;
        cluster.stop(nth);
        cluster.start(nth);
    }
}

/// Sends calls at a fixed rate without waiting for earlier ones, and never repeats a call.
struct SteadyClient {
    connections: Vec<Client>,
    /// The member that the fault hits. The calls alternate between the others.
    avoided: AtomicUsize,
    stop: AtomicBool,
}

impl SteadyClient {
    async fn repeat(self: Arc<Self>, call: Call) -> Outcome {
        let (begun, mut ticks) = (Instant::now(), interval(REQUEST_INTERVAL));
        let mut calls = JoinSet::new();
        while !self.stop.load(Relaxed) {
            ticks.tick().await;
            let nth = (self.avoided.load(Relaxed) + 1 + calls.len() % (MEMBERS - 1)) % MEMBERS;
            calls.spawn(call.send(self.connections[nth].clone()));
        }
        let ended = Instant::now();
        Outcome::of(begun, &calls.join_all().await, ended)
    }
}

impl Call {
    /// Returns the time of the response, or `None` if the call failed.
    async fn send(self, mut client: Client) -> Option<Instant> {
        let call = async {
            match self {
                Self::Put => client.kv.put(put("key", "value")).await.map(drop),
                Self::Get => client.kv.range(get("key")).await.map(drop),
            }
        };
        timeout(REQUEST_TIMEOUT, call).await.ok()?.ok()?;
        Some(Instant::now())
    }
}

impl Outcome {
    fn of(begun: Instant, responses: &[Option<Instant>], ended: Instant) -> Self {
        let mut times: Vec<_> = responses.iter().flatten().copied().collect();
        let failed = responses.len() - times.len();
        times.extend([begun, ended]);
        times.sort_unstable();
        let gap = times.windows(2).map(|pair| pair[1] - pair[0]).max();
        Self {
            failed,
            gap: gap.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_ends_only_with_a_success_or_with_the_trial() {
        let begun = Instant::now();
        let at = |secs| begun + Duration::from_secs(secs);
        let responses = [Some(at(5)), None, Some(at(1)), None, Some(at(6))];
        for (ended, gap_secs) in [(7, 4), (15, 9)] {
            let outcome = Outcome::of(begun, &responses, at(ended));
            assert_eq!((outcome.failed, outcome.gap.as_secs()), (2, gap_secs));
        }
    }
}
