//! Simulates a large Kubernetes cluster whose objects change at a fixed rate. Clients list objects
//! and hold 5,000 watches, and compactions run regularly.

pub mod objects;
pub mod overload;
pub mod readers;

use crate::budget::{Check, Limit, number};
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::ReadValue;
use crate::{compaction, load};
use futures_util::FutureExt as _;
use readers::Recorded;
use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::{self, Sampler};
use tokio::task::JoinSet;

/// The size of a run.
#[derive(Clone, Copy)]
pub struct Size {
    /// The name for `--only`.
    pub name: &'static str,
    /// The number of objects. Their average size is 3.6 kB.
    objects: u64,
    /// Changes per second.
    rate: u64,
    /// Length of the measurement window. Compactions run at 5/11 and 10/11 of the window. As in the
    /// Kubernetes API server, each compaction goes up to the revision that was current one compaction
    /// interval earlier. At the first compaction, that revision is from the start of the window, so
    /// only the second compaction removes a full interval of history.
    window_secs: u64,
    quota_flag: &'static str,
}

/// A cluster of 20 GB, and one that etcd survives on two cores.
pub const SIZES: [Size; 2] = [
    Size {
        name: "large-cluster",
        objects: 5_500_000,
        rate: 2000,
        window_secs: 660,
        quota_flag: LARGE_QUOTA_FLAG,
    },
    Size {
        name: "medium-cluster",
        objects: 1_100_000,
        rate: 500,
        window_secs: 220,
        quota_flag: crate::load::QUOTA_FLAG,
    },
];

const LARGE_QUOTA_FLAG: &str = "--quota-backend-bytes=68719476736";
/// The time limit for etcd's restart, which reads the whole store.
const START_LIMIT: Duration = Duration::from_secs(900);

/// The measurements of one server.
#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    loaded_gb: f64,
    load_secs: f64,
    cpu_us: f64,
    put_p99: f64,
    event_p99: f64,
    page_p99: f64,
    stream_p99: f64,
    memory_mib: f64,
    disk_mib: f64,
    restart_secs: f64,
}

/// The name of each figure, the function that reads it, and the limit for the ratio of Sternpost's
/// figure to etcd's.
const FIGURES: [(&str, ReadValue<Figures>, f64); 9] = [
    ("initial load, s", |it| it.load_secs, 1.0),
    ("server CPU per change, µs", |it| it.cpu_us, 1.0),
    ("p99 of puts, ms", |it| it.put_p99, 1.0),
    ("p99 of events, ms", |it| it.event_p99, 1.0),
    ("p99 of pages, ms", |it| it.page_p99, 1.0),
    ("p99 of streams, ms", |it| it.stream_p99, 1.0),
    ("peak memory, MiB", |it| it.memory_mib, 1.0),
    ("disk, MiB", |it| it.disk_mib, 0.25),
    ("restart after kill -9, s", |it| it.restart_secs, 1.0),
];

/// Measures both servers in turn.
pub async fn section(size: Size, options: &Options) -> Section {
    let size = Size {
        objects: options.keys.unwrap_or(size.objects),
        rate: options.rate.unwrap_or(size.rate),
        window_secs: options.secs.unwrap_or(size.window_secs),
        ..size
    };
    let etcd = if options.reference {
        Some(measure(Kind::Etcd, size).await)
    } else {
        None
    };
    let ours = measure(Kind::Sternpost, size).await;
    let theirs = |of: ReadValue<Figures>| etcd.as_ref().map_or(f64::NAN, of);
    let both = |of, unit| compare(theirs(of), of(&ours), unit);
    let mut text = "| | etcd → Sternpost |\n|---|---|\n".to_owned();
    let mut checks = vec![Check::absolute(
        &format!("{}: restart", size.name),
        ours.restart_secs,
        " s",
        Limit::AtMost(1.0),
    )];
    for (name, of, limit) in FIGURES {
        let _ = writeln!(text, "| {name} | {} |", both(of, ""));
        let (what, limit) = (format!("{}: {name}", size.name), Limit::AtMost(limit));
        checks.extend(etcd.map(|etcd| Check::ratio(&what, of(&ours), of(&etcd), limit)));
    }
    let (gb, rate) = (number(ours.loaded_gb), size.rate);
    let changes = Row {
        name: size.name,
        load: format!("{gb} GB of Kubernetes objects, with {rate} changes a second"),
        cpu: both(|it| it.cpu_us, " µs"),
        throughput: both(|it| it.restart_secs, " s for a restart"),
        p99: both(|it| it.put_p99, " ms"),
        memory: format!(
            "{}; disk {}",
            both(|it| it.memory_mib, " MiB"),
            both(|it| it.disk_mib, " MiB")
        ),
    };
    let reads = Row {
        name: size.name,
        load: "Three reads under that load: watch events, pages of 500 pods, and streamed lists"
            .to_owned(),
        p99: [
            both(|it| it.event_p99, " ms"),
            both(|it| it.page_p99, " ms"),
            both(|it| it.stream_p99, " ms"),
        ]
        .join("; "),
        ..Row::default()
    };
    Section {
        title: "A large Kubernetes cluster".to_owned(),
        text,
        rows: vec![changes, reads],
        checks,
    }
}

async fn measure(kind: Kind, size: Size) -> Figures {
    let plan = Plan::new(kind)
        .flag(size.quota_flag)
        .start_limit(START_LIMIT);
    let mut target = plan.start();
    let begun = Instant::now();
    let mut figures = Figures {
        loaded_gb: objects::load_all(&target.client().await, size.objects).await,
        load_secs: begun.elapsed().as_secs_f64(),
        ..Figures::default()
    };
    load::settle(&target).await;
    let sampler = Sampler::anonymous(target.pid());
    let traffic = AssertUnwindSafe(run_traffic(&target, size, &mut figures));
    if traffic.catch_unwind().await.is_err() {
        // On a small machine, etcd may fall so far behind that requests fail. Its memory, disk use
        // and restart can still be measured.
        assert_eq!(kind, Kind::Etcd, "Sternpost has failed under the load");
        println!("etcd has failed under the load: no CPU time and latencies");
        figures.cpu_us = f64::NAN;
        [figures.put_p99, figures.event_p99] = [f64::NAN; 2];
        [figures.page_p99, figures.stream_p99] = [f64::NAN; 2];
    }
    figures.memory_mib = sampler.take_peak_mib();
    drop(sampler);
    figures.disk_mib = usage::disk_mib(target.data_dir());
    target.kill();
    let begun = Instant::now();
    target.restart();
    figures.restart_secs = begun.elapsed().as_secs_f64();
    println!("{}: {figures:.2?}", kind.name());
    figures
}

async fn run_traffic(target: &Target, size: Size, figures: &mut Figures) {
    let window = Duration::from_secs(size.window_secs);
    let watches = readers::watch(target.client().await, readers::watched()).await;
    let cpu = usage::cpu_secs(target.pid());
    let calls = Calls::Puts(Arc::new(move |number| {
        objects::change(size.objects, number)
    }));
    let changes = OpenLoopLoad::start(target, size.rate, calls).await;
    let [events, pages, streams]: [Recorded; 3] = Default::default();
    let mut tasks = JoinSet::new();
    tasks.spawn(readers::receive(watches, changes.clock(), events.clone()));
    let kind = target.kind();
    tasks.spawn(readers::list_pages(
        kind,
        target.client().await,
        pages.clone(),
    ));
    tasks.spawn(readers::list_streams(
        kind,
        target.client().await,
        streams.clone(),
    ));
    tasks.spawn(compaction::repeat(
        kind,
        target.client().await,
        window * 5 / 11,
    ));
    let from = Instant::now();
    tokio::select! {
        () = tokio::time::sleep(window) => {}
        ended = tasks.join_next() => panic!("a client has ended: {ended:?}"),
    }
    figures.put_p99 = changes.window(from, from + window).await.quantile_ms(0.99);
    let sent = changes.finish().await;
    tasks.shutdown().await;
    figures.cpu_us = (usage::cpu_secs(target.pid()) - cpu) * 1e6 / sent as f64;
    [figures.event_p99, figures.page_p99, figures.stream_p99] =
        [events, pages, streams].map(|latencies| {
            latencies
                .lock()
                .expect("no holder panics")
                .quantile_ms(0.99)
        });
}
