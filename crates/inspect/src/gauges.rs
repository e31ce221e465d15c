//! Exports the largest prefixes and the most active clients as metrics.

use crate::prefix::is_group;
use prometheus::{GaugeVec, Opts};
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::UsageResponse;

const TOP: usize = 20;

/// `sternpost_usage_*`.
pub struct Gauges {
    pub prefixes: [GaugeVec; 6],
    pub clients: [GaugeVec; 5],
}

impl Default for Gauges {
    fn default() -> Self {
        let gauge = |label: &'static str| {
            move |(name, help): (&str, &str)| {
                let options = Opts::new(format!("sternpost_usage_{label}_{name}"), help);
                GaugeVec::new(options, &[label]).expect("the names are valid")
            }
        };
        let prefixes = [
            ("keys", "Current keys."),
            ("bytes", "Size of the current keys and values."),
            (
                "revisions",
                "Stored revisions of the keys under the prefix.",
            ),
            (
                "held_bytes",
                "Size of all stored revisions under the prefix.",
            ),
            ("write_rate", "Changes per second."),
            ("read_rate", "Range requests per second on this member."),
        ];
        let clients = [
            ("requests", "The client's calls since it was first seen."),
            ("errors", "Failed calls."),
            ("received_bytes", "Total size of the client's requests."),
            ("sent_bytes", "Total size of the responses to the client."),
            ("watches", "Open watches."),
        ];
        Self {
            prefixes: prefixes.map(gauge("prefix")),
            clients: clients.map(gauge("client")),
        }
    }
}

impl Gauges {
    pub fn show(&self, usage: &UsageResponse) {
        self.prefixes
            .iter()
            .chain(&self.clients)
            .for_each(GaugeVec::reset);
        let set = |gauges: &[GaugeVec], label: &str, values: &[f64]| {
            for (gauge, value) in gauges.iter().zip(values) {
                gauge.with_label_values(&[label]).set(*value);
            }
        };
        for it in usage
            .prefixes
            .iter()
            .filter(|it| is_group(&it.prefix))
            .take(TOP)
        {
            let sizes = [it.keys, it.bytes, it.revisions, it.held_bytes].map(|size| size as f64);
            let rates = [it.writes, it.reads]
                .map(|count| count as f64 * 1000. / usage.window_millis.max(1) as f64);
            set(
                &self.prefixes,
                &escape(&it.prefix),
                &[&sizes[..], &rates].concat(),
            );
        }
        for it in usage.clients.iter().take(TOP) {
            let totals = [
                it.requests,
                it.errors,
                it.received_bytes,
                it.sent_bytes,
                it.watches,
            ];
            set(&self.clients, &it.client, &totals.map(|total| total as f64));
        }
    }
}
