//! Puts in clusters of three members that mix etcd and Sternpost, compared with three etcd members.

use crate::benchmark_tool::{self, in_median_round};
use crate::budget::{Check, Limit};
use crate::options::Options;
use crate::report::Section;
use crate::workloads::Sample;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage;

const MEMBERS: usize = 3;
/// The arguments with which etcd's `benchmark` tool fills the store before the workloads.
const FILL: &str = "--conns=50 --clients=200 put --key-size=8 --sequential-keys --key-space-size=10000 --total=10000 --val-size=256";
/// The description of each mixture, its number of Sternpost members, and its leader. The first
/// members run Sternpost.
const MIXTURES: [(&str, usize, usize); 4] = [
    ("One Sternpost member, etcd leads", 1, 2),
    ("One Sternpost member, which leads", 1, 0),
    ("Two Sternpost members, etcd leads", 2, 2),
    ("Two Sternpost members, one leads", 2, 0),
];
/// The numbers of connections, clients and puts of each load. Puts go to all members.
const LOADS: [(u32, u32, u32); 2] = [(3, 3, 3000), (30, 200, 20_000)];

/// Measures each mixture with each load. It takes turns with the etcd cluster in every round.
pub async fn section(options: &Options) -> Section {
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for (mixture, switched, leader) in MIXTURES {
        let clusters = [start(0, 0).await, start(switched, leader).await];
        for load @ (_, clients, _) in LOADS {
            let name = format!("{mixture}: puts by {clients} clients");
            let mut samples = [Vec::new(), Vec::new()];
            for round in 1..=options.rounds.unwrap_or(5) {
                let pair = clusters.each_ref().map(|cluster| put(cluster, load));
                println!("{name}, round {round}: {pair:.2?}");
                samples[0].push(pair[0]);
                samples[1].push(pair[1]);
            }
            let [etcd, ours] = samples.each_ref().map(|it| in_median_round(it, &samples));
            rows.push(ours.compared(&etcd, "mixed", &name));
            let least = Limit::AtLeast(0.9);
            checks.push(Check::ratio(&name, ours.per_sec, etcd.per_sec, least));
        }
    }
    Section::of_rows("Mixed clusters".to_owned(), rows, checks)
}

async fn start(switched: usize, leader: usize) -> Cluster {
    let mut cluster = Plan::new(Kind::Etcd, MEMBERS).start();
    for nth in 0..switched {
        cluster.switch_in_place(nth);
    }
    cluster.make_leader(leader).await;
    benchmark_tool::load(&cluster.endpoints(), FILL);
    cluster
}

fn put(cluster: &Cluster, (connections, clients, puts): (u32, u32, u32)) -> Sample {
    let arguments = format!(
        "--conns={connections} --clients={clients} put --key-size=8 --sequential-keys --key-space-size=100000 --total={puts} --val-size=256"
    );
    run_tool(cluster, &cluster.endpoints(), &arguments, puts)
}

/// Runs the benchmark tool. CPU time and memory are those of all members.
fn run_tool(cluster: &Cluster, endpoints: &str, arguments: &str, operations: u32) -> Sample {
    let pids: Vec<u32> = (0..cluster.size())
        .map(|nth| cluster.member(nth).pid())
        .collect();
    let cpu = || -> f64 { pids.iter().map(|pid| usage::cpu_secs(*pid)).sum() };
    let before = cpu();
    let text = benchmark_tool::load(endpoints, arguments);
    let cpu = cpu() - before;
    Sample {
        cpu_us: cpu * 1e6 / f64::from(operations),
        rss_mib: pids.iter().map(|pid| usage::rss_anon_mib(*pid)).sum(),
        ..benchmark_tool::read(&text)
    }
}
