//! A watcher stops reading for a minute while events continue. Measures the server's memory, the
//! latency of other watchers, and whether the slow watcher receives every event after it resumes.

use crate::budget::{Check, Limit, number};
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::Latencies;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use sternpost_conformance::ordered_watch::{self, OrderedWatch};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::Sampler;
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_conformance::work::fill::Make;
use sternpost_proto::etcdserverpb as pb;

/// Puts, and thus events, per second.
const RATE: u64 = 5000;
const VALUE_BYTES: usize = 1024;
const KEYS: u64 = 1000;
/// Length of a phase (see `PHASES`), in seconds.
const SECS: u64 = 20;
/// The number of other watchers. They receive the same events, and never stop reading.
const OTHERS: usize = 8;
/// The slow watcher has caught up when the put behind its latest event was scheduled at most this
/// long ago.
const CAUGHT_UP: Duration = Duration::from_millis(200);
/// Time limit for the catch-up. If it is exceeded, the watcher reads the remaining events after the
/// puts have stopped.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(180);

/// Names of the phases. The latencies of the other watchers are recorded for each phase.
const PHASES: [&str; 4] = ["warm-up", "all read", "one stops reading", "it resumes"];

type ByPhase = [Mutex<Latencies>; PHASES.len()];

/// State that the readers share.
#[derive(Default)]
struct ReaderState {
    phase: AtomicUsize,
    /// Returns the time at which the put with a given number was scheduled to be sent. Set when the
    /// puts begin.
    due: OnceLock<Box<dyn Fn(u64) -> Instant + Send + Sync>>,
    latencies: ByPhase,
}

#[derive(Clone, Copy, Debug, Default)]
struct Phase {
    p50: f64,
    p99: f64,
    p999: f64,
    rss_peak: f64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    phases: [Phase; PHASES.len()],
    catch_up_secs: f64,
    events: u64,
}

/// Measures Sternpost only: on two cores, etcd can't keep up with this rate of events and rejects
/// puts for minutes.
pub async fn section(options: &Options) -> Section {
    let secs = options.secs.unwrap_or(SECS);
    let rate = options.rate.unwrap_or(RATE);
    let mut text = format!(
        "{rate} puts a second with random values of {VALUE_BYTES} bytes, {OTHERS} watchers that read all of them, and one on a connection of \
         its own with windows of 64 KiB that reads for {secs} s, stops for {secs} s, and resumes while the puts continue. \
         Latency from the time a put is due to its event at the watchers that read. Each stream was checked to deliver \
         every revision once and in order.\n\n\
         | phase | p50 ms | p99 ms | p99.9 ms | peak memory, MiB |\n|---|---:|---:|---:|---:|\n"
    );
    let ours = measure(secs, rate).await;
    for (name, phase) in PHASES.iter().zip(ours.phases).skip(1) {
        let _ = writeln!(
            text,
            "| {name} | {} | {} | {} | {} |",
            number(phase.p50),
            number(phase.p99),
            number(phase.p999),
            number(phase.rss_peak)
        );
    }
    let _ = writeln!(
        text,
        "\nIt {} {} s after it resumed; {} events, none missing, none twice.",
        if ours.catch_up_secs < CATCH_UP_LIMIT.as_secs_f64() {
            "had caught up"
        } else {
            "had not caught up"
        },
        number(ours.catch_up_secs),
        ours.events
    );
    let [_, before, stalled, _] = ours.phases;
    let most = |what: &str, value: f64, unit: &'static str, limit: f64| {
        Check::absolute(what, value, unit, Limit::AtMost(limit))
    };
    Section {
        title: "A watcher that does not read".to_owned(),
        text,
        rows: vec![Row {
            name: "slow-watcher",
            load: "5,000 events a second to 8 watchers while another does not read".to_owned(),
            p99: compare(f64::NAN, stalled.p99, " ms"),
            memory: compare(f64::NAN, stalled.rss_peak, " MiB"),
            ..Row::default()
        }],
        checks: vec![
            most(
                "growth of RSS while one does not read",
                stalled.rss_peak - before.rss_peak,
                " MiB",
                32.0,
            ),
            most(
                "p99 of the others compared with before",
                stalled.p99 / before.p99,
                "x",
                1.5,
            ),
        ],
    }
}

async fn measure(secs: u64, rate: u64) -> Figures {
    let target = Plan::new(Kind::Sternpost).flag(load::QUOTA_FLAG).start();
    let shared = Arc::new(ReaderState::default());
    let mut others = Vec::new();
    for _ in 0..OTHERS {
        let watch = target.client().await.watch;
        let reader = OrderedWatch::open(watch, b"event-", b"event.").await;
        others.push(tokio::spawn(record_latencies(reader, Arc::clone(&shared))));
    }
    let mut slow = OrderedWatch::open(
        ordered_watch::small_window_client(target.endpoint()).await,
        b"event-",
        b"event.",
    )
    .await;
    let paced = OpenLoopLoad::start(&target, rate, Calls::Puts(puts())).await;
    let clock = paced.clock();
    assert!(shared.due.set(Box::new(clock)).is_ok(), "it is set once");
    let sampler = Sampler::anonymous(target.pid());
    let mut figures = Figures::default();
    let phase = Duration::from_secs(secs);
    slow.read_for(phase / 2).await;
    shared.enter(1, &sampler);
    slow.read_for(phase).await;
    figures.phases[1].rss_peak = shared.enter(2, &sampler);
    tokio::time::sleep(phase).await;
    figures.phases[2].rss_peak = shared.enter(3, &sampler);
    let start = Instant::now();
    while paced.due(slow.events) + CAUGHT_UP < Instant::now() && start.elapsed() < CATCH_UP_LIMIT {
        slow.read_for(Duration::from_millis(100)).await;
    }
    figures.catch_up_secs = start.elapsed().as_secs_f64();
    slow.read_for(phase / 4).await;
    figures.phases[3].rss_peak = sampler.take_peak_mib();
    figures.events = paced.finish().await;
    end(&target, slow, others, figures.events).await;
    for (figures, latencies) in figures.phases.iter_mut().zip(&shared.latencies) {
        let mut latencies = latencies.lock().expect("no holder panics");
        figures.p50 = latencies.quantile_ms(0.5);
        figures.p99 = latencies.quantile_ms(0.99);
        figures.p999 = latencies.quantile_ms(0.999);
    }
    println!("slow watcher: {figures:.2?}");
    figures
}

/// Checks that every stream receives the last event, and that no event arrives twice.
async fn end(
    target: &Target,
    mut slow: OrderedWatch,
    others: Vec<tokio::task::JoinHandle<OrderedWatch>>,
    events: u64,
) {
    let mut client = target.client().await;
    let last = pb::PutRequest {
        key: b"event-last".to_vec().into(),
        ..Default::default()
    };
    client.kv.put(last).await.expect("a put is answered");
    let all = async {
        while slow.events <= events {
            slow.next().await;
        }
        for other in others {
            let other = other.await.expect("every revision comes once");
            assert_eq!(other.events, events + 1);
        }
    };
    let limit = tokio::time::timeout(CATCH_UP_LIMIT, all).await;
    limit.expect("all streams get to the last event");
    assert_eq!(slow.events, events + 1);
}

impl ReaderState {
    /// Starts a phase and returns the peak memory of the previous one.
    fn enter(&self, phase: usize, sampler: &Sampler) -> f64 {
        self.phase.store(phase, Ordering::Relaxed);
        sampler.take_peak_mib()
    }
}

/// Records the latencies of events. Stops at the event of the last put, which is marked by an empty
/// value.
async fn record_latencies(mut reader: OrderedWatch, shared: Arc<ReaderState>) -> OrderedWatch {
    loop {
        let answer = reader.next().await;
        let now = Instant::now();
        let phase = shared.phase.load(Ordering::Relaxed);
        let due = shared.due.get();
        let mut latencies = shared.latencies[phase].lock().expect("no holder panics");
        for event in answer.events {
            let value = event.kv.expect("an event has a key").value;
            let Some(number) = value.first_chunk::<8>() else {
                return reader;
            };
            if let Some(due) = due {
                let due = due(u64::from_be_bytes(*number));
                latencies.push(now.saturating_duration_since(due));
            }
        }
    }
}

/// Creates puts whose values start with the number of the put.
fn puts() -> Make {
    let content = Content {
        kind: Values::Random,
        bytes: VALUE_BYTES,
        seed: 6,
    };
    Arc::new(move |number| {
        let mut value = content.value(number);
        value[..8].copy_from_slice(&number.to_be_bytes());
        pb::PutRequest {
            key: format!("event-{:04}", number % KEYS).into_bytes().into(),
            value: value.into(),
            ..Default::default()
        }
    })
}
