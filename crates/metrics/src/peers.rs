//! `etcd_network_*`: connections and snapshots between members.

use super::{
    build::{Buckets, Builder},
    families::families,
};
use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};
use std::time::Duration;
use sternpost_raft::TransferDirection;

families! {
    /// Connections and snapshots between this member and the others.
    Peers {
        /// 1 if the remote member answered the last probe, or has contacted this member since that probe.
        active: gauges("etcd_network_active_peers", &["Local", "Remote"]);
        /// Lost connections to a member.
        disconnected: counters("etcd_network_disconnected_peers_total", &["Local", "Remote"]);
        /// Bytes sent to a member.
        sent_bytes: counters("etcd_network_peer_sent_bytes_total", &["To"]);
        /// Bytes received from a member.
        received_bytes: counters("etcd_network_peer_received_bytes_total", &["From"]);
        /// Failed probes of a member.
        sent_failures: counters("etcd_network_peer_sent_failures_total", &["To"]);
        /// Round-trip time of a probe to a member, on a connection used only for probes.
        round_trip: histograms("etcd_network_peer_round_trip_time_seconds", &["To"], Buckets::Doubling(0.0001, 16));
        /// Seconds since a learner was last up to date with this member. The value keeps growing while the learner is unreachable.
        learner_lag: gauges("sternpost_learner_lag_seconds", &["To"]);
        /// Snapshots that are being sent to a member.
        snapshots_sending: gauges("etcd_network_snapshot_send_inflights_total", &["To"]);
        /// Snapshots that this member has sent and the other member has installed.
        snapshots_sent: counters("etcd_network_snapshot_send_success", &["To"]);
        /// Failed transfers of a snapshot to a member.
        snapshot_send_failures: counters("etcd_network_snapshot_send_failures", &["To"]);
        /// Duration of sending a snapshot, until the other member has installed it.
        snapshot_send_duration: histograms("etcd_network_snapshot_send_total_duration_seconds", &["To"], Buckets::Doubling(0.1, 10));
        /// Snapshots that are being received from a member.
        snapshots_receiving: gauges("etcd_network_snapshot_receive_inflights_total", &["From"]);
        /// Snapshots received from a member and installed.
        snapshots_received: counters("etcd_network_snapshot_receive_success", &["From"]);
        /// Failed transfers of a snapshot from a member.
        snapshot_receive_failures: counters("etcd_network_snapshot_receive_failures", &["From"]);
        /// Duration of receiving a snapshot from a member and installing it.
        snapshot_receive_duration: histograms("etcd_network_snapshot_receive_total_duration_seconds", &["From"], Buckets::Doubling(0.1, 10));
    }
}

/// The metrics of snapshots in one direction.
struct SnapshotMetrics<'a> {
    in_flight: &'a IntGaugeVec,
    succeeded: &'a IntCounterVec,
    failed: &'a IntCounterVec,
    took: &'a HistogramVec,
    /// The other member.
    member: String,
}

impl Peers {
    fn snapshots(&self, direction: TransferDirection) -> SnapshotMetrics<'_> {
        match direction {
            TransferDirection::To(id) => SnapshotMetrics {
                in_flight: &self.snapshots_sending,
                succeeded: &self.snapshots_sent,
                failed: &self.snapshot_send_failures,
                took: &self.snapshot_send_duration,
                member: format!("{id:x}"),
            },
            TransferDirection::From(id) => SnapshotMetrics {
                in_flight: &self.snapshots_receiving,
                succeeded: &self.snapshots_received,
                failed: &self.snapshot_receive_failures,
                took: &self.snapshot_receive_duration,
                member: format!("{id:x}"),
            },
        }
    }

    /// Counts the start of a snapshot transfer.
    pub fn snapshot_started(&self, direction: TransferDirection) {
        let snapshots = self.snapshots(direction);
        snapshots
            .in_flight
            .with_label_values(&[&snapshots.member])
            .inc();
    }

    /// Counts the end of a snapshot transfer: `took` is its duration, or `None` if it failed.
    pub fn snapshot_finished(&self, direction: TransferDirection, took: Option<Duration>) {
        let snapshots = self.snapshots(direction);
        let member = [&snapshots.member];
        snapshots.in_flight.with_label_values(&member).dec();
        match took {
            Some(took) => {
                snapshots.succeeded.with_label_values(&member).inc();
                let seconds = snapshots.took.with_label_values(&member);
                seconds.observe(took.as_secs_f64());
            }
            None => snapshots.failed.with_label_values(&member).inc(),
        }
    }
}
