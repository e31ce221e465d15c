//! Creates and registers metrics. Each metric name is registered only once, so a failed
//! registration is a bug, and causes a panic at startup.

use parking_lot::Mutex;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    core::Collector, exponential_buckets,
};

/// The registered metrics.
#[derive(Default)]
pub struct Registry {
    /// Gathers the metrics that have a series.
    pub scraped: prometheus::Registry,
    all: Mutex<Vec<Box<dyn Collector>>>,
}

impl Registry {
    /// The name, type, labels and help text of each metric, even if it has no series yet.
    pub fn describe_all(&self) -> Vec<[String; 4]> {
        let mut rows = Vec::new();
        for collector in self.all.lock().iter() {
            for family in collector.collect() {
                let mut labels = Vec::new();
                for it in collector
                    .desc()
                    .into_iter()
                    .filter(|it| it.fq_name == family.name())
                {
                    labels.extend(it.const_label_pairs.iter().map(|pair| pair.name()));
                    labels.extend(it.variable_labels.iter().map(String::as_str));
                }
                let kind = format!("{:?}", family.get_field_type()).to_lowercase();
                rows.push([
                    family.name().into(),
                    kind,
                    labels.join(" "),
                    family.help().into(),
                ]);
            }
        }
        rows
    }
}

/// Creates metrics in a registry.
pub struct Builder<'a>(pub &'a Registry);

impl Builder<'_> {
    fn add<C: Collector + Clone + 'static>(&self, made: prometheus::Result<C>) -> C {
        self.collector(made.expect("a family's name and labels are well-formed"))
    }

    /// Registers a custom collector.
    pub fn collector<C: Collector + Clone + 'static>(&self, family: C) -> C {
        self.0.all.lock().push(Box::new(family.clone()));
        self.0
            .scraped
            .register(Box::new(family.clone()))
            .expect("a family is registered once");
        family
    }

    /// A counter without labels.
    pub fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.add(IntCounter::new(name, help))
    }

    /// A counter with labels.
    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.add(IntCounterVec::new(Opts::new(name, help), labels))
    }

    /// A gauge without labels.
    pub fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.add(IntGauge::new(name, help))
    }

    /// A gauge with labels.
    pub fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.add(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    /// A histogram without labels.
    pub fn histogram(&self, name: &str, help: &str, buckets: Buckets) -> Histogram {
        self.add(Histogram::with_opts(
            HistogramOpts::new(name, help).buckets(buckets.bounds()),
        ))
    }

    /// A histogram with labels.
    pub fn histograms(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        buckets: Buckets,
    ) -> HistogramVec {
        self.add(HistogramVec::new(
            HistogramOpts::new(name, help).buckets(buckets.bounds()),
            labels,
        ))
    }
}

/// Upper bounds of a histogram.
#[derive(Clone, Copy)]
pub enum Buckets {
    /// `Doubling(start, count)`: `count` bounds; the first is `start`, and each later one is twice
    /// the previous one.
    Doubling(f64, usize),
    /// Prometheus's default buckets.
    Default,
}

impl Buckets {
    /// The upper bounds in ascending order.
    pub fn bounds(self) -> Vec<f64> {
        match self {
            Self::Doubling(start, count) => exponential_buckets(start, 2.0, count)
                .expect("start is positive and count is not 0"),
            Self::Default => prometheus::DEFAULT_BUCKETS.to_vec(),
        }
    }
}

/// 1 ms to 8 s: the buckets of most of etcd's histograms.
pub const SECONDS: Buckets = Buckets::Doubling(0.001, 14);
