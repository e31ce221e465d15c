//! The state of the other members, taken from their responses to probes.

use crate::unix_millis;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::Duration,
};
use sternpost_process::logging::redact_address;
use sternpost_proto::{
    internal::ProbeResponse,
    sternpostpb::{MemberState, ReportResponse},
};
use sternpost_storage::ReadView;

/// What this member knows about the others.
#[derive(Default)]
pub struct PeerStates {
    peers: Mutex<BTreeMap<u64, Peer>>,
    /// The time of the newest known backup. It outlasts the member that took the backup.
    last_backup_unix_secs: AtomicI64,
}

/// A member that has been probed.
#[derive(Default)]
struct Peer {
    state: MemberState,
    /// Its applied index in its last answer, if that had one.
    applied: Option<u64>,
}

impl PeerStates {
    /// Records a finished probe. `applied` is this member's applied index when the probe began.
    pub fn record(&self, id: u64, answer: Option<&ProbeResponse>, took: Duration, applied: u64) {
        let mut peers = self.peers.lock();
        let peer = peers.entry(id).or_default();
        peer.state = MemberState::default();
        if let Some(answer) = answer {
            self.note_backup(answer.last_backup_unix_secs);
            peer.state.is_reachable = true;
            peer.state.version.clone_from(&answer.version);
            peer.state.round_trip_micros = took.as_micros() as u64;
            peer.applied = (!answer.version.is_empty()).then_some(answer.applied_index);
            if peer.applied.is_some() {
                peer.state.clock_skew_millis = unix_millis()
                    .abs_diff(answer.unix_millis)
                    .saturating_sub(took.as_millis() as u64);
            }
        }
        // For a member that no longer answers, this is an upper bound.
        peer.state.lag = peer.applied.map_or(0, |it| applied.saturating_sub(it));
    }

    /// Records the time of a full backup.
    pub fn note_backup(&self, unix_secs: i64) {
        self.last_backup_unix_secs.fetch_max(unix_secs, Relaxed);
    }

    /// Adds the state of every member to `report`, and sets the report's last backup time to the
    /// newest that is known.
    pub fn describe(&self, view: &ReadView, report: &mut ReportResponse) {
        let last_backup = self.last_backup_unix_secs.load(Relaxed);
        report.last_backup_unix_secs = report.last_backup_unix_secs.max(last_backup);
        let peers = self.peers.lock();
        for (id, record) in view.members() {
            let mut state = peers
                .get(&id.0)
                .map(|it| it.state.clone())
                .unwrap_or_default();
            if id.0 == report.member_id {
                (state.is_reachable, state.version) = (true, sternpost_config::version::build());
            }
            report.members.push(MemberState {
                id: id.0,
                name: record.name.clone(),
                client_urls: record
                    .client_urls
                    .iter()
                    .map(|url| redact_address(url))
                    .collect(),
                is_learner: record.is_learner,
                ..state
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backup_and_the_position_of_a_member_outlast_it() {
        let states = PeerStates::default();
        let answer = ProbeResponse {
            version: "1".to_owned(),
            applied_index: 90,
            last_backup_unix_secs: 7,
            ..ProbeResponse::default()
        };
        states.record(2, Some(&answer), Duration::ZERO, 100);
        states.record(2, None, Duration::ZERO, 150);
        let state = states.peers.lock()[&2].state.clone();
        assert_eq!((state.is_reachable, state.lag), (false, 60));
        assert_eq!(states.last_backup_unix_secs.load(Relaxed), 7);
    }
}
