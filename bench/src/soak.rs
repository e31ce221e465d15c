//! The memory that three members end up with under a light load. Both clusters run at the same time.

use crate::budget::{Check, Limit};
use crate::cluster::pids;
use crate::options::Options;
use crate::report::{Row, Section, compare};
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage;
use sternpost_conformance::work::churn::{self, Churn};

const SECS: u64 = 1800;
/// The figure is the mean over the last of this many parts of the run.
const PARTS: u32 = 6;
const ROUNDS_PER_REPORT: usize = 60;

/// Measures both servers.
pub async fn section(options: &Options) -> Section {
    let time = Duration::from_secs(options.secs.unwrap_or(SECS));
    let start = |kind| Plan::new(kind, 3).flag(churn::FLAG).start();
    let clusters = [Kind::Etcd, Kind::Sternpost].map(start);
    let (etcd, ours) = tokio::join!(measure(&clusters[0], time), measure(&clusters[1], time));
    let row = Row {
        name: "soak",
        load: format!(
            "Three members after {} minutes of light load",
            time.as_secs() / 60
        ),
        memory: compare(etcd, ours, " MiB"),
        ..Row::default()
    };
    let check = Check::ratio("soak: memory", ours, etcd, Limit::AtMost(1.0));
    Section::of_rows("A long, light load".to_owned(), vec![row], vec![check])
}

/// Returns the anonymous memory of all members in MiB.
async fn measure(cluster: &Cluster, time: Duration) -> f64 {
    let mut churn = Churn::start(cluster).await.expect("the load starts");
    let (begun, mut samples) = (Instant::now(), Vec::new());
    while begun.elapsed() < time {
        let rounds = churn.round().await.expect("all calls succeed");
        let mib: f64 = pids(cluster).map(usage::rss_anon_mib).iter().sum();
        if rounds.is_multiple_of(ROUNDS_PER_REPORT) {
            println!(
                "soak {}: {mib:.0} MiB after {rounds} rounds",
                cluster.kind().name()
            );
        }
        if begun.elapsed() >= time - time / PARTS {
            samples.push(mib);
        }
    }
    samples.iter().sum::<f64>() / samples.len() as f64
}
