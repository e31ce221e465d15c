//! A snapshot of a large store during puts: its rate, and its effect on the puts and on memory.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::budget::{Check, Limit};
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad, quiet_window};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::median_of;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::{self, Sampler};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;

/// Number of keys, for a store of 2 GB.
const KEYS: u64 = 2_000_000;
const VALUE_BYTES: usize = 1024;
/// Puts per second during the snapshot.
const RATE: u64 = 500;
const ROUNDS: usize = 3;
/// Pause before each measurement window.
const PAUSE: Duration = Duration::from_secs(2);
/// Niceness of the thread that reads the snapshot. The thread simulates a client on another
/// machine, so it must not take CPU time from the server.
const SAVING_NICE: libc::c_int = 10;

/// Measurements of a snapshot, and of a window without one.
#[derive(Clone, Copy, Debug)]
struct Sample {
    secs: f64,
    mib: f64,
    p99_ms: f64,
    max_ms: f64,
    quiet_p99_ms: f64,
    quiet_max_ms: f64,
    /// Growth of the memory, from before the snapshot to its peak.
    more_mib: f64,
}

/// Measures both servers.
pub async fn section(options: &Options) -> Section {
    let keys = options.keys.unwrap_or(KEYS);
    let mut text = format!(
        "{keys} keys with random values of {VALUE_BYTES} bytes; a snapshot is read during {} puts a second, followed by \
         as many seconds without one (etcd: fewer). Medians of {} rounds.\n\n\
         | server | MiB | s | MiB/s | p99 ms | longest put, ms | p99 without | longest without | memory, MiB more |\n\
         |---|---:|---:|---:|---:|---:|---:|---:|---:|\n",
        options.rate.unwrap_or(RATE),
        options.rounds.unwrap_or(ROUNDS),
    );
    let etcd = measure(Kind::Etcd, options).await;
    let ours = measure(Kind::Sternpost, options).await;
    for (name, all) in [("etcd", &etcd), ("Sternpost", &ours)] {
        let of = |number: fn(&Sample) -> f64| median_of(all, number);
        let _ = writeln!(
            text,
            "| {name} | {:.0} | {:.1} | {:.0} | {:.2} | {:.1} | {:.2} | {:.1} | {:.0} |",
            of(|one| one.mib),
            of(|one| one.secs),
            of(per_sec),
            of(|one| one.p99_ms),
            of(|one| one.max_ms),
            of(|one| one.quiet_p99_ms),
            of(|one| one.quiet_max_ms),
            of(|one| one.more_mib),
        );
    }
    let during = median_of(&ours, |one| one.p99_ms / one.quiet_p99_ms);
    let rate = median_of(&ours, per_sec) / median_of(&etcd, per_sec);
    let both =
        |of: fn(&Sample) -> f64, unit| compare(median_of(&etcd, of), median_of(&ours, of), unit);
    Section {
        title: "Puts during a snapshot".to_owned(),
        text,
        rows: vec![Row {
            name: "snapshot",
            load: "Puts while a client saves a snapshot of 2 GB".to_owned(),
            throughput: both(per_sec, " MiB/s"),
            p99: both(|one| one.p99_ms, " ms"),
            memory: both(|one| one.more_mib, " MiB more"),
            ..Row::default()
        }],
        checks: vec![
            Check::absolute(
                "snapshot: p99 of puts compared with a window without it",
                during,
                "x",
                Limit::AtMost(1.5),
            ),
            Check::absolute(
                "snapshot: MiB a second compared with etcd",
                rate,
                "x",
                Limit::AtLeast(1.0),
            ),
            Check::absolute(
                "snapshot: growth of memory",
                median_of(&ours, |one| one.more_mib),
                " MiB",
                Limit::AtMost(64.0),
            ),
        ],
    }
}

fn per_sec(sample: &Sample) -> f64 {
    sample.mib / sample.secs
}

async fn measure(kind: Kind, options: &Options) -> Vec<Sample> {
    let target = Plan::new(kind).flag(load::QUOTA_FLAG).start();
    let keys = options.keys.unwrap_or(KEYS);
    let content = Content {
        kind: Values::Random,
        bytes: VALUE_BYTES,
        seed: 6,
    };
    load::prepare(&target, content, keys, keys).await;
    load::settle(&target).await;
    let make = move |number: u64| pb::PutRequest {
        key: content.key(number % keys).into(),
        value: content.value(number + keys).into(),
        ..Default::default()
    };
    let paced = OpenLoopLoad::start(
        &target,
        options.rate.unwrap_or(RATE),
        Calls::Puts(Arc::new(make)),
    )
    .await;
    let mut samples = Vec::new();
    for _ in 0..options.rounds.unwrap_or(ROUNDS) {
        let sample = round(&target, &paced).await;
        println!("{}: snapshot: {sample:.1?}", kind.name());
        samples.push(sample);
    }
    let _all_answered = paced.finish().await;
    samples
}

async fn round(target: &Target, paced: &OpenLoopLoad) -> Sample {
    tokio::time::sleep(PAUSE).await;
    let before = usage::rss_anon_mib(target.pid());
    let sampler = Sampler::anonymous(target.pid());
    let (begun, endpoint) = (Instant::now(), target.endpoint().to_owned());
    let saved = tokio::task::spawn_blocking(move || save(&endpoint)).await;
    let bytes = saved.expect("the snapshot completes");
    let took = begun.elapsed();
    let mut busy = paced.window(begun, begun + took).await;
    let peak = sampler.take_peak_mib();
    tokio::time::sleep(PAUSE).await;
    let from = Instant::now();
    let to = from + quiet_window(target.kind(), took);
    tokio::time::sleep(to - from).await;
    let mut quiet = paced.window(from, to).await;
    #[allow(clippy::cast_precision_loss)]
    let mib = bytes as f64 / f64::from(1 << 20);
    Sample {
        secs: took.as_secs_f64(),
        mib,
        p99_ms: busy.quantile_ms(0.99),
        max_ms: busy.max_ms(),
        quiet_p99_ms: quiet.quantile_ms(0.99),
        quiet_max_ms: quiet.max_ms(),
        more_mib: peak - before,
    }
}

/// Reads and discards a snapshot, and returns its size in bytes.
fn save(endpoint: &str) -> u64 {
    // SAFETY: the call takes and returns only integers; an id of 0 selects the calling thread.
    let done = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, SAVING_NICE) };
    assert_eq!(done, 0, "a thread can lower its own priority");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime starts");
    runtime.block_on(async {
        let mut client = Client::connect(endpoint).await;
        let stream = client.maintenance.snapshot(pb::SnapshotRequest {}).await;
        let (mut parts, mut bytes) = (stream.expect("a stream").into_inner(), 0);
        while let Some(part) = parts.message().await.expect("the stream stays open") {
            bytes += part.blob.len() as u64;
        }
        bytes
    })
}
