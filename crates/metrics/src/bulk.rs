//! Histograms that count many equal durations at once. Those of the `prometheus` crate count one
//! observation at a time.

use super::build::{Buckets, Builder};
use prometheus::{
    core::{Collector, Desc},
    proto::{Bucket, Histogram, Metric, MetricFamily, MetricType},
};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The maximum number of buckets.
const BOUNDS_MAX: usize = 20;

/// A histogram's description and bucket bounds, shared by all its series.
pub struct Family {
    /// The name, the help text and the label names.
    pub description: Desc,
    /// Upper bounds of the buckets in seconds.
    bounds: Vec<f64>,
}

/// The observations of one series.
#[derive(Default)]
pub struct Series {
    /// Observations in each bucket, followed by those above all bounds.
    counts: [AtomicU64; BOUNDS_MAX + 1],
    nanos: AtomicU64,
}

impl Family {
    /// Describes a histogram.
    pub fn new(name: &str, help: &str, labels: &[&str], buckets: Buckets) -> Self {
        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        let description = Desc::new(name.to_owned(), help.to_owned(), labels, HashMap::new());
        let bounds = buckets.bounds();
        assert!(bounds.len() <= BOUNDS_MAX, "{name} has too many buckets");
        Self {
            description: description.expect("a family's name and labels are well-formed"),
            bounds,
        }
    }

    /// Adds `count` observations of the duration `each` to a series.
    pub fn observe(&self, series: &Series, each: Duration, count: u64) {
        if count == 0 {
            return;
        }
        let seconds = each.as_secs_f64();
        let bucket = self.bounds.partition_point(|bound| *bound < seconds);
        let nanos = u64::try_from(each.as_nanos()).unwrap_or(u64::MAX);
        series.counts[bucket].fetch_add(count, Relaxed);
        series.nanos.fetch_add(nanos.saturating_mul(count), Relaxed);
    }

    /// The current values of a series.
    pub fn histogram(&self, series: &Series) -> Histogram {
        let mut all = 0;
        let mut buckets = Vec::with_capacity(self.bounds.len());
        for (count, bound) in series.counts.iter().zip(&self.bounds) {
            all += count.load(Relaxed);
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(all);
            buckets.push(bucket);
        }
        let mut histogram = Histogram::default();
        histogram.set_sample_count(all + series.counts[self.bounds.len()].load(Relaxed));
        histogram.set_sample_sum(Duration::from_nanos(series.nanos.load(Relaxed)).as_secs_f64());
        histogram.set_bucket(buckets);
        histogram
    }

    /// The result of a scrape with these series.
    pub fn collect(&self, series: Vec<Metric>) -> Vec<MetricFamily> {
        let mut family = MetricFamily::default();
        family.set_name(self.description.fq_name.clone());
        family.set_help(self.description.help.clone());
        family.set_field_type(MetricType::HISTOGRAM);
        family.set_metric(series);
        vec![family]
    }
}

/// A histogram without labels that counts many equal durations at once.
#[derive(Clone)]
pub struct BulkHistogram(Arc<(Family, Series)>);

impl BulkHistogram {
    /// Adds `count` observations of the duration `each`.
    pub fn observe(&self, each: Duration, count: u64) {
        let (family, series) = &*self.0;
        family.observe(series, each, count);
    }

    /// The number of observations.
    pub fn count(&self) -> u64 {
        let (family, series) = &*self.0;
        family.histogram(series).get_sample_count()
    }
}

impl Collector for BulkHistogram {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.0.0.description]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (family, series) = &*self.0;
        let mut metric = Metric::default();
        metric.set_histogram(family.histogram(series));
        family.collect(vec![metric])
    }
}

impl Builder<'_> {
    /// Creates a [`BulkHistogram`].
    pub fn bulk_histogram(&self, name: &str, help: &str, buckets: Buckets) -> BulkHistogram {
        let family = Family::new(name, help, &[], buckets);
        self.collector(BulkHistogram(Arc::new((family, Series::default()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::Registry;
    use prometheus::TextEncoder;

    #[test]
    fn a_scrape_equals_that_of_single_observations() {
        let (bulk_registry, single_registry) = (Registry::default(), Registry::default());
        let buckets = Buckets::Doubling(0.25, 3);
        let bulk = Builder(&bulk_registry).bulk_histogram("took", "Time.", buckets);
        let single = Builder(&single_registry).histogram("took", "Time.", buckets);
        let text = |registry: &Registry| {
            let encoded = TextEncoder::new().encode_to_string(&registry.scraped.gather());
            encoded.unwrap()
        };
        for (seconds, count) in [(1.0, 0), (0.0, 2), (0.25, 3), (0.75, 1), (8.0, 5)] {
            bulk.observe(Duration::from_secs_f64(seconds), count);
            (0..count).for_each(|_| single.observe(seconds));
            assert_eq!(text(&bulk_registry), text(&single_registry));
        }
        assert_eq!(bulk.count(), 11);
    }
}
