//! Measures a local cluster of three members, with etcd and with Sternpost in turn. Puts go to all
//! members, and reads go to the followers.

use crate::benchmark_tool;
use crate::budget::{Check, Limit};
use crate::options::Options;
use crate::report::Section;
use crate::workloads::Sample;
use std::fmt::Write as _;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage;

const MEMBERS: usize = 3;
/// The arguments with which etcd's `benchmark` tool fills the store before the workloads.
pub(super) const FILL: &str = "--conns=50 --clients=200 put --key-size=8 --sequential-keys --key-space-size=10000 --total=10000 --val-size=256";

/// A workload of the benchmark tool.
struct ClusterWorkload {
    name: &'static str,
    /// The description in the summary table. `None` if the workload appears only in the detailed
    /// report.
    load: Option<&'static str>,
    arguments: &'static str,
    operations: u32,
    /// Whether requests go to the followers only.
    followers: bool,
}

const CLUSTER_WORKLOADS: [ClusterWorkload; 4] = [
    ClusterWorkload {
        name: "put-1",
        load: Some("Three members: puts by 1 client"),
        arguments: "--conns=1 --clients=1 put --key-size=8 --sequential-keys --key-space-size=100000 --total=10000 --val-size=256",
        operations: 10_000,
        followers: false,
    },
    ClusterWorkload {
        name: "put-1000",
        load: Some("Three members: puts by 1,000 clients"),
        arguments: "--conns=100 --clients=1000 put --key-size=8 --sequential-keys --key-space-size=100000 --total=60000 --val-size=256",
        operations: 60_000,
        followers: false,
    },
    ClusterWorkload {
        name: "range-followers",
        load: None,
        arguments: "--conns=50 --clients=200 range 00000000 --total=40000 --consistency=l",
        operations: 40_000,
        followers: true,
    },
    ClusterWorkload {
        name: "range-followers-serializable",
        load: None,
        arguments: "--conns=50 --clients=200 range 00000000 --total=40000 --consistency=s",
        operations: 40_000,
        followers: true,
    },
];

/// Measures all workloads; the servers alternate in every round.
pub async fn section(options: &Options) -> Section {
    let rounds = options.rounds.unwrap_or(3);
    let mut samples = CLUSTER_WORKLOADS.map(|_| [Vec::new(), Vec::new()]);
    for round in 1..=rounds {
        for (side, kind) in [Kind::Etcd, Kind::Sternpost].into_iter().enumerate() {
            let cluster = Plan::new(kind, MEMBERS).start();
            let leader = cluster.wait_leader().await;
            benchmark_tool::load(&cluster.endpoints(), FILL);
            for (line, samples) in CLUSTER_WORKLOADS.iter().zip(&mut samples) {
                let sample = measure(&cluster, leader, line);
                println!("{} round {round} {}: {sample:.2?}", line.name, kind.name());
                samples[side].push(sample);
            }
        }
    }
    let median_of = |samples: &[Vec<Sample>; 2]| {
        let [etcd, ours] = samples;
        (
            benchmark_tool::in_median_round(etcd, samples),
            benchmark_tool::in_median_round(ours, samples),
        )
    };
    let medians: Vec<(Sample, Sample)> = samples.iter().map(median_of).collect();
    Section {
        title: "Three members".to_owned(),
        text: table(&medians, rounds),
        rows: CLUSTER_WORKLOADS
            .iter()
            .zip(&medians)
            .filter_map(|(line, (etcd, ours))| Some(ours.compared(etcd, "cluster", line.load?)))
            .collect(),
        checks: checks(&medians),
    }
}

fn measure(cluster: &Cluster, leader: usize, line: &ClusterWorkload) -> Sample {
    let all = 0..cluster.size();
    let targets = all.filter(|nth| !(line.followers && *nth == leader));
    let endpoints: Vec<&str> = targets.map(|nth| cluster.endpoint(nth)).collect();
    run_tool(
        cluster,
        &endpoints.join(","),
        line.arguments,
        line.operations,
    )
}

/// Runs the benchmark tool. CPU time and memory are those of all members.
pub(super) fn run_tool(
    cluster: &Cluster,
    endpoints: &str,
    arguments: &str,
    operations: u32,
) -> Sample {
    let pids: Vec<u32> = (0..cluster.size())
        .map(|nth| cluster.member(nth).pid())
        .collect();
    let cpu = || -> f64 { pids.iter().map(|pid| usage::cpu_secs(*pid)).sum() };
    let before = cpu();
    let text = benchmark_tool::load(endpoints, arguments);
    let cpu = cpu() - before;
    Sample {
        cpu_us: cpu * 1e6 / f64::from(operations),
        rss_mib: pids.iter().map(|pid| usage::rss_mib(*pid)).sum(),
        ..benchmark_tool::read(&text)
    }
}

fn checks(medians: &[(Sample, Sample)]) -> Vec<Check> {
    let mut checks = Vec::new();
    for (line, (etcd, ours)) in CLUSTER_WORKLOADS.iter().zip(medians) {
        let name = |what: &str| format!("three members, {}: {what}", line.name);
        let ratio = |what: &str, ours, etcd, limit| Check::ratio(&name(what), ours, etcd, limit);
        let (cpu_max, least) = match line.name {
            "put-1000" => (0.4, 1.2),
            _ => (0.5, 1.0),
        };
        checks.push(ratio(
            "CPU of all members per op",
            ours.cpu_us,
            etcd.cpu_us,
            Limit::AtMost(cpu_max),
        ));
        checks.push(ratio(
            "ops/s",
            ours.per_sec,
            etcd.per_sec,
            Limit::AtLeast(least),
        ));
        checks.push(ratio("p99", ours.p99, etcd.p99, Limit::AtMost(1.0)));
    }
    checks
}

fn table(medians: &[(Sample, Sample)], rounds: usize) -> String {
    let mut text = format!(
        "Three members on one machine, each server in turn, {rounds} rounds, the median ratio. CPU and memory are those of \
         all three members; puts go to all of them, reads to the two followers.\n\n\
         | line | server | ops/s | p50 ms | p99 ms | CPU us/op | RSS MiB |\n|---|---|---|---|---|---|---|\n"
    );
    for (line, (etcd, ours)) in CLUSTER_WORKLOADS.iter().zip(medians) {
        for (name, sample) in [("etcd", etcd), ("sternpost", ours)] {
            let _ = writeln!(
                text,
                "| {} | {name} | {:.0} | {:.2} | {:.2} | {:.0} | {:.0} |",
                line.name, sample.per_sec, sample.p50, sample.p99, sample.cpu_us, sample.rss_mib
            );
        }
    }
    text
}
