//! Latency of puts during maintenance operations: defragmentation, compaction, hashes, and long
//! ranges of other clients.

#![expect(unsafe_code, reason = "test code calls libc directly")]

mod results;

use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad, quiet_window};
use crate::options::Options;
use crate::report::Section;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::Sampler;
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_conformance::work::raw::RawGrpcClient;
use sternpost_proto::etcdserverpb as pb;

/// A million values of 1 KiB: a store of 1 GiB.
const KEYS: u64 = 1_000_000;
const VALUE_BYTES: usize = 1024;
/// Puts per second during the operations, well below what the machine can take.
const RATE: u64 = 500;
const ALTERNATIONS: usize = 3;
/// Length of a measurement window for operations that can be repeated until the window ends.
const WINDOW_SECS: u64 = 5;
/// Minimum length of a window, so that it contains enough puts for the percentiles.
const WINDOW_MIN: Duration = Duration::from_secs(3);
/// Pause before each window.
const PAUSE: Duration = Duration::from_secs(1);
/// Keys that are overwritten before a compaction, so that the compaction has a million old
/// revisions to remove.
const OVERWRITTEN_KEYS: u64 = 10_000;
const OVERWRITTEN_BYTES: usize = 100;
const LISTS: usize = 20;

/// An operation that runs while puts continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MaintenanceOperation {
    Defragment,
    Compact,
    Hash,
    HashKv,
    Lists,
}

const MAINTENANCE_OPERATIONS: [MaintenanceOperation; 5] = [
    MaintenanceOperation::Defragment,
    MaintenanceOperation::Compact,
    MaintenanceOperation::Hash,
    MaintenanceOperation::HashKv,
    MaintenanceOperation::Lists,
];

impl MaintenanceOperation {
    /// The name for `--only`.
    fn option(self) -> &'static str {
        match self {
            Self::Defragment => "defragment",
            Self::Compact => "compact",
            Self::Hash => "hash",
            Self::HashKv => "hash-kv",
            Self::Lists => "lists",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Defragment => "defragmentation",
            Self::Compact => "compaction of a million versions",
            Self::Hash => "repeated Hash requests",
            Self::HashKv => "repeated HashKV requests",
            Self::Lists => "20 concurrent ranges over the whole store",
        }
    }

    /// Whether a second run directly after the first would find nothing to do.
    fn runs_once(self) -> bool {
        matches!(self, Self::Defragment | Self::Compact)
    }
}

/// Latencies of the puts of one window, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Window {
    p50: f64,
    p999: f64,
    longest: f64,
    secs: f64,
    rss_peak: f64,
}

/// A window with the operation, and one without it.
#[derive(Clone, Copy, Debug)]
struct Pair {
    busy: Window,
    quiet: Window,
    /// How often the operation completed in the window.
    times: u64,
}

struct MaintenanceRun {
    target: Target,
    content: Content,
    keys: u64,
    window: Duration,
    paced: OpenLoopLoad,
    sampler: Sampler,
}

type Figures = Vec<(MaintenanceOperation, Vec<Pair>)>;

/// Measures the selected operations. Returns `None` if none is selected.
#[must_use]
pub async fn section(options: &Options) -> Option<Section> {
    let is_wanted =
        |work: &MaintenanceOperation| options.wants(work.option()) || options.wants("housekeeping");
    let works: Vec<MaintenanceOperation> = MAINTENANCE_OPERATIONS
        .into_iter()
        .filter(is_wanted)
        .collect();
    if works.is_empty() {
        return None;
    }
    let alternations = options.rounds.unwrap_or(ALTERNATIONS);
    // The concurrent lists are skipped on etcd. etcd holds several copies of each response, so 20
    // responses would need too much memory.
    let etcd = if options.reference {
        let works = works
            .iter()
            .filter(|work| **work != MaintenanceOperation::Lists);
        measure(Kind::Etcd, options, works.copied().collect(), 1).await
    } else {
        Vec::new()
    };
    let ours = measure(Kind::Sternpost, options, works, alternations).await;
    Some(results::section(options, alternations, &etcd, &ours))
}

async fn measure(
    kind: Kind,
    options: &Options,
    works: Vec<MaintenanceOperation>,
    alternations: usize,
) -> Figures {
    let run = MaintenanceRun::start(kind, options).await;
    let mut figures = Vec::new();
    for work in works {
        let mut pairs = Vec::new();
        for _ in 0..alternations {
            let pair = run.measure_pair(work).await;
            println!("{}: {work:?}: {pair:.1?}", kind.name());
            pairs.push(pair);
        }
        figures.push((work, pairs));
    }
    let _all_answered = run.paced.finish().await;
    figures
}

impl MaintenanceRun {
    async fn start(kind: Kind, options: &Options) -> Self {
        let target = Plan::new(kind).flag(load::QUOTA_FLAG).start();
        let keys = options.keys.unwrap_or(KEYS);
        let content = Content {
            kind: Values::Random,
            bytes: VALUE_BYTES,
            seed: 4,
        };
        load::prepare(&target, content, keys, keys).await;
        load::settle(&target).await;
        // Puts overwrite keys all over the key space with new values.
        let make = move |number: u64| pb::PutRequest {
            key: content
                .key(number.wrapping_mul(0x9E37_79B9_7F4A_7C15) % keys)
                .into(),
            value: content.value(number + keys).into(),
            ..Default::default()
        };
        let paced = OpenLoopLoad::start(
            &target,
            options.rate.unwrap_or(RATE),
            Calls::Puts(Arc::new(make)),
        )
        .await;
        Self {
            sampler: Sampler::anonymous(target.pid()),
            target,
            content,
            keys,
            window: Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS)),
            paced,
        }
    }

    async fn measure_pair(&self, work: MaintenanceOperation) -> Pair {
        if work == MaintenanceOperation::Compact {
            self.overwrite().await;
        }
        tokio::time::sleep(PAUSE).await;
        let _before = self.sampler.take_peak_mib();
        let from = Instant::now();
        let times = self.work(work).await;
        tokio::time::sleep(WINDOW_MIN.saturating_sub(from.elapsed())).await;
        let busy = self.window(from, Instant::now()).await;
        tokio::time::sleep(PAUSE).await;
        let _before = self.sampler.take_peak_mib();
        let from = Instant::now();
        let to = from + quiet_window(self.target.kind(), Duration::from_secs_f64(busy.secs));
        tokio::time::sleep(to - from).await;
        let quiet = self.window(from, to).await;
        Pair { busy, quiet, times }
    }

    async fn window(&self, from: Instant, to: Instant) -> Window {
        let mut latencies = self.paced.window(from, to).await;
        Window {
            p50: latencies.quantile_ms(0.5),
            p999: latencies.quantile_ms(0.999),
            longest: latencies.max_ms(),
            secs: (to - from).as_secs_f64(),
            rss_peak: self.sampler.take_peak_mib(),
        }
    }

    /// Runs the operation in the window and returns how often it completed.
    async fn work(&self, work: MaintenanceOperation) -> u64 {
        let mut client = self.target.client().await;
        if work == MaintenanceOperation::Lists {
            return self.lists().await;
        }
        let end = Instant::now() + self.window;
        let mut times = 0;
        loop {
            once(work, &mut client).await;
            times += 1;
            if work.runs_once() || Instant::now() >= end {
                return times;
            }
        }
    }

    /// Keeps `LISTS` ranges running until the window ends, and returns how many completed.
    async fn lists(&self) -> u64 {
        let request = pb::RangeRequest {
            key: self.content.key(0).into(),
            range_end: self.content.end().into(),
            ..Default::default()
        };
        let list = List {
            endpoint: self.target.endpoint().to_owned(),
            request,
            least: self.keys * VALUE_BYTES as u64,
            end: tokio::time::Instant::now() + self.window,
        };
        let mut lists = Vec::new();
        for _ in 0..LISTS {
            let list = list.clone();
            lists.push(tokio::task::spawn_blocking(move || list.read_all()));
        }
        let mut times = 0;
        for list in lists {
            times += list.await.expect("no list fails");
        }
        times
    }

    /// Writes a million key versions that a compaction can remove.
    async fn overwrite(&self) {
        let content = Content {
            kind: Values::Json,
            bytes: OVERWRITTEN_BYTES,
            seed: 5,
        };
        let keys = OVERWRITTEN_KEYS.min(self.keys);
        load::prepare(&self.target, content, keys, self.keys).await;
    }
}

/// Niceness of the threads that read the long ranges. These threads simulate clients on other
/// machines, so they must not take CPU time from the server and the measured clients.
const LISTING_NICE: libc::c_int = 10;

/// A range request that is repeated until the end of the window.
#[derive(Clone)]
struct List {
    endpoint: String,
    request: pb::RangeRequest,
    /// Minimum size of a complete response, in bytes.
    least: u64,
    end: tokio::time::Instant,
}

impl List {
    /// Reads responses on the current thread and returns how many were complete.
    fn read_all(self) -> u64 {
        // SAFETY: the call takes and returns only integers; an id of 0 selects the calling thread.
        let done = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, LISTING_NICE) };
        assert_eq!(done, 0, "a thread can lower its own priority");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime starts");
        runtime.block_on(async {
            let mut raw = RawGrpcClient::connect(&self.endpoint).await;
            let mut times = 0;
            while let Ok(bytes) = tokio::time::timeout_at(self.end, raw.range(&self.request)).await
            {
                let bytes = bytes.expect("a list is answered");
                assert!(bytes > self.least, "a list of {bytes} bytes is incomplete");
                times += 1;
            }
            times
        })
    }
}

async fn once(work: MaintenanceOperation, client: &mut Client) {
    match work {
        MaintenanceOperation::Defragment => {
            let answer = client.maintenance.defragment(pb::DefragmentRequest {});
            answer.await.expect("it defragments");
        }
        MaintenanceOperation::Compact => {
            let request = pb::CompactionRequest {
                revision: load::revision(client).await,
                physical: true,
            };
            client.kv.compact(request).await.expect("it compacts");
        }
        MaintenanceOperation::Hash => {
            let answer = client.maintenance.hash(pb::HashRequest {});
            answer.await.expect("it hashes");
        }
        MaintenanceOperation::HashKv => {
            let answer = client
                .maintenance
                .hash_kv(pb::HashKvRequest { revision: 0 });
            answer.await.expect("it hashes");
        }
        MaintenanceOperation::Lists => unreachable!("lists run concurrently, see `lists`"),
    }
}
