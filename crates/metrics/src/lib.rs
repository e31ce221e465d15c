//! All metrics. A metric that also exists in etcd has the same name as in etcd.
//!
//! Each part of the server updates the fields of [`Metrics`] directly. Series with fixed labels are
//! looked up once at startup, because a lookup by label is too slow to repeat for every request.
//! Values that the node already tracks (revisions, sizes, indexes) aren't updated continuously.
//! Instead, the server's `http` module reads them at each scrape.

mod admission;
mod applied;
mod backup;
mod build;
mod bulk;
mod data;
mod families;
mod kinds;
mod peers;
mod process;
mod requests;
mod rpc;
mod server;
mod traffic;

pub use admission::AdmissionEvent;
pub use backup::Backup;
pub use data::{Disk, Lease, Mvcc, Watch};
pub use kinds::RequestKind;
pub use peers::Peers;
pub use process::Process;
pub use rpc::{CODES, Grpc, Method, Network};
pub use server::Server;
pub use traffic::{Bytes as PeerBytes, RemoteEnd, Traffic};

use applied::ApplyDurations;
use build::{Builder, Registry};
use parking_lot::Mutex;
use prometheus::{IntCounterVec, IntGauge, TextEncoder, core::Collector};
use std::{ops::Deref, sync::Arc, time::Duration};
use sternpost_config::MetricsLevel;
use sternpost_storage::{Applied, Entry};

/// The content type of Prometheus' text format, exactly as etcd sends it.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// A shared handle to all metrics.
#[derive(Clone)]
pub struct Metrics(Arc<Families>);

/// All metrics, by what they measure.
pub struct Families {
    /// The server: requests, proposals, leadership, health.
    pub server: Server,
    /// Keys and revisions.
    pub mvcc: Mvcc,
    /// The disk.
    pub disk: Disk,
    /// Leases.
    pub lease: Lease,
    /// Watchers.
    pub watch: Watch,
    /// Backups.
    pub backup: Backup,
    /// Calls by method.
    pub grpc: Grpc,
    /// Bytes and streams of client connections.
    pub network: Network,
    /// The other members.
    pub peers: Peers,
    /// Bytes sent to and received from the other members.
    pub traffic: Arc<Traffic>,
    /// This process.
    pub process: Process,
    applies: ApplyDurations,
    /// Scrapes, by HTTP status code.
    scrapes: IntCounterVec,
    scrapes_in_flight: IntGauge,
    scraping: Mutex<()>,
    registry: Registry,
}

impl Deref for Metrics {
    type Target = Families;

    fn deref(&self) -> &Families {
        &self.0
    }
}

impl Families {
    /// Counts a batch of applied entries. `outcomes` omits entries that were already applied.
    pub fn chunk_applied(&self, entries: &[Entry], outcomes: &[Applied], took: Duration) {
        self.applies.count(&self.mvcc, entries, outcomes, took);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new(MetricsLevel::Basic)
    }
}

impl Metrics {
    /// Creates and registers all metrics.
    pub fn new(level: MetricsLevel) -> Self {
        let registry = Registry::default();
        let add = Builder(&registry);
        data::register_unsupported(&add);
        add.collector(admission::family());
        let (network, server) = (Network::new(&add), Server::new(&add));
        let extensive = level == MetricsLevel::Extensive;
        let families = Families {
            mvcc: Mvcc::new(&add),
            disk: Disk::new(&add),
            lease: Lease::new(&add),
            watch: Watch::new(&add),
            backup: Backup::new(&add),
            grpc: Grpc::new(&add, &network, &server.slow_apply, extensive),
            network,
            server,
            peers: Peers::new(&add),
            traffic: Arc::default(),
            process: Process::new(&add),
            applies: add.collector(ApplyDurations::new()),
            scrapes: add.counters(
                "promhttp_metric_handler_requests_total",
                "Scrapes, by HTTP code.",
                &["code"],
            ),
            scrapes_in_flight: add.gauge(
                "promhttp_metric_handler_requests_in_flight",
                "Scrapes in progress.",
            ),
            scraping: Mutex::default(),
            registry,
        };
        for code in ["200", "500", "503"] {
            families.scrapes.with_label_values(&[code]).inc_by(0);
        }
        Self(Arc::new(families))
    }

    /// Registers a metric that another module owns and updates.
    pub fn add(&self, metric: &(impl Collector + Clone + 'static)) {
        Builder(&self.registry).collector(metric.clone());
    }

    /// The name, type, labels and help text of each registered metric.
    pub fn describe_all(&self) -> Vec<[String; 4]> {
        self.registry.describe_all()
    }

    /// Renders all metrics in text format. It first calls `mirror`, which copies the node's state
    /// into gauges. Concurrent scrapes wait for their turn.
    pub fn text(&self, mirror: impl FnOnce()) -> String {
        self.scrapes_in_flight.inc();
        let _guard = self.scraping.lock();
        mirror();
        self.process.read();
        let text = TextEncoder.encode_to_string(&self.registry.scraped.gather());
        self.scrapes_in_flight.dec();
        self.scrapes.with_label_values(&["200"]).inc();
        text.expect("gathered families have a name and samples")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_appear_with_their_first_observation() {
        let metrics = Metrics::default();
        let has = |name: &str| {
            metrics
                .registry
                .scraped
                .gather()
                .iter()
                .any(|family| family.name() == name)
        };
        assert!(!has("etcd_server_request_duration_seconds"));
        metrics
            .server
            .request_duration
            .observe(RequestKind::Put, true, Duration::from_millis(1));
        assert!(has("etcd_server_request_duration_seconds"));
    }

    /// Users' dashboards and alerts depend on the metric names of the releases, up to afb52450.
    #[test]
    fn no_released_metric_is_missing() {
        let metrics = Metrics::new(MetricsLevel::Extensive);
        for name in include_str!("../testdata/metrics-released.txt").lines() {
            let other = IntGauge::new(name, "A second metric with this name.").unwrap();
            // Registering a duplicate name fails, so an error proves that the metric exists.
            let added = metrics.registry.scraped.register(Box::new(other));
            assert!(added.is_err(), "{name}");
        }
    }

    #[test]
    fn all_methods_are_registered_at_startup() {
        let metrics = Metrics::default();
        let put = metrics.grpc.method("/etcdserverpb.KV/Put").unwrap();
        assert!(!put.streams && put.handling.is_none());
        assert!(
            metrics
                .grpc
                .method("/etcdserverpb.Watch/Watch")
                .unwrap()
                .streams
        );
        assert!(
            metrics.grpc.has_service("v3lockpb.Lock") && !metrics.grpc.has_service("etcdserverpb")
        );
    }
}
