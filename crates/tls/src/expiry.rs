//! The metrics for the expiry times of certificates and of their CAs.

use super::{reloader::TlsReloader, settings::Side};
use prometheus::{
    IntGauge, Opts,
    core::{Collector, Desc},
    proto::MetricFamily,
};
use std::sync::Arc;

const GAUGES: [(&str, &str); 2] = [
    (
        "sternpost_tls_certificate_expiry_timestamp_seconds",
        "When the certificate in use expires, in seconds since 1970.",
    ),
    (
        "sternpost_tls_ca_expiry_timestamp_seconds",
        "The earliest expiry of a CA in this member's certificate chain, in seconds since 1970. If all trusted CAs expire before that, it is when the last of them expires.",
    ),
];

/// The gauges for the files of clients or of members.
#[derive(Clone)]
pub struct ExpiryGauges {
    reloader: Arc<TlsReloader>,
    gauges: [IntGauge; 2],
}

impl ExpiryGauges {
    pub(crate) fn new(reloader: Arc<TlsReloader>, side: Side) -> Self {
        let side = match side {
            Side::Clients => "client",
            Side::Members => "peer",
        };
        let gauges = Self::gauges(side);
        Self { reloader, gauges }
    }

    /// The gauges without values, for one value of the label `side`.
    pub fn gauges(side: &str) -> [IntGauge; 2] {
        GAUGES.map(|(name, help)| {
            let gauge = IntGauge::with_opts(Opts::new(name, help).const_label("side", side));
            gauge.expect("its name and label are well-formed")
        })
    }

    /// The expiry times of the certificate and of its CA, in seconds since 1970.
    pub fn times(&self) -> [Option<i64>; 2] {
        // Members keep their connections, so no handshake may load a renewed file for months.
        let state = self.reloader.check_soon();
        [state.expires(), state.authority_expires()]
    }
}

impl Collector for ExpiryGauges {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let known = self
            .gauges
            .iter()
            .zip(self.times())
            .filter_map(|(gauge, at)| {
                gauge.set(at?);
                Some(gauge.collect())
            });
        known.flatten().collect()
    }
}
