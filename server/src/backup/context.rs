//! What all backup tasks need from the member.

use crate::{cluster::BackupDuty, read::Reader, write::propose::Proposer};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use sternpost_backup::{BackupPlan, Times};
use tokio_util::sync::CancellationToken;

/// How often the tasks look for work. The times in the archive are only this precise.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The parts of the member that the backup thread uses.
pub struct Context {
    pub plan: BackupPlan,
    pub reader: Arc<Reader>,
    pub proposer: Arc<Proposer>,
    pub duty: Arc<BackupDuty>,
    pub times: Mutex<Times>,
    /// Cancelled once the member has applied its last entry.
    pub node_stopped: CancellationToken,
}

impl Context {
    /// Whether this member should take backups now. A member on an older copy may be its own
    /// leader, so the leader's assignment is not enough.
    pub fn has_duty(&self) -> bool {
        self.duty.is_ours() && self.reader.member.role.may_act()
    }

    /// Whether all members have the same digest for a state, which they don't in mixed mode.
    pub fn has_common_digests(&self) -> bool {
        let view = self.reader.member.node.reads().view();
        view.digest_is_comparable()
    }

    /// The interval of the archive; `None` while there are only full backups. The archive links
    /// states by their digests, so it waits for the end of mixed mode.
    pub fn archive_every(&self) -> Option<Duration> {
        self.plan
            .archive_every
            .filter(|_| self.has_common_digests())
    }

    /// How often the tasks look for work.
    pub fn poll_interval(&self) -> Duration {
        let interval = self.plan.archive_every.map(|every| every / 5);
        interval.map_or(POLL_INTERVAL_MAX, |it| {
            it.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
        })
    }
}
