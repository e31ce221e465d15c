//! The state of the other members, taken from their responses to probes.

use crate::unix_millis;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use sternpost_process::logging::redact_address;
use sternpost_proto::{
    internal::ProbeResponse,
    sternpostpb::{MemberState, ReportResponse},
};
use sternpost_storage::ReadView;

/// The state and the last backup time of each member that answered the most recent probe.
#[derive(Default)]
pub struct PeerStates(Mutex<BTreeMap<u64, (MemberState, i64)>>);

impl PeerStates {
    /// Records a finished probe. `applied` is this member's applied index when the probe began.
    pub fn record(&self, id: u64, answer: Option<&ProbeResponse>, took: Duration, applied: u64) {
        let Some(answer) = answer else {
            return drop(self.0.lock().remove(&id));
        };
        let mut state = MemberState {
            is_reachable: true,
            version: answer.version.clone(),
            round_trip_micros: took.as_micros() as u64,
            ..MemberState::default()
        };
        if !answer.version.is_empty() {
            state.lag = applied.saturating_sub(answer.applied_index);
            state.clock_skew_millis = unix_millis()
                .abs_diff(answer.unix_millis)
                .saturating_sub(took.as_millis() as u64);
        }
        self.0
            .lock()
            .insert(id, (state, answer.last_backup_unix_secs));
    }

    /// Adds the state of every member to `report`, and sets the report's last backup time to the
    /// newest that any member has reported.
    pub fn describe(&self, view: &ReadView, report: &mut ReportResponse) {
        let states = self.0.lock();
        for (id, record) in view.members() {
            let (mut state, last_backup) = states.get(&id.0).cloned().unwrap_or_default();
            if id.0 == report.member_id {
                (state.is_reachable, state.version) = (true, sternpost_config::version::build());
            }
            report.last_backup_unix_secs = report.last_backup_unix_secs.max(last_backup);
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
