//! Reads values from a member's `/metrics` output.

use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::Timed;

/// A page in Prometheus' text format.
pub struct Samples(pub String);

impl Samples {
    /// The labels and the value of each series of a metric.
    pub(crate) fn series(&self, name: &str) -> impl Iterator<Item = (&str, f64)> {
        self.0.lines().filter_map(move |line| {
            let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            (labels.is_empty() || labels.starts_with('{')).then_some((labels, value.parse().ok()?))
        })
    }

    /// The sum of all series of a metric.
    pub fn sum(&self, name: &str) -> f64 {
        self.series(name).map(|(_, value)| value).sum()
    }

    /// The values of a label in the series of a metric that are above 0.
    pub fn labels(&self, name: &str, label: &str) -> Vec<String> {
        let start = format!("{label}=\"");
        let set = self.series(name).filter(|(_, value)| *value > 0.);
        let values = set.filter_map(|(labels, _)| labels.split_once(&start)?.1.split('"').next());
        values.map(|value| escape(value.as_bytes())).collect()
    }

    /// The count and sum of a histogram that is measured in seconds.
    pub fn timed(&self, name: &str) -> Timed {
        Timed {
            count: self.sum(&format!("{name}_count")) as u64,
            micros: (self.sum(&format!("{name}_sum")) * 1e6) as u64,
        }
    }
}
