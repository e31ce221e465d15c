//! Bulk loading of large values, and its effect on small puts and gets.

#![expect(unsafe_code, reason = "test code calls libc directly")]

mod loading;

use crate::budget::{Check, Limit, number};
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{Latencies, ReadValue, median_of};
use loading::{LOADERS, Loading};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::{self, Sampler};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;

/// Small puts per second, and the same number of gets.
const RATE: u64 = 200;
const SMALL_KEYS: u64 = 1000;
const SMALL_BYTES: usize = 100;
/// Length of a measurement window, in seconds.
const SECS: u64 = 4;
const ROUNDS: usize = 3;
/// Pause before each server is started: cloud disks are slower for some seconds after heavy writes.
const SETTLE: Duration = Duration::from_secs(15);
/// Delay between the start of a load and the start of its measurement window.
const PAUSE: Duration = Duration::from_secs(1);

/// A value size to measure.
pub struct Size {
    /// Its name on the command line.
    pub name: &'static str,
    title: &'static str,
    bytes: usize,
    /// Load in MiB per second that both servers sustain: about half of etcd's maximum.
    steady: u64,
}

/// The sizes to measure.
pub const SIZES: [Size; 3] = [
    Size {
        name: "values-1k",
        title: "Large values: 1 KiB",
        bytes: 1 << 10,
        steady: 2,
    },
    Size {
        name: "values-100k",
        title: "Large values: 100 KiB",
        bytes: 100 << 10,
        steady: 40,
    },
    Size {
        name: "values-1m",
        title: "Large values: 1 MiB",
        bytes: 1 << 20,
        steady: 40,
    },
];

/// The name that selects all sizes on the command line.
pub const ALL: &str = "large-values";

/// Latencies of the small puts or the small gets in one window, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
struct SmallCallLatencies {
    p50: f64,
    p99: f64,
    longest: f64,
}

impl SmallCallLatencies {
    fn of(mut latencies: Latencies) -> Self {
        Self {
            p50: latencies.quantile_ms(0.5),
            p99: latencies.quantile_ms(0.99),
            longest: latencies.max_ms(),
        }
    }
}

/// One run on one server.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    mib_per_sec: f64,
    cpu_ms_per_mib: f64,
    rss_peak: f64,
    /// Latencies of puts and gets: without a load, during the steady load, and during the maximum
    /// load.
    small: [[SmallCallLatencies; 2]; 3],
}

const CALLS: [&str; 2] = ["puts", "gets"];

const QUIET: usize = 0;
const STEADY: usize = 1;
const FULL: usize = 2;

impl Size {
    /// Measures the servers in turn.
    pub async fn section(&self, options: &Options) -> Section {
        let (mut etcd, mut ours) = (Vec::new(), Vec::new());
        let rounds = options.rounds.unwrap_or(ROUNDS);
        for _ in 0..rounds {
            if options.reference {
                etcd.push(self.round(Kind::Etcd, options).await);
            }
            ours.push(self.round(Kind::Sternpost, options).await);
        }
        let rate = options.rate.unwrap_or(RATE);
        let mut text = format!(
            "{LOADERS} clients put random values of {} bytes, one put at a time each, {} MiB a second (steady) and then as many as are \
             answered (full); meanwhile {rate} puts and {rate} gets a second of {SMALL_BYTES} bytes from an open-loop clock, latency \
             from the time one is due. Windows of {} s. Medians of {rounds} rounds, servers in turn. The loading clients share the cores with \
             the server, at a low priority.\n\n",
            self.bytes,
            self.steady,
            options.secs.unwrap_or(SECS),
        );
        let servers = [("etcd", &etcd[..]), ("Sternpost", &ours[..])];
        let servers = servers.iter().filter(|(_, rounds)| !rounds.is_empty());
        tables(&mut text, servers);
        Section {
            title: self.title.to_owned(),
            text,
            rows: vec![self.row(&etcd, &ours)],
            checks: self.checks(&etcd, &ours),
        }
    }

    fn row(&self, etcd: &[Round], ours: &[Round]) -> Row {
        let both =
            |of: ReadValue<Round>, unit| compare(median_of(etcd, of), median_of(ours, of), unit);
        let name = self.title.trim_start_matches("Large values: ");
        Row {
            name: self.name,
            load: format!(
                "Values of {name}, {LOADERS} clients; p99 of small puts meanwhile, and at {} MiB/s",
                self.steady
            ),
            cpu: both(|round| round.cpu_ms_per_mib, " ms/MiB"),
            throughput: both(|round| round.mib_per_sec, " MiB/s"),
            p99: [
                both(|round| round.small[FULL][0].p99, " ms"),
                both(|round| round.small[STEADY][0].p99, " ms"),
            ]
            .join("; "),
            memory: both(|round| round.rss_peak, " MiB"),
        }
    }

    fn checks(&self, etcd: &[Round], ours: &[Round]) -> Vec<Check> {
        let mut checks = Vec::new();
        let name = self.title.trim_start_matches("Large values: ");
        let mut check = |what: &str, value: f64, limit: Limit| {
            checks.push(Check::absolute(
                &format!("{name}: {what}"),
                value,
                "x",
                limit,
            ));
        };
        if !etcd.is_empty() {
            let rate = |rounds: &[Round]| median_of(rounds, |r| r.mib_per_sec);
            check(
                "loading rate compared with etcd",
                rate(ours) / rate(etcd),
                Limit::AtLeast(1.0),
            );
        }
        for (load, background) in [(STEADY, "a steady load"), (FULL, "a full load")] {
            for (call, what) in CALLS.into_iter().enumerate() {
                let p99 = |r: &Round| r.small[load][call].p99;
                let alone = median_of(ours, |r| p99(r) / r.small[QUIET][call].p99);
                let text =
                    format!("p99 of small {what} during {background}, compared with no load");
                check(&text, alone, Limit::AtMost(1.5));
                if !etcd.is_empty() {
                    let text =
                        format!("p99 of small {what} during {background}, compared with etcd");
                    check(
                        &text,
                        median_of(ours, p99) / median_of(etcd, p99),
                        Limit::AtMost(1.0),
                    );
                }
            }
        }
        checks
    }

    async fn round(&self, kind: Kind, options: &Options) -> Round {
        // Flush the writes of the previous server, so that they don't slow down this one.
        // SAFETY: the call has no arguments and no result.
        unsafe { libc::sync() };
        tokio::time::sleep(SETTLE).await;
        let target = Plan::new(kind).flag(load::QUOTA_FLAG).start();
        let window = Duration::from_secs(options.secs.unwrap_or(SECS));
        let paced = start_small_calls(&target, options.rate.unwrap_or(RATE)).await;
        let steady = (self.steady << 20) / self.bytes as u64;
        let mut round = Round::default();
        for (load, rate) in [(QUIET, None), (STEADY, Some(steady)), (FULL, None)] {
            let loading = (load != QUIET).then(|| Loading::start(&target, self.bytes, rate));
            tokio::time::sleep(PAUSE).await;
            let sampler = Sampler::anonymous(target.pid());
            let mib = || loading.as_ref().map_or(0.0, Loading::mib);
            let (cpu, loaded) = (usage::cpu_secs(target.pid()), mib());
            let (from, to) = (Instant::now(), Instant::now() + window);
            tokio::time::sleep(window).await;
            let loaded = mib() - loaded;
            round.cpu_ms_per_mib = (usage::cpu_secs(target.pid()) - cpu) * 1e3 / loaded;
            round.mib_per_sec = loaded / window.as_secs_f64();
            round.rss_peak = sampler.take_peak_mib();
            if let Some(loading) = loading {
                loading.finish();
            }
            for (small, paced) in round.small[load].iter_mut().zip(&paced) {
                *small = SmallCallLatencies::of(paced.window(from, to).await);
            }
        }
        for paced in paced {
            let _all_answered = paced.finish().await;
        }
        println!("{}: {}: {round:.1?}", kind.name(), self.name);
        round
    }
}

/// Writes two tables. The first shows each server's loading rate and cost, and the second shows the
/// latencies of the small calls.
fn tables<'a>(
    text: &mut String,
    servers: impl Iterator<Item = &'a (&'a str, &'a [Round])> + Clone,
) {
    *text +=
        "| full load | MiB/s | server CPU, ms a MiB | peak memory, MiB |\n|---|---:|---:|---:|\n";
    for (server, rounds) in servers.clone() {
        let cell = |of: fn(&Round) -> f64| number(median_of(rounds, of));
        let (rate, cpu) = (cell(|r| r.mib_per_sec), cell(|r| r.cpu_ms_per_mib));
        let _ = writeln!(
            text,
            "| {server} | {rate} | {cpu} | {} |",
            cell(|r| r.rss_peak)
        );
    }
    *text += "\n| small calls: p50 / p99 / longest, ms | without a load | steady | full |\n|---|---:|---:|---:|\n";
    for (call, name) in CALLS.into_iter().enumerate() {
        for (server, rounds) in servers.clone() {
            let _ = write!(text, "| {name}, {server} |");
            for load in [QUIET, STEADY, FULL] {
                let cell = |of: fn(&SmallCallLatencies) -> f64| {
                    number(median_of(rounds, |r| of(&r.small[load][call])))
                };
                let (p50, p99) = (cell(|s| s.p50), cell(|s| s.p99));
                let _ = write!(text, " {p50} / {p99} / {} |", cell(|s| s.longest));
            }
            *text += "\n";
        }
    }
}

/// Starts small puts and gets at a fixed rate.
async fn start_small_calls(target: &Target, rate: u64) -> [OpenLoopLoad; 2] {
    let small = Content {
        kind: Values::Random,
        bytes: SMALL_BYTES,
        seed: 11,
    };
    let put = move |number: u64| pb::PutRequest {
        key: small.key(number % SMALL_KEYS).into(),
        value: small.value(number).into(),
        ..Default::default()
    };
    let mut client = target.client().await;
    for number in 0..SMALL_KEYS {
        client.kv.put(put(number)).await.expect("a put is answered");
    }
    let get = move |number: u64| pb::RangeRequest {
        key: small.key(number % SMALL_KEYS).into(),
        ..Default::default()
    };
    [
        OpenLoopLoad::start(target, rate, Calls::Puts(Arc::new(put))).await,
        OpenLoopLoad::start(target, rate, Calls::Ranges(Arc::new(get), 1)).await,
    ]
}
