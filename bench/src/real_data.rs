//! Stores like those of users: objects written in random order, half of them updated once. Each kind
//! of work is charged with the background work that follows it.

pub mod work;

use crate::budget::{Check, Limit};
use crate::cost::Cost;
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::median_of;
use std::sync::Arc;
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::usage;
use sternpost_conformance::work::content::Kind as Values;
use work::{Objects, WORKS};

/// The largest data set that etcd is measured with.
const ETCD_BYTES_MAX: u64 = 8 << 30;
/// The largest data set that fits into a common quota, with its updates.
const COMMON_BYTES_MAX: u64 = 2 << 30;

/// The content of a store.
pub struct DataSet {
    /// The name for `--only`.
    pub name: &'static str,
    keys: u64,
    value_bytes: usize,
    values: Values,
    /// Whether clients use mutual TLS and a token.
    is_secured: bool,
}

const PODS: DataSet = DataSet {
    name: "pods",
    keys: 100_000,
    value_bytes: 4 << 10,
    values: Values::Json,
    is_secured: false,
};

pub const DATA_SETS: [DataSet; 6] = [
    PODS,
    DataSet {
        name: "secrets",
        values: Values::Random,
        is_secured: true,
        ..PODS
    },
    DataSet {
        name: "records",
        keys: 300_000,
        value_bytes: 300,
        ..PODS
    },
    DataSet {
        name: "documents",
        keys: 10_000,
        value_bytes: 40 << 10,
        ..PODS
    },
    DataSet {
        name: "pods-4g",
        keys: 1_000_000,
        ..PODS
    },
    DataSet {
        name: "pods-40g",
        keys: 10_000_000,
        ..PODS
    },
];

/// The results of one server.
struct Figures {
    costs: [Cost; WORKS.len()],
    peak_mib: f64,
    /// The largest size of the data directory between two kinds of work.
    disk_mib: f64,
}

const UNMEASURED: Figures = Figures {
    costs: [Cost::UNMEASURED; WORKS.len()],
    peak_mib: f64::NAN,
    disk_mib: f64::NAN,
};

impl Figures {
    /// The median of each figure. Without a run, all are NaN.
    fn median(runs: &[Self]) -> Self {
        let cost = |work: usize| Cost {
            cpu_secs: median_of(runs, |run| run.costs[work].cpu_secs),
            secs: median_of(runs, |run| run.costs[work].secs),
        };
        Self {
            costs: std::array::from_fn(cost),
            peak_mib: median_of(runs, |run| run.peak_mib),
            disk_mib: median_of(runs, |run| run.disk_mib),
        }
    }
}

impl DataSet {
    /// Measures the servers in turn.
    pub async fn section(&self, options: &Options) -> Section {
        let keys = options.keys.unwrap_or(self.keys);
        let rounds = options.rounds.unwrap_or(3);
        let has_etcd = options.reference && keys * self.value_bytes as u64 <= ETCD_BYTES_MAX;
        let (mut etcd, mut ours) = (Vec::new(), Vec::new());
        for _ in 0..options.runs.unwrap_or(1) {
            if has_etcd {
                etcd.push(self.measure(Kind::Etcd, keys, rounds).await);
            }
            ours.push(self.measure(Kind::Sternpost, keys, rounds).await);
        }
        let (etcd, ours) = (Figures::median(&etcd), Figures::median(&ours));
        let title = format!("{keys} keys with values of {} bytes", self.value_bytes);
        let disk = compare(etcd.disk_mib, ours.disk_mib, " MiB");
        let mut rows = vec![Row {
            name: self.name,
            load: title.clone(),
            memory: format!(
                "{}; disk {disk}",
                compare(etcd.peak_mib, ours.peak_mib, " MiB")
            ),
            ..Row::default()
        }];
        let mut checks = Vec::new();
        for ((&(_, what, goal), theirs), own) in WORKS.iter().zip(etcd.costs).zip(ours.costs) {
            rows.push(own.row(theirs, self.name, what));
            if has_etcd {
                let name = |figure| format!("{}: {what}: {figure}", self.name);
                checks.push(Check::ratio(
                    &name("CPU"),
                    own.cpu_secs,
                    theirs.cpu_secs,
                    Limit::AtMost(goal),
                ));
                checks.push(Check::ratio(
                    &name("time"),
                    own.secs,
                    theirs.secs,
                    Limit::AtMost(1.0),
                ));
            }
        }
        Section::of_rows(title, rows, checks)
    }

    async fn measure(&self, kind: Kind, keys: u64, rounds: usize) -> Figures {
        let quota = if keys * self.value_bytes as u64 <= COMMON_BYTES_MAX {
            crate::load::QUOTA_FLAG
        } else {
            "--quota-backend-bytes=137438953472"
        };
        let mut plan = Plan::new(kind).flag(quota);
        if self.is_secured {
            let files = Arc::new(Pki::new());
            let security = Security::by(&files, files.mutual([]), files.client("client"));
            plan = plan.secured(&security.with_users());
        }
        let target = plan.start();
        let sampler = usage::Sampler::anonymous(target.pid());
        let objects = Objects::new(target.client().await, keys, self.values, self.value_bytes);
        let mut figures = UNMEASURED;
        for ((work, what, _), cost) in WORKS.into_iter().zip(&mut figures.costs) {
            *cost = Cost::of(&target, objects.run(work, rounds)).await;
            figures.disk_mib = figures.disk_mib.max(usage::disk_mib(target.data_dir()));
            println!("{} {}: {what}: {cost:.2?}", self.name, kind.name());
        }
        figures.peak_mib = sampler.take_peak_mib();
        figures
    }
}
