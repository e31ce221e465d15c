//! What a leader knows about its followers: their latest responses to heartbeats, by which it
//! chooses its successor, and whether they serve clients.

use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use sternpost_proto::internal as pb;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

/// A member counts as having clients for this long after a call for one of them.
const CLIENTS_STAY: Duration = Duration::from_secs(1);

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
pub(crate) struct Reports {
    reports: Mutex<BTreeMap<u64, Report>>,
    /// When each member last forwarded a proposal or asked for a read index.
    called_at: Mutex<BTreeMap<u64, Instant>>,
    called: Notify,
}

impl Reports {
    pub(crate) fn note(&self, member: u64, report: Report) {
        self.reports.lock().insert(member, report);
    }

    /// Drops the report of a member that has failed to take over the leadership.
    pub(crate) fn forget(&self, member: u64) {
        self.reports.lock().remove(&member);
    }

    pub(crate) fn of(&self, member: u64) -> Option<Report> {
        self.reports.lock().get(&member).copied()
    }

    /// Records a call after which a client of `member` waits for a commit.
    pub(in crate::peer) fn note_call(&self, member: u64) {
        self.called_at.lock().insert(member, Instant::now());
        self.called.notify_waiters();
    }

    /// Completes with the next [`Self::note_call`] for any member.
    pub(in crate::peer) fn next_call(&self) -> Notified<'_> {
        self.called.notified()
    }

    /// Whether the member is known to have no client that waits for commits.
    pub(in crate::peer) fn has_no_clients(&self, member: u64) -> bool {
        let status = self.of(member).and_then(|report| report.status);
        let called_at = self.called_at.lock().get(&member).copied();
        status.is_some_and(|it| it.has_no_waiters)
            && called_at.is_none_or(|it| it.elapsed() > CLIENTS_STAY)
    }
}
