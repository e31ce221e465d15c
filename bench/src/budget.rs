//! Limits for measured values. A run reports each value that is outside its limit.

/// A limit for a measured value.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// The value may not be larger.
    AtMost(f64),
    /// The value may not be smaller.
    AtLeast(f64),
}

impl Limit {
    /// Whether the value is within the limit. Returns false for NaN, which stands for a missing
    /// value.
    #[must_use]
    pub fn met(self, value: f64) -> bool {
        match self {
            Self::AtMost(limit) => value <= limit,
            Self::AtLeast(limit) => value >= limit,
        }
    }
}

/// A measured value with its limit.
#[derive(Clone, Debug)]
pub struct Check {
    /// Name of the measurement.
    what: String,
    /// Either the ratio of Sternpost's result to etcd's, or Sternpost's absolute result.
    value: f64,
    /// The unit that is printed after the value; `x` for ratios.
    unit: &'static str,
    limit: Limit,
}

impl Check {
    /// Sternpost's value as a multiple of etcd's.
    #[must_use]
    pub fn ratio(what: &str, ours: f64, etcd: f64, limit: Limit) -> Self {
        Self::absolute(what, ours / etcd, "x", limit)
    }

    /// A limit on Sternpost's own value, without a comparison with etcd.
    #[must_use]
    pub fn absolute(what: &str, value: f64, unit: &'static str, limit: Limit) -> Self {
        Self {
            what: what.to_owned(),
            value,
            unit,
            limit,
        }
    }

    /// Describes the value and the limit if the limit was missed.
    #[must_use]
    pub fn missed(&self) -> Option<String> {
        let (sign, limit) = match self.limit {
            Limit::AtMost(limit) => ("at most", limit),
            Limit::AtLeast(limit) => ("at least", limit),
        };
        let (value, unit) = (number(self.value), self.unit);
        let text = format!(
            "{}: {value}{unit} instead of {sign} {limit}{unit}",
            self.what
        );
        (!self.limit.met(self.value)).then_some(text)
    }
}

/// Formats a value. The number of decimals depends on its magnitude: none for 100 or more, one for
/// 10 or more, two for 0.1 or more, three for 0.001 or more, and otherwise four.
#[must_use]
pub fn number(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 0.1 || size == 0.0 => format!("{value:.2}"),
        size if size >= 0.001 => format!("{value:.3}"),
        _ => format!("{value:.4}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missed_limits_are_described() {
        let put = |limit| Check::ratio("put", 4.0, 10.0, Limit::AtMost(limit)).missed();
        assert_eq!(put(0.5), None);
        assert_eq!(
            put(0.33).expect("missed"),
            "put: 0.40x instead of at most 0.33x"
        );
        let rate = Check::absolute("rate", 1.0, "/s", Limit::AtLeast(2.0));
        let text = rate.missed().expect("missed");
        assert_eq!(text, "rate: 1.00/s instead of at least 2/s");
        assert!(!Limit::AtMost(1.0).met(f64::NAN), "a missing value");
    }
}
