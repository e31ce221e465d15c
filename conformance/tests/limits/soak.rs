//! Three members under a load that never repeats a key, connection, watch, lease or user. The live
//! data keeps its size, so memory, descriptors, threads and disk must level off.

use std::time::{Duration, Instant};
use std::{array, fs};
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage;
use sternpost_conformance::work::churn::{self, Churn};

/// The run has three such periods. The first warms up.
const PERIOD: Duration = Duration::from_secs(100);

/// What is measured, summed over the members, and by which share its mean may grow from the second
/// period to the third. Disk space is reclaimed in large steps.
const MEASURES: [(&str, f64); 4] = [
    ("anonymous MiB", 0.1),
    ("descriptors", 0.1),
    ("threads", 0.1),
    ("MiB on disk", 0.25),
];

fn sample(cluster: &Cluster) -> [f64; MEASURES.len()] {
    let of_member = |nth| {
        let (member, pid) = (cluster.member(nth), cluster.member(nth).pid());
        let count = |dir| {
            fs::read_dir(format!("/proc/{pid}/{dir}"))
                .expect("it runs")
                .count() as f64
        };
        let disk = usage::disk_mib(&member.data_dir());
        [usage::rss_anon_mib(pid), count("fd"), count("task"), disk]
    };
    let members = [0, 1, 2].map(of_member);
    array::from_fn(|measure| members.iter().map(|it| it[measure]).sum())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn memory_descriptors_threads_and_disk_level_off() {
    let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
    let cluster = plan.flag(churn::FLAG).start();
    let mut churn = Churn::start(&cluster).await.unwrap();
    let (mut samples, began) = ([const { Vec::new() }; 3], Instant::now());
    while let Some(period) = samples.get_mut(began.elapsed().div_duration_f64(PERIOD) as usize) {
        let (rounds, found) = (churn.round().await.unwrap(), sample(&cluster));
        if rounds % 20 == 0 {
            println!("round {rounds}: {found:.0?}");
        }
        period.push(found);
    }
    let means: [[f64; MEASURES.len()]; 3] = samples.map(|period| {
        array::from_fn(|nth| period.iter().map(|it| it[nth]).sum::<f64>() / period.len() as f64)
    });
    println!("means of {MEASURES:?}: {means:.0?}");
    for (nth, (name, growth_max)) in MEASURES.into_iter().enumerate() {
        let [_, before, after] = means.map(|period| period[nth]);
        assert!(
            after <= before * (1.0 + growth_max),
            "{name}: {before:.0}, then {after:.0}"
        );
    }
}
