//! Metrics of requests by kind, outcome and client version.

use super::{
    build::{Buckets, Builder, SECONDS},
    kinds::{KINDS, RequestKind},
};
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};
use std::{sync::OnceLock, time::Duration};

/// A histogram for each kind of request and outcome. A series appears with its first observation.
/// Later observations need no lookup by label.
pub struct RequestDurations {
    family: HistogramVec,
    series: [[OnceLock<Histogram>; 2]; KINDS.len()],
}

impl RequestDurations {
    /// Records a completed request.
    pub fn observe(&self, kind: RequestKind, success: bool, took: Duration) {
        let at = kind as usize;
        self.series[at][usize::from(success)]
            .get_or_init(|| {
                let outcome = if success { "true" } else { "false" };
                self.family.with_label_values(&[KINDS[at], outcome])
            })
            .observe(took.as_secs_f64());
    }
}

/// A histogram for each outcome.
pub struct OutcomeDurations {
    family: HistogramVec,
    series: [OnceLock<Histogram>; 2],
}

impl OutcomeDurations {
    /// Records a completed operation.
    pub fn observe(&self, success: bool, took: Duration) {
        self.series[usize::from(success)]
            .get_or_init(|| {
                self.family
                    .with_label_values(&[if success { "true" } else { "false" }])
            })
            .observe(took.as_secs_f64());
    }
}

/// `etcd_server_client_requests_total`: requests by the API version that the client sends.
pub struct ClientRequests {
    family: IntCounterVec,
    /// The client versions, in the order in which they were first seen. Nearly all clients send the
    /// same version, so a linear search usually ends at the first element.
    versions: [OnceLock<Version>; VERSIONS_MAX],
}

/// How many versions get their own series. Clients can send any text, so further versions are
/// counted as `other`.
const VERSIONS_MAX: usize = 64;
/// The maximum length of a version. Longer texts are counted as `other`.
const VERSION_BYTES_MAX: usize = 64;

struct Version {
    text: String,
    unary: IntCounter,
    stream: IntCounter,
}

impl ClientRequests {
    /// Counts a received request.
    pub fn count(&self, is_stream: bool, version: Option<&str>) {
        let text = match version {
            None => "unknown",
            Some(long) if long.len() > VERSION_BYTES_MAX => "other",
            Some(text) => text,
        };
        let mut versions = self.versions.iter();
        let known = versions.find_map(|slot| {
            let version = slot.get_or_init(|| self.version(text));
            (version.text == text).then_some(version)
        });
        match known {
            Some(version) if is_stream => version.stream.inc(),
            Some(version) => version.unary.inc(),
            None if is_stream => self.version("other").stream.inc(),
            None => self.version("other").unary.inc(),
        }
    }

    fn version(&self, text: &str) -> Version {
        let series = |kind| self.family.with_label_values(&[kind, text]);
        Version {
            text: text.to_owned(),
            unary: series("unary"),
            stream: series("stream"),
        }
    }
}

impl Builder<'_> {
    /// Creates histograms by kind and outcome.
    pub fn requests(&self, name: &str, help: &str) -> RequestDurations {
        RequestDurations {
            family: self.histograms(name, help, &["type", "success"], SECONDS),
            series: Default::default(),
        }
    }

    /// Creates histograms by outcome.
    pub fn outcomes(&self, name: &str, help: &str, buckets: Buckets) -> OutcomeDurations {
        OutcomeDurations {
            family: self.histograms(name, help, &["success"], buckets),
            series: Default::default(),
        }
    }

    /// Creates counters by client version.
    pub fn clients(&self, name: &str, help: &str) -> ClientRequests {
        ClientRequests {
            family: self.counters(name, help, &["type", "client_api_version"]),
            versions: [const { OnceLock::new() }; VERSIONS_MAX],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::Registry;

    #[test]
    fn versions_beyond_the_limit_share_a_series() {
        let registry = Registry::default();
        let clients = Builder(&registry).clients("clients_total", "Clients.");
        for version in 0..2 * VERSIONS_MAX {
            clients.count(false, Some(&version.to_string()));
        }
        clients.count(true, Some(&"9".repeat(1000)));
        clients.count(false, Some("0"));
        let count = |kind, version| clients.family.with_label_values(&[kind, version]).get();
        assert_eq!((count("unary", "0"), count("unary", "63")), (2, 1));
        let others = (count("unary", "other"), count("stream", "other"));
        assert_eq!(others, (VERSIONS_MAX as u64, 1));
    }
}
