//! The metrics of mixed mode. A member that starts without it doesn't have them.

use crate::link::probe::Kind;
use prometheus::{IntGauge, IntGaugeVec, Opts};

/// The metrics, which the server registers.
#[derive(Clone)]
pub struct Metrics {
    /// 1 while the cluster may have etcd members.
    pub mode: IntGauge,
    /// 1 for each member, under the server that it runs.
    pub members: IntGaugeVec,
    /// When this member's HashKV last matched that of a majority.
    pub compared: IntGauge,
}

impl Default for Metrics {
    fn default() -> Self {
        let gauge = |name: &str, help: &str| IntGauge::new(name, help).expect("the name is valid");
        let members = Opts::new(
            "sternpost_mixed_member_info",
            "In mixed mode, whether each member ran etcd or Sternpost when it last answered.",
        );
        Self {
            mode: gauge(
                "sternpost_mixed_mode",
                "1 while the cluster may have etcd members.",
            ),
            members: IntGaugeVec::new(members, &["member", "kind"]).expect("the names are valid"),
            compared: gauge(
                "sternpost_mixed_hash_matched_timestamp_seconds",
                "When the hash of this member's data (HashKV) last matched that of a majority of the members, in seconds since 1970. Only in mixed mode.",
            ),
        }
    }
}

impl Metrics {
    pub(crate) fn set_members(&self, members: impl Iterator<Item = (u64, Kind)>) {
        self.members.reset();
        for (id, kind) in members {
            let kind = match kind {
                Kind::Unknown => "unknown",
                Kind::Etcd => "etcd",
                Kind::Refused(_) => "refused",
                Kind::Sternpost(_) => "sternpost",
            };
            self.members
                .with_label_values(&[&format!("{id:x}"), kind])
                .set(1);
        }
    }
}
