//! Measures the cost of the continuous archive, which uploads every change to an object store, and
//! the effect of a failing object store on puts.

use crate::budget::{Check, Limit};
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{ReadValue, median};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::faulty_store::{FaultyStore, StoreFault};
use sternpost_conformance::object_store::ObjectStore;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::{self, Sampler};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;

const RATE: u64 = 5000;
const KEYS: u64 = 100_000;
const CONTENT: Content = Content {
    kind: Values::Random,
    bytes: 256,
    seed: 8,
};
/// Length of a measurement window. It is long enough for an upload to the archive.
const WINDOW_SECS: u64 = 10;
const ROUNDS: usize = 3;

/// The measurements of one window.
#[derive(Clone, Copy, Debug)]
struct Sample {
    cpu_us: f64,
    p99_ms: f64,
    peak_mib: f64,
}

/// Measures Sternpost without and with an archive in SeaweedFS.
pub async fn section(options: &Options) -> Section {
    let store = ObjectStore::start("backups").expect("`make reference` installs SeaweedFS");
    let proxy = FaultyStore::before(store.address());
    let archiving = |folder: &str| {
        Plan::new(Kind::Sternpost)
            .flag(&format!("--sternpost-backup-url=s3://backups/{folder}"))
            .environment(store.server_variables(proxy.address()))
            .start()
    };
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for round in 0..options.rounds.unwrap_or(ROUNDS) {
        without.push(measure(Target::fresh(Kind::Sternpost), options, || {}).await);
        with.push(measure(archiving(&round.to_string()), options, || {}).await);
    }
    let both = |of: ReadValue<Sample>| {
        [&without, &with].map(|all| median(&all.iter().map(of).collect::<Vec<_>>()))
    };
    let (cpu, p99, memory) = (
        both(|it| it.cpu_us),
        both(|it| it.p99_ms),
        both(|it| it.peak_mib),
    );
    let mut checks = vec![
        Check::absolute("archive: CPU", cpu[1] / cpu[0], "x", Limit::AtMost(1.05)),
        Check::absolute(
            "archive: more memory",
            memory[1] - memory[0],
            " MiB",
            Limit::AtMost(32.0),
        ),
    ];
    let mut text = "| fault of the object store | p99 of puts, ms |\n|---|---:|\n".to_owned();
    for fault in StoreFault::ALL {
        let target = archiving(&format!("{fault:?}"));
        let sample = measure(target, options, || proxy.set(Some(fault))).await;
        proxy.set(None);
        let _ = writeln!(text, "| {fault:?} | {:.2} |", sample.p99_ms);
        let what = format!("archive: p99 with the fault {fault:?} compared with a working store");
        checks.push(Check::absolute(
            &what,
            sample.p99_ms / p99[1],
            "x",
            Limit::AtMost(1.5),
        ));
    }
    Section {
        title: "Puts with a continuous archive".to_owned(),
        text,
        rows: vec![Row {
            name: "archive",
            load: "5,000 puts a second: Sternpost without → with an archive in S3".to_owned(),
            cpu: compare(cpu[0], cpu[1], " µs"),
            p99: compare(p99[0], p99[1], " ms"),
            memory: compare(memory[0], memory[1], " MiB"),
            ..Row::default()
        }],
        checks,
    }
}

/// Measures one window. A warm-up comes first, during which the server takes its first full backup.
/// Calls `begin` when the window begins.
async fn measure(target: Target, options: &Options, begin: impl FnOnce()) -> Sample {
    let make = |number: u64| pb::PutRequest {
        key: CONTENT.key(number % KEYS).into(),
        value: CONTENT.value(number).into(),
        ..Default::default()
    };
    let rate = options.rate.unwrap_or(RATE);
    let load = OpenLoopLoad::start(&target, rate, Calls::Puts(Arc::new(make))).await;
    let length = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    tokio::time::sleep(length / 3).await;
    begin();
    let sampler = Sampler::anonymous(target.pid());
    let (from, cpu_before) = (Instant::now(), usage::cpu_secs(target.pid()));
    tokio::time::sleep(length).await;
    let cpu_secs = usage::cpu_secs(target.pid()) - cpu_before;
    let mut latencies = load.window(from, from + length).await;
    let sample = Sample {
        cpu_us: cpu_secs * 1e6 / latencies.len() as f64,
        p99_ms: latencies.quantile_ms(0.99),
        peak_mib: sampler.take_peak_mib(),
    };
    let _all_answered = load.finish().await;
    println!("archive: {sample:.2?}");
    sample
}
