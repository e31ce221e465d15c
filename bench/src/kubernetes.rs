//! Replays the load that 5,000 nodes and 150,000 pods put on the store, on three members with mutual
//! TLS. No node, API server or controller runs: the benchmark sends their requests itself.
//!
//! Each server goes through these phases:
//!
//! 1. All nodes, node leases and pods are created, one request each.
//! 2. The writes of two compaction intervals are sent as fast as the server takes them. The store then
//!    has the history that it has just before a compaction.
//! 3. Three API servers, one on each member, list these objects and watch them with `prev_kv`.
//! 4. The window lasts one interval, with the writes of `traffic` at their real rates. It opens with
//!    a compaction of the older half of the history, so it compacts as much as it writes. Its CPU
//!    time counts until the members are idle.
//! 5. `ramp` raises the rate of the heartbeats until the p99 passes 50 ms.
//!
//! Only the interval is shortened, from Kubernetes' five minutes to the length of the window. The
//! history is shorter by the same factor, and the part of a compaction's work that depends on the size
//! of the store counts more. `--secs 300` has the real interval. `--keys` sets the number of pods, and
//! scales the nodes and the rates with it.

mod ramp;
mod traffic;

use crate::budget::{Check, Limit, number};
use crate::cluster::{self, pids};
use crate::compaction::{self, Mark};
use crate::cost::Cost;
use crate::large_cluster::readers::{self, Recorded};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{Latencies, ReadValue};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage::{self, Sampler};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use traffic::{Size, Traffic, WATCHED};

/// The name for `--only`.
pub const NAME: &str = "kubernetes-5000";
const PODS: u64 = 150_000;
const INTERVAL_SECS: u64 = 45;
/// The writes begin this long before the window, so that it has no handshakes.
const WARM_UP: Duration = Duration::from_secs(2);
/// A server's run is given up after this time plus `INTERVALS_MAX` intervals.
const RUN_MAX: Duration = Duration::from_secs(600);
const INTERVALS_MAX: u32 = 10;
const CPU_GOAL: Limit = Limit::AtMost(0.25);
const MEMORY_GOAL: Limit = Limit::AtMost(1.0);

/// The measurements of one server. CPU time, memory and disk are sums over the members.
#[derive(Clone, Copy, Debug)]
struct Figures {
    cpu_us: f64,
    write_p99: f64,
    event_p99: f64,
    /// The peak of the anonymous memory in the window.
    memory_mib: f64,
    disk_mib: f64,
    /// The highest rate of heartbeats that the ramp has passed.
    heartbeats_max: f64,
}

const UNMEASURED: Figures = Figures {
    cpu_us: f64::NAN,
    write_p99: f64::NAN,
    event_p99: f64::NAN,
    memory_mib: f64::NAN,
    disk_mib: f64::NAN,
    heartbeats_max: f64::NAN,
};

/// Measures both servers in turn.
pub async fn section(options: &Options) -> Section {
    let size = Size::new(
        options.keys.unwrap_or(PODS),
        options.secs.unwrap_or(INTERVAL_SECS),
    );
    let first_rate = options.rate.unwrap_or(size.heartbeat_rate());
    let (mut etcd, mut ours) = (UNMEASURED, UNMEASURED);
    let mut load = format!(
        "A replay of {} nodes and {} pods, {} writes a second",
        size.nodes,
        size.pods,
        size.heartbeat_rate() + size.churn_rate()
    );
    let limit = RUN_MAX + size.interval() * INTERVALS_MAX;
    if options.reference {
        // On a small machine, etcd may fall so far behind that requests fail. The figures that are
        // measured by then still count.
        let run = timeout(limit, measure(Kind::Etcd, size, first_rate, &mut etcd));
        if !matches!(AssertUnwindSafe(run).catch_unwind().await, Ok(Ok(()))) {
            println!("{NAME}: etcd has failed under the load: {etcd:.2?}");
            load += "; etcd has failed";
        }
    }
    let run = timeout(limit, measure(Kind::Sternpost, size, first_rate, &mut ours));
    run.await.expect("Sternpost keeps up");
    let check = |what, of: ReadValue<Figures>, goal| {
        let what = format!("{NAME}: {what}");
        (options.reference).then(|| Check::ratio(&what, of(&ours), of(&etcd), goal))
    };
    let checks = [
        check("CPU", |it| it.cpu_us, CPU_GOAL),
        check("memory", |it| it.memory_mib, MEMORY_GOAL),
    ];
    Section::of_rows(
        "A replay of Kubernetes' largest size on three members".to_owned(),
        rows(load, &etcd, &ours),
        checks.into_iter().flatten().collect(),
    )
}

fn rows(load: String, etcd: &Figures, ours: &Figures) -> Vec<Row> {
    let both = |of: ReadValue<Figures>, unit| compare(of(etcd), of(ours), unit);
    let steady = Row {
        name: NAME,
        load,
        cpu: both(|it| it.cpu_us, " µs"),
        p99: format!(
            "{}; watch events {}",
            both(|it| it.write_p99, " ms"),
            both(|it| it.event_p99, " ms")
        ),
        memory: format!(
            "{}; disk {}",
            both(|it| it.memory_mib, " MiB"),
            both(|it| it.disk_mib, " MiB")
        ),
        ..Row::default()
    };
    let ramp = Row {
        name: NAME,
        load: format!(
            "The highest rate of node heartbeats with a p99 of at most {} ms",
            ramp::P99_MAX_MS
        ),
        throughput: both(|it| it.heartbeats_max, "/s"),
        ..Row::default()
    };
    vec![steady, ramp]
}

async fn measure(kind: Kind, size: Size, first_rate: u64, figures: &mut Figures) {
    let begun = Instant::now();
    let report = |phase: &str| {
        let secs = number(begun.elapsed().as_secs_f64());
        println!("{NAME} {}, after {secs} s: {phase}", kind.name());
    };
    let cluster = cluster::secured(kind);
    let (traffic, pids) = (Arc::new(Traffic::new(size)), pids(&cluster));
    report("creating the objects");
    let create = async {
        traffic.create_objects(&cluster).await;
        // The first compaction reads all creations, which is no part of the steady state.
        let mark = Mark::set(&cluster).await;
        compaction::request(kind, &cluster.client(0), mark.revision).await;
        mark.complete(&cluster).await;
    };
    Cost::of_all(&pids, create).await;
    report("writing the history");
    traffic.write_interval(&cluster).await;
    let mark = Mark::set(&cluster).await;
    traffic.write_interval(&cluster).await;
    report("listing");
    let lists = (0..cluster.size()).map(|member| list(&cluster, member));
    Cost::of_all(&pids, join_all(lists).map(drop)).await;
    let events = Recorded::default();
    let mut watches = watch(&cluster, &traffic, &events).await;
    report("measuring the window");
    measure_window(&cluster, &traffic, mark, &events, figures).await;
    assert!(watches.try_join_next().is_none(), "a watch has ended");
    figures.event_p99 = take(&events).quantile_ms(0.99);
    report(&format!("{figures:.2?}"));
    figures.heartbeats_max =
        ramp::highest_rate(&cluster, &traffic, &events, first_rate).await as f64;
    watches.shutdown().await;
    report("done");
}

/// The lists with which an API server fills its watch cache.
async fn list(cluster: &Cluster, member: usize) {
    let client = cluster.client(member);
    for resource in WATCHED {
        let mut request = resource.range(None);
        while readers::read_page(cluster.kind(), &client, &mut request).await {}
    }
}

/// Opens the watches of each member's API server. The tasks record the delays of the events.
async fn watch(cluster: &Cluster, traffic: &Traffic, events: &Recorded) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for member in 0..cluster.size() {
        for resource in WATCHED {
            let stream = readers::watch(cluster.client(member), [resource.range(None)]).await;
            tasks.spawn(readers::receive(stream, traffic.clock(), events.clone()));
        }
    }
    tasks
}

/// Measures one interval, which begins with the compaction to `mark`. Leaves the delays of its
/// events in `events`.
async fn measure_window(
    cluster: &Cluster,
    traffic: &Arc<Traffic>,
    mark: Mark,
    events: &Recorded,
    figures: &mut Figures,
) {
    let (pids, compactor) = (pids(cluster), cluster.client(0));
    let heartbeats = traffic.start_heartbeats(cluster, traffic.size.heartbeat_rate());
    let mut loads = [heartbeats, traffic.start_churn(cluster)];
    sleep(WARM_UP).await;
    take(events);
    let (samplers, mut writes) = (pids.map(Sampler::anonymous), Latencies::default());
    let run = async {
        let from = Instant::now();
        let stop = async {
            sleep(traffic.size.interval()).await;
            // These figures remain if the server never answers its backlog.
            figures.memory_mib = samplers.iter().map(Sampler::take_peak_mib).sum();
            let disk = |member| usage::disk_mib(&cluster.member(member).data_dir());
            let sent = loads.each_mut().map(|load| load.stop());
            figures.disk_mib = (0..cluster.size()).map(disk).sum();
            sent
        };
        let compact = compaction::request(cluster.kind(), &compactor, mark.revision);
        let (sent, ()) = tokio::join!(stop, compact);
        for (load, sent) in loads.iter().zip(sent) {
            writes.merge(&load.window(from, load.due(sent)).await);
        }
        mark.complete(cluster).await;
    };
    let cost = Cost::of_all(&pids, run).await;
    figures.cpu_us = cost.cpu_secs * 1e6 / writes.len() as f64;
    figures.write_p99 = writes.quantile_ms(0.99);
}

/// Removes the delays that are recorded so far.
fn take(events: &Recorded) -> Latencies {
    std::mem::take(&mut events.lock().expect("no holder panics"))
}
