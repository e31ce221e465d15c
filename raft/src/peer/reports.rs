//! The followers' latest responses to heartbeats, by which a leader chooses its successor.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use sternpost_proto::internal as pb;
use tokio::time::Instant;

/// One member's response to a heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report {
    /// When the heartbeat was sent.
    pub(crate) asked_at: Instant,
    /// The member's disk writes are stalled.
    pub(crate) is_stuck: bool,
    /// `None` if the member runs etcd, or a version without leader priorities.
    pub(crate) status: Option<pb::FollowerStatus>,
}

/// The latest report of each member.
#[derive(Debug, Default)]
pub(crate) struct Reports(Mutex<BTreeMap<u64, Report>>);

impl Reports {
    pub(crate) fn note(&self, member: u64, report: Report) {
        self.0.lock().insert(member, report);
    }

    /// Drops the report of a member that has failed to take over the leadership.
    pub(crate) fn forget(&self, member: u64) {
        self.0.lock().remove(&member);
    }

    pub(crate) fn of(&self, member: u64) -> Option<Report> {
        self.0.lock().get(&member).copied()
    }
}
