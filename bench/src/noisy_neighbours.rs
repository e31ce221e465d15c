//! Measures how two noisy neighbours affect other clients: a client that does not read a long
//! response, and a transaction with the maximum number of operations.

use crate::budget::{Check, Limit, number};
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{self, median};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::Sampler;
use sternpost_conformance::work::greedy::{LISTED, UNREAD_MIB, fill, huge_txn, small, unread};
use sternpost_conformance::work::raw::{RawGrpcClient, framed};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinHandle;

/// Requests of each kind per second. The rate does not depend on the responses.
const RATE: u64 = 200;
const WINDOW_SECS: u64 = 4;
const ALTERNATIONS: usize = 3;
/// The pause before the clients of a measurement window start, and again between their first calls
/// and the start of the window.
const PAUSE: Duration = Duration::from_millis(500);

/// A kind of request that the measured clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Get,
    List,
    Put,
}

const CALLS: [Call; 3] = [Call::Get, Call::List, Call::Put];
/// The index of puts in `CALLS`.
const PUT: usize = 2;

impl Call {
    fn to_calls(self) -> Calls {
        let key = |number| format!("small-{:03}", number % LISTED).into();
        match self {
            Self::Get => Calls::Ranges(
                Arc::new(move |number| pb::RangeRequest {
                    key: key(number),
                    ..Default::default()
                }),
                1,
            ),
            Self::List => Calls::Ranges(Arc::new(|_| small()), LISTED as i64),
            Self::Put => Calls::Puts(Arc::new(move |number| pb::PutRequest {
                key: key(number),
                value: vec![b'w'; 100].into(),
                ..Default::default()
            })),
        }
    }
}

/// p50, p99 and maximum of each call, in milliseconds.
type Window = [[f64; 3]; CALLS.len()];

/// Background work that has been started.
pub struct Work {
    /// Stops the work when it is dropped.
    _guard: Box<dyn Send>,
    /// The task that runs a finite job. The measurement lasts until this task has finished, so that
    /// it covers the whole job even on a slow server.
    task: Option<JoinHandle<()>>,
}

/// Background work that goes on until `guard` is dropped.
pub fn stop_on_drop(guard: impl Send + 'static) -> Work {
    Work {
        _guard: Box::new(guard),
        task: None,
    }
}

/// A window with the background work, and one without.
#[derive(Clone, Copy, Debug)]
pub struct Pair {
    busy: Window,
    quiet: Window,
    rss_peak: f64,
}

/// Measures Sternpost, and etcd unless it is skipped.
///
/// # Panics
/// When a request fails.
pub async fn section(options: &Options) -> Section {
    let mut table = Table::new(
        "neighbours",
        options,
        &format!("in a store with {UNREAD_MIB} values of 1 MiB"),
    );
    for kind in kinds(options) {
        let target = Plan::new(kind).start();
        fill(&target).await;
        let unread = async || stop_on_drop(unread(&target).await);
        let pairs = measure_pairs(&target, options, unread).await;
        table.add(kind, "an unread response of 300 MiB", &pairs);
        let pairs = measure_pairs(&target, options, async || txn(&target).await).await;
        table.add(kind, "a transaction of 138,240 deletes", &pairs);
    }
    let mut section = table
        .section("Effect of an unread response, a huge transaction and floods on other clients");
    crate::floods::add_to(&mut section, options).await;
    section
}

/// The servers that a section measures.
pub fn kinds(options: &Options) -> impl Iterator<Item = Kind> + use<> {
    let kinds = [Kind::Etcd, Kind::Sternpost];
    kinds.into_iter().skip(usize::from(!options.reference))
}

/// A table with the latencies of the other clients.
pub struct Table {
    name: &'static str,
    text: String,
    /// etcd's results. Each entry holds the name of a kind of background work, the p99 and the
    /// longest latency of puts, and the peak memory.
    reference: Vec<(String, [f64; 3])>,
    rows: Vec<Row>,
    checks: Vec<Check>,
}

impl Table {
    /// An empty table for the section `name`. `setup` describes the server's setup in the text
    /// above the table.
    #[must_use]
    pub fn new(name: &'static str, options: &Options, setup: &str) -> Self {
        let rate = options.rate.unwrap_or(RATE);
        let text = format!(
            "{rate} gets, {rate} lists of {LISTED} keys and {rate} puts a second from open-loop clocks, latency from the time a \
             request is due, {setup}. Medians of pairs of windows, one with the background work and one without.\n\n\
             | work | server | call | p50 ms | p99 ms | longest | p50 without | p99 without | longest without | peak memory, MiB |\n\
             |---|---|---|---:|---:|---:|---:|---:|---:|---:|\n"
        );
        Self {
            name,
            text,
            reference: Vec::new(),
            rows: Vec::new(),
            checks: Vec::new(),
        }
    }

    /// Adds a server's pairs of windows. Checks that Sternpost's p99 with the background work is at
    /// most 1.5 times its p99 without that work.
    pub fn add(&mut self, kind: Kind, work: &str, pairs: &[Pair]) {
        self.show(kind, work, pairs);
        self.summarize(kind, work, pairs);
        for (call, name) in CALLS.iter().enumerate() {
            let ratio = |pair: &Pair| pair.busy[call][1] / pair.quiet[call][1];
            if kind == Kind::Sternpost {
                self.checks.push(Check::absolute(
                    &format!("{name:?} during {work}: p99 compared with a window without it"),
                    median(&pairs.iter().map(ratio).collect::<Vec<_>>()),
                    "x",
                    Limit::AtMost(1.5),
                ));
            }
        }
    }

    /// Adds a summary row for the puts. etcd is measured first, so its results are saved until
    /// Sternpost's are known.
    fn summarize(&mut self, kind: Kind, work: &str, pairs: &[Pair]) {
        let median_of = |of: fn(&Pair) -> f64| stats::median_of(pairs, of);
        let figures = [
            median_of(|pair| pair.busy[PUT][1]),
            median_of(|pair| pair.busy[PUT][2]),
            median_of(|pair| pair.rss_peak),
        ];
        if kind == Kind::Etcd {
            self.reference.push((work.to_owned(), figures));
            return;
        }
        let theirs = self.reference.iter().find(|(other, _)| other == work);
        let theirs = theirs.map_or([f64::NAN; 3], |(_, theirs)| *theirs);
        self.rows.push(Row {
            name: self.name,
            load: format!("Puts during {work}"),
            p99: [0, 1]
                .map(|nth| compare(theirs[nth], figures[nth], " ms"))
                .join("; longest "),
            memory: compare(theirs[2], figures[2], " MiB"),
            ..Row::default()
        });
    }

    /// Adds pairs of windows for comparison only, without checking them against a limit.
    pub fn show(&mut self, kind: Kind, work: &str, pairs: &[Pair]) {
        for (call, name) in CALLS.iter().enumerate() {
            let cell = |of: &dyn Fn(&Pair) -> f64| {
                number(median(&pairs.iter().map(of).collect::<Vec<_>>()))
            };
            let text = &mut self.text;
            let _ = write!(text, "| {work} | {} | {name:?} ", kind.name());
            for figure in 0..3 {
                let _ = write!(text, "| {} ", cell(&|pair| pair.busy[call][figure]));
            }
            for figure in 0..3 {
                let _ = write!(text, "| {} ", cell(&|pair| pair.quiet[call][figure]));
            }
            let _ = writeln!(text, "| {} |", cell(&|pair| pair.rss_peak));
        }
    }

    /// The finished section.
    #[must_use]
    pub fn section(self, title: &str) -> Section {
        Section {
            title: title.to_owned(),
            text: self.text,
            rows: self.rows,
            checks: self.checks,
        }
    }
}

/// Measures pairs of windows: one while the work that `begin` starts is running, one without it.
///
/// # Panics
/// When a request fails.
pub async fn measure_pairs(
    target: &Target,
    options: &Options,
    begin: impl AsyncFn() -> Work,
) -> Vec<Pair> {
    let window = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    let rate = options.rate.unwrap_or(RATE);
    let sampler = Sampler::anonymous(target.pid());
    let mut pairs = Vec::new();
    for _ in 0..options.rounds.unwrap_or(ALTERNATIONS) {
        tokio::time::sleep(PAUSE).await;
        let _before = sampler.take_peak_mib();
        let mut work = begin().await;
        let busy = measure_calls(target, rate, window, work.task.take()).await;
        let rss_peak = sampler.take_peak_mib();
        drop(work);
        tokio::time::sleep(PAUSE).await;
        let quiet = measure_calls(target, rate, window, None).await;
        pairs.push(Pair {
            busy,
            quiet,
            rss_peak,
        });
        println!("{}: {:.2?}", target.name(), pairs.last());
    }
    pairs
}

async fn txn(target: &Target) -> Work {
    let mut client = RawGrpcClient::connect(target.endpoint()).await;
    // Encode the request before the window starts, because encoding takes half a second of CPU
    // time.
    let request = framed(&huge_txn());
    let call = tokio::spawn(async move {
        // Send it in the middle of the first second of the window.
        tokio::time::sleep(PAUSE + Duration::from_millis(500)).await;
        let sent = Instant::now();
        client.call("Txn", request).await.expect("it is answered");
        println!("the transaction took {:.2?}", sent.elapsed());
    });
    Work {
        task: Some(call),
        ..stop_on_drop(())
    }
}

/// Latencies of all kinds of calls at a fixed rate. Each kind has its own connections. The window
/// lasts at least until `task` has ended.
async fn measure_calls(
    target: &Target,
    rate: u64,
    window: Duration,
    task: Option<JoinHandle<()>>,
) -> Window {
    let mut all = Vec::new();
    for call in CALLS {
        let connections = vec![target.client().await, target.client().await];
        all.push(OpenLoopLoad::over(
            target.kind(),
            connections,
            rate,
            call.to_calls(),
        ));
    }
    // Wait, so that the window doesn't include the time it takes to connect.
    tokio::time::sleep(PAUSE).await;
    let from = Instant::now();
    tokio::time::sleep(window).await;
    if let Some(task) = task {
        task.await.expect("the background work succeeds");
    }
    let to = Instant::now();
    let mut figures = Window::default();
    for (calls, figures) in all.into_iter().zip(&mut figures) {
        let mut latencies = calls.window(from, to).await;
        let _all_answered = calls.finish().await;
        *figures = [0.5, 0.99, 1.0].map(|share| latencies.quantile_ms(share));
    }
    figures
}
