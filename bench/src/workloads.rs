//! The workloads of etcd's `benchmark` tool.

use crate::budget::{Check, Limit};
use crate::report::{Row, compare};
use crate::stats::ReadValue;

/// One measurement. Latencies are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Operations per second, as the tool reports them.
    pub per_sec: f64,
    /// Median latency.
    pub p50: f64,
    /// 99th percentile.
    pub p99: f64,
    /// 99.9th percentile, or the latency of the slowest operation if there are too few operations
    /// for that percentile.
    pub p999: f64,
    /// Server CPU per operation, in microseconds.
    pub cpu_us: f64,
    /// Server memory at the end.
    pub rss_mib: f64,
    /// Size of the data directory at the end.
    pub disk_mib: f64,
}

impl Sample {
    /// A row of the report.
    #[must_use]
    pub fn compared(&self, etcd: &Self, name: &'static str, load: &str) -> Row {
        Row {
            name,
            load: load.to_owned(),
            cpu: compare(etcd.cpu_us, self.cpu_us, " µs"),
            throughput: compare(etcd.per_sec, self.per_sec, "/s"),
            p99: compare(etcd.p99, self.p99, " ms"),
            memory: compare(etcd.rss_mib, self.rss_mib, " MiB"),
        }
    }
}

/// The name of a measured value, a function that reads it, and the limit for the ratio of
/// Sternpost's value to etcd's.
type RatioLimit = (&'static str, ReadValue<Sample>, Limit);

/// A workload of the benchmark tool.
pub struct Workload {
    /// Its name in tables.
    pub name: &'static str,
    /// Its description in the report.
    pub load: &'static str,
    /// The tool's arguments for a preparatory run, which is not measured. That run writes the keys
    /// that the workload reads.
    pub before: Option<&'static str>,
    /// The tool's arguments for the measured run, without the endpoints.
    pub arguments: &'static str,
    /// Number of operations. The server's CPU time is divided by it.
    pub operations: u32,
    /// Whether the tool sends at a fixed rate. If so, throughput is not reported.
    pub paced: bool,
    /// How the null server handles requests, or `None` if the workload is not run against that
    /// server. The null server stores nothing, so its cost is a lower bound (the floor).
    pub floor: Option<Floor>,
    /// Limits for the ratios to etcd's values.
    limits: &'static [RatioLimit],
}

/// How the null server handles a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Floor {
    /// The null server responds immediately.
    Answer,
    /// The null server calls fdatasync before it responds.
    Sync,
}

impl Workload {
    /// Checks the limits.
    pub fn checks(&self, etcd: &Sample, ours: &Sample) -> impl Iterator<Item = Check> {
        self.limits.iter().map(|(what, of, limit)| {
            let what = format!("{}: {what}", self.name);
            Check::ratio(&what, of(ours), of(etcd), *limit)
        })
    }
}

/// Limits the server's CPU time per operation to this share of etcd's.
const fn cpu(share: f64) -> RatioLimit {
    let read: ReadValue<Sample> = |sample| sample.cpu_us;
    ("server CPU per operation", read, Limit::AtMost(share))
}

/// Writes every key of the key space that `txn-mixed` reads.
const FILL: &str = "--conns=50 --clients=200 put --key-size=8 --sequential-keys --key-space-size=10000 --total=10000 --val-size=256";

/// All workloads. Each sets the tool's options explicitly, because the tool's defaults are a single
/// connection and one constant value.
pub const WORKLOADS: &[Workload] = &[
    Workload {
        name: "put-1",
        load: "Puts by 1 client",
        before: None,
        arguments: "--conns=1 --clients=1 put --key-size=8 --sequential-keys --key-space-size=100000 --total=10000 --val-size=256",
        operations: 10_000,
        paced: false,
        floor: Some(Floor::Sync),
        limits: &[
            ("p50", |sample| sample.p50, Limit::AtMost(1.0)),
            ("p99", |sample| sample.p99, Limit::AtMost(1.0)),
            cpu(0.38),
        ],
    },
    Workload {
        name: "put-1000",
        load: "Puts by 1,000 clients",
        before: None,
        arguments: "--conns=100 --clients=1000 put --key-size=8 --sequential-keys --key-space-size=100000 --total=60000 --val-size=256",
        operations: 60_000,
        paced: false,
        floor: Some(Floor::Sync),
        limits: &[
            cpu(0.25),
            ("ops/s", |sample| sample.per_sec, Limit::AtLeast(2.5)),
            ("p99", |sample| sample.p99, Limit::AtMost(0.8)),
        ],
    },
    Workload {
        name: "range-1",
        load: "Linearizable gets of a missing key by 1 client",
        before: None,
        arguments: "--conns=1 --clients=1 range k --consistency=l --total=10000",
        operations: 10_000,
        paced: false,
        floor: Some(Floor::Answer),
        limits: &[cpu(0.17)],
    },
    Workload {
        name: "range-lin",
        load: "Linearizable gets of a missing key by 1,000 clients",
        before: None,
        arguments: "--conns=100 --clients=1000 range k --consistency=l --total=60000",
        operations: 60_000,
        paced: false,
        floor: Some(Floor::Answer),
        limits: &[cpu(0.2)],
    },
    Workload {
        name: "range-ser",
        load: "Serializable gets of a missing key by 1,000 clients",
        before: None,
        arguments: "--conns=100 --clients=1000 range k --consistency=s --total=60000",
        operations: 60_000,
        paced: false,
        floor: Some(Floor::Answer),
        limits: &[cpu(0.2)],
    },
    Workload {
        name: "txn-mixed",
        load: "4 ranges of up to 1,000 keys to 1 put, 200 clients; p99 of the puts",
        before: Some(FILL),
        arguments: "--conns=50 --clients=200 txn-mixed --total=3000 --rw-ratio=4 --key-space-size=10000 --val-size=256",
        operations: 3000,
        paced: false,
        floor: None,
        limits: &[cpu(0.5)],
    },
    Workload {
        name: "txn-put",
        load: "Transactions of 4 puts by 200 clients",
        before: None,
        arguments: "--conns=50 --clients=200 txn-put --total=20000 --txn-ops=4 --val-size=128 --key-space-size=10000",
        operations: 20_000,
        paced: false,
        floor: Some(Floor::Sync),
        limits: &[cpu(0.33)],
    },
    Workload {
        name: "lease",
        load: "Lease keep-alives by 200 clients",
        before: None,
        arguments: "--conns=50 --clients=200 lease-keepalive --total=20000",
        operations: 20_000,
        paced: false,
        floor: Some(Floor::Answer),
        limits: &[cpu(0.3)],
    },
    Workload {
        name: "watch-lat",
        load: "Puts, each sent to 500 watchers. The p99 is the delay of an event",
        before: None,
        arguments: "--conns=10 --clients=50 watch-latency --streams=10 --watchers-per-stream=50 --put-total=400 --put-rate=100 --key-size=8 --val-size=64",
        operations: 400,
        paced: true,
        floor: Some(Floor::Sync),
        limits: &[cpu(0.2)],
    },
];
