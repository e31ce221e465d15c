//! Three members with mutual TLS for clients and peers, as production runs them. CPU time and memory
//! are those of all members.
//!
//! The write loads compact as Kubernetes does, with an interval of half a window: at the start and
//! in the middle of each window, up to the revision that was current one interval earlier. A window
//! thus removes the revisions of the window before it. Each write load begins with a window that
//! doesn't count, so that the others compact as many revisions as they write. A window's CPU time
//! counts until all members have finished the compactions' background work.

use crate::budget::{Check, Limit};
use crate::compaction::{self, Mark};
use crate::cost::Cost;
use crate::options::Options;
use crate::report::Section;
use crate::requests::{get, put, update};
use crate::stats::{Latencies, median_of};
use crate::workloads::Sample;
use crate::{chart, load};
use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::usage;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

const MEMBERS: usize = 3;
const CONNECTIONS: usize = 6;
const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 1024;
const WINDOW_SECS: u64 = 5;
const ROUNDS: usize = 3;

#[derive(Clone, Copy)]
enum Work {
    Put,
    /// Kubernetes' conditional write.
    Update,
    Get,
}

impl Work {
    fn writes(self) -> bool {
        !matches!(self, Self::Get)
    }
}

/// A filled cluster.
struct Store {
    cluster: Cluster,
    /// The revision in the middle of the last window with writes, unless it is compacted already.
    midway: Option<i64>,
}

/// The number of clients, and the mean time between the requests of each.
type Pace = (usize, Duration);

const BUSY: Pace = (1536, Duration::ZERO);
const STEADY: Pace = (100, Duration::from_millis(100));
const ALONE: Pace = (1, Duration::ZERO);

/// Each load, whether it goes to a follower, and the goal for its CPU time relative to etcd's.
const LOADS: [(&str, Work, Pace, bool, f64); 9] = [
    ("Puts, 1,536 in flight", Work::Put, BUSY, false, 0.15),
    ("Updates, 1,536 in flight", Work::Update, BUSY, false, 0.18),
    (
        "Updates, 1,536 in flight, follower",
        Work::Update,
        BUSY,
        true,
        0.18,
    ),
    ("Gets, 1,536 in flight", Work::Get, BUSY, false, 0.1),
    ("1,000 updates a second", Work::Update, STEADY, false, 0.4),
    (
        "1,000 updates a second, follower",
        Work::Update,
        STEADY,
        true,
        0.4,
    ),
    (
        "1,000 gets a second, follower",
        Work::Get,
        STEADY,
        true,
        0.35,
    ),
    ("Updates by one client", Work::Update, ALONE, false, 0.35),
    ("Gets by one client", Work::Get, ALONE, false, 0.35),
];

/// Measures each load on both clusters in turn, and renews the chart next to the `--out` page.
pub async fn section(options: &Options) -> Section {
    let window = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    let mut stores = [filled(Kind::Etcd).await, filled(Kind::Sternpost).await];
    let (mut rows, mut checks, mut bars) = (Vec::new(), Vec::new(), Vec::new());
    for (what, work, pace, is_follower, goal) in LOADS {
        let mut samples = [Vec::new(), Vec::new()];
        let uncounted = usize::from(work.writes());
        for _ in 0..uncounted + options.rounds.unwrap_or(ROUNDS) {
            for (store, samples) in stores.iter_mut().zip(&mut samples) {
                samples.push(measure(store, work, pace, is_follower, window).await);
            }
        }
        let [etcd, ours] = samples.map(|it| medians(&it[uncounted..]));
        println!("cluster: {what}: {etcd:.2?}, {ours:.2?}");
        rows.push(ours.compared(&etcd, "cluster", what));
        let name = |figure| format!("three members: {what}: {figure}");
        checks.push(Check::ratio(
            &name("CPU"),
            ours.cpu_us,
            etcd.cpu_us,
            Limit::AtMost(goal),
        ));
        checks.push(Check::ratio(
            &name("p99"),
            ours.p99,
            etcd.p99,
            Limit::AtMost(1.0),
        ));
        bars.push((what, ours.cpu_us / etcd.cpu_us));
    }
    let title = "three members with mutual TLS";
    if let Some(page) = &options.out {
        std::fs::write(page.with_extension("svg"), chart::svg(title, &bars))
            .expect("the chart can be written");
    }
    Section::of_rows(title.to_owned(), rows, checks)
}

fn medians(samples: &[Sample]) -> Sample {
    Sample {
        per_sec: median_of(samples, |it| it.per_sec),
        p99: median_of(samples, |it| it.p99),
        cpu_us: median_of(samples, |it| it.cpu_us),
        rss_mib: median_of(samples, |it| it.rss_mib),
        ..Sample::default()
    }
}

fn key(number: u64) -> Bytes {
    let name = (number as u32).wrapping_mul(2_654_435_761);
    format!("/registry/pods/ns-{:03}/web-{name:08x}", number / 1000).into()
}

fn value(random: &mut SmallRng) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    random.fill(&mut value[..]);
    value
}

/// The process IDs of the members.
pub fn pids(cluster: &Cluster) -> [u32; MEMBERS] {
    std::array::from_fn(|nth| cluster.member(nth).pid())
}

/// Starts three empty members with mutual TLS.
pub fn secured(kind: Kind) -> Cluster {
    let files = Arc::new(Pki::new());
    let addresses = Addresses::loopback();
    let hosts = (0..MEMBERS).map(|nth| addresses.host(nth));
    let security = Security::by(&files, files.mutual(hosts), files.client("client"));
    let plan = Plan::new(kind, MEMBERS).flag(load::QUOTA_FLAG);
    plan.on(&addresses).secured(&security).start()
}

async fn filled(kind: Kind) -> Store {
    let cluster = secured(kind);
    let make = |number| put(key(number), value(&mut SmallRng::seed_from_u64(number)));
    let fill = async { _ = load::in_transactions(&cluster.client(0), KEYS, make).await };
    Cost::of_all(&pids(&cluster), fill).await;
    Store {
        cluster,
        midway: None,
    }
}

async fn measure(
    Store { cluster, midway }: &mut Store,
    work: Work,
    (workers, pause): Pace,
    is_follower: bool,
    window: Duration,
) -> Sample {
    let member = if is_follower {
        cluster.follower().await
    } else {
        cluster.wait_leader().await
    };
    let connections: Vec<_> = (0..CONNECTIONS).map(|_| cluster.client(member)).collect();
    for client in &connections {
        client
            .kv
            .clone()
            .range(get("a"))
            .await
            .expect("it connects");
    }
    let mark = if work.writes() {
        Some(Mark::set(cluster).await)
    } else {
        None
    };
    let (mut latencies, mut secs, pids) = (Latencies::default(), 0.0, pids(cluster));
    let load = async {
        let begun = Instant::now();
        let end = begun + window;
        let all = JoinSet::from_iter((0..workers).map(|nth| {
            let worker = Worker {
                client: connections[nth % CONNECTIONS].clone(),
                random: SmallRng::seed_from_u64(rand::random()),
                key: key(nth as u64),
                revision: 0,
            };
            worker.repeat(work, pause, end)
        }));
        all.join_all()
            .await
            .iter()
            .for_each(|it| latencies.merge(it));
        secs = begun.elapsed().as_secs_f64();
    };
    let run = async {
        let Some(mark) = mark else { return load.await };
        tokio::join!(load, compact(cluster, midway, mark, window / 2));
        mark.complete(cluster).await;
    };
    let cost = Cost::of_all(&pids, run).await;
    let count = latencies.len() as f64;
    Sample {
        per_sec: count / secs,
        p99: latencies.quantile_ms(0.99),
        cpu_us: cost.cpu_secs * 1e6 / count,
        rss_mib: pids.map(usage::rss_anon_mib).iter().sum(),
        ..Sample::default()
    }
}

/// Requests the two compactions of the window that begins at `start`, and moves `midway` into it.
async fn compact(cluster: &Cluster, midway: &mut Option<i64>, start: Mark, interval: Duration) {
    let (mut client, middle) = (cluster.client(0), Instant::now() + interval);
    if let Some(revision) = *midway {
        compaction::request(cluster.kind(), &client, revision).await;
    }
    sleep_until(middle).await;
    // A starved server may not have applied any write of this window yet.
    let revision = load::revision(&mut client).await;
    *midway = (revision > start.revision + MEMBERS as i64).then_some(revision);
    compaction::request(cluster.kind(), &client, start.revision).await;
}

struct Worker {
    client: Client,
    random: SmallRng,
    /// The key that this worker updates, and its last known revision.
    key: Bytes,
    revision: i64,
}

impl Worker {
    /// With a pause, requests follow a random schedule, and latency counts from the planned time.
    async fn repeat(mut self, work: Work, pause: Duration, end: Instant) -> Latencies {
        let (mut latencies, mut planned) = (Latencies::default(), Instant::now());
        loop {
            planned = if pause.is_zero() {
                Instant::now()
            } else {
                planned + pause.mul_f64(-(1.0 - self.random.random::<f64>()).ln())
            };
            if planned >= end {
                return latencies;
            }
            if !pause.is_zero() {
                sleep_until(planned).await;
            }
            self.call(work).await.expect("the request is answered");
            latencies.push(planned.elapsed());
        }
    }

    async fn call(&mut self, work: Work) -> Result<(), tonic::Status> {
        let (kv, any) = (&mut self.client.kv, key(self.random.random_range(0..KEYS)));
        match work {
            Work::Put => drop(kv.put(put(any, value(&mut self.random))).await?),
            Work::Get => assert_eq!(kv.range(get(any)).await?.get_ref().count, 1),
            Work::Update => {
                let write = put(self.key.clone(), value(&mut self.random));
                update(&mut self.client, write, &mut self.revision).await?;
            }
        }
        Ok(())
    }
}
