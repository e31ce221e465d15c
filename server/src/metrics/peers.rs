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
        /// 1 if the member answered the last probe or has called this member since.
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
        /// Snapshots that are being sent to a member.
        states_leaving: gauges("etcd_network_snapshot_send_inflights_total", &["To"]);
        /// Snapshots that a member has received and installed.
        states_sent: counters("etcd_network_snapshot_send_success", &["To"]);
        /// Failed transfers of a snapshot to a member.
        states_not_sent: counters("etcd_network_snapshot_send_failures", &["To"]);
        /// Duration until a member has received and installed a snapshot.
        state_sending: histograms("etcd_network_snapshot_send_total_duration_seconds", &["To"], Buckets::Doubling(0.1, 10));
        /// Snapshots that are being received from a member.
        states_coming: gauges("etcd_network_snapshot_receive_inflights_total", &["From"]);
        /// Snapshots received from a member and installed.
        states_received: counters("etcd_network_snapshot_receive_success", &["From"]);
        /// Failed transfers of a snapshot from a member.
        states_not_received: counters("etcd_network_snapshot_receive_failures", &["From"]);
        /// Duration of receiving a snapshot from a member and installing it.
        state_receiving: histograms("etcd_network_snapshot_receive_total_duration_seconds", &["From"], Buckets::Doubling(0.1, 10));
    }
}

/// The metrics of snapshots in one direction.
struct SnapshotMetrics<'a> {
    under_way: &'a IntGaugeVec,
    arrived: &'a IntCounterVec,
    given_up: &'a IntCounterVec,
    took: &'a HistogramVec,
    /// The other member.
    member: String,
}

impl Peers {
    fn states(&self, way: TransferDirection) -> SnapshotMetrics<'_> {
        match way {
            TransferDirection::To(id) => SnapshotMetrics {
                under_way: &self.states_leaving,
                arrived: &self.states_sent,
                given_up: &self.states_not_sent,
                took: &self.state_sending,
                member: format!("{id:x}"),
            },
            TransferDirection::From(id) => SnapshotMetrics {
                under_way: &self.states_coming,
                arrived: &self.states_received,
                given_up: &self.states_not_received,
                took: &self.state_receiving,
                member: format!("{id:x}"),
            },
        }
    }

    /// Counts the start of a snapshot transfer.
    pub fn snapshot_started(&self, way: TransferDirection) {
        let states = self.states(way);
        states.under_way.with_label_values(&[&states.member]).inc();
    }

    /// Counts the end of a snapshot transfer: `took` is its duration, or `None` if it failed.
    pub fn snapshot_finished(&self, way: TransferDirection, took: Option<Duration>) {
        let states = self.states(way);
        let member = [&states.member];
        states.under_way.with_label_values(&member).dec();
        match took {
            Some(took) => {
                states.arrived.with_label_values(&member).inc();
                let seconds = states.took.with_label_values(&member);
                seconds.observe(took.as_secs_f64());
            }
            None => states.given_up.with_label_values(&member).inc(),
        }
    }
}
