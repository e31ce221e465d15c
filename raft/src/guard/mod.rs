//! The guard: decides which messages of other members this one believes, and whether its own data
//! may take part in consensus.
//!
//! Raft assumes that no member forgets anything, and that a term has one leader. Backups, reverted
//! disks and clones break both assumptions, so each message passes the guard before raft sees it.
//! docs/internals/guard.md lists the messages, their checks and their tests.
//!
//! - `messages`: one method for each kind of message. `refusal`: the reasons, with their remedies.
//! - `history`: whether two members have one history. `caller`: the origin of a call.
//! - `acknowledged`, `permit`, `older_copy`: whether this member has lost acknowledged data.
//! - `takeover`: whether its data is older than etcd's. `restored`: whether another's is from before
//!   a restore.
//! - `founding`: whether two logs began alike, which terms without IDs can't show.
//!
//! Only [`Guard::stop`] stops the member.

pub(crate) mod acknowledged;
mod caller;
mod founding;
pub(crate) mod history;
mod messages;
mod older_copy;
mod permit;
mod refusal;
mod restored;
mod takeover;

pub(crate) use self::{
    acknowledged::Acknowledgements, older_copy::DataLocation, permit::ConsensusPermit,
    refusal::Refusal,
};
pub use self::{
    caller::{Caller, PROTOCOL_MAX, PROTOCOL_MIN},
    founding::Founding,
};

use self::refusal::REMOVER_LACKS_WRITES;
use crate::{
    status::FaultReporter,
    types::{Acknowledged, Identity, LogId, OpenError},
    wal::LogStore,
};
use parking_lot::Mutex;
use std::{sync::Arc, time::UNIX_EPOCH};
use sternpost_proto::internal::History;
use sternpost_storage::ReadHandle;
use tokio::sync::{Notify, watch};

/// The parts of the node that the guard uses.
pub(crate) struct GuardParts {
    pub(crate) identity: Identity,
    pub(crate) reads: ReadHandle,
    pub(crate) log: LogStore,
    pub(crate) place: DataLocation,
    pub(crate) faults: FaultReporter,
    /// Whether the cluster may have etcd members.
    pub(crate) is_mixed: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Checks the messages of other members.
pub struct Guard {
    parts: GuardParts,
    pub(crate) permit: Arc<ConsensusPermit>,
    /// The last term and entry that each other member has acknowledged.
    pub(crate) acknowledged: Arc<Acknowledgements>,
    /// Changes whenever a leader is refused for its history. `consensus::minority` finds out which
    /// side has the quorum.
    pub(crate) foreign_leader: watch::Sender<()>,
    /// Tells this process from others that have copies of its data.
    pub(crate) started_unix_nanos: u64,
    /// True while the start looks for another cluster on this one's hosts.
    pub may_have_rival: watch::Sender<bool>,
    /// True once the start has found that neither this member nor that cluster may serve.
    pub stops_rival: watch::Sender<bool>,
    /// Notified once the marker of a rollback is set.
    pub rolled_back: Notify,
    /// The last commit that a leader has named. This member's log may lack the entry.
    heard_commit: Mutex<Option<LogId>>,
    /// The refusals of other histories that were logged.
    reported: Mutex<Vec<Refusal>>,
}

/// A caller may claim any ID, so the number of logged refusals needs a limit.
const REPORTED_MAX: usize = 64;

impl Guard {
    pub(crate) fn new(parts: GuardParts) -> Self {
        let applied = parts.reads.view().applied();
        let unapplied = applied.map_or(0, |mark| mark.index + 1);
        if let Err(error) = parts.log.load_term_starts(unapplied) {
            parts.faults.raise(&format!("raft log: {error}"));
        }
        Self {
            parts,
            permit: Arc::default(),
            acknowledged: Arc::default(),
            foreign_leader: watch::Sender::default(),
            started_unix_nanos: UNIX_EPOCH.elapsed().map_or(0, |it| it.as_nanos() as u64),
            may_have_rival: watch::Sender::default(),
            stops_rival: watch::Sender::default(),
            rolled_back: Notify::new(),
            heard_commit: Mutex::default(),
            reported: Mutex::default(),
        }
    }

    /// This member's history. Empty while the cluster may have etcd members, which drop the IDs.
    pub fn history(&self) -> History {
        if (self.parts.is_mixed)() {
            return History::default();
        }
        // In this order, a term that is being applied is in at least one list.
        let mut logged = self.parts.log.term_starts();
        let stored = self.parts.reads.view().term_history();
        logged.retain(|start| stored.applied.last().is_none_or(|it| it.last < start.first));
        History {
            logged,
            inherited: Vec::new(),
            ..stored
        }
    }

    /// How this member's log began.
    pub fn origin(&self) -> Founding {
        founding::origin(&self.parts)
    }

    /// Whether this member has applied writes since its history has left `theirs`.
    pub fn has_writes_missing_from(&self, theirs: &History) -> bool {
        history::has_writes_missing_from(&self.history(), theirs)
    }

    /// Stops a removed member that would otherwise retire writes that its remover lacks.
    ///
    /// If it still lists a remover, later starts fail too, or its peers could serve with it while that
    /// remover is down. A remover that it has removed itself is a leftover, and stops only this run.
    pub fn stop_instead_of_retiring(&self, removers: &[u64]) {
        let view = self.parts.reads.view();
        let mut listed = view.members().iter();
        if listed.any(|(id, _)| removers.contains(&id.0)) {
            self.mark_rival(REMOVER_LACKS_WRITES);
        }
        self.stop(Refusal::RemoverLacksWrites);
    }

    /// Keeps later starts from serving beside another cluster.
    pub fn mark_rival(&self, cause: &str) {
        self.parts.place.mark_rival(cause);
    }

    /// Stops this member, with the refusal as the error for the operator.
    pub(crate) fn stop(&self, refusal: Refusal) -> Refusal {
        self.permit.refuse();
        self.parts.faults.raise(&refusal.to_string());
        Refusal::Stopped(Box::new(refusal))
    }

    /// Stops this member, because its data ends at `own` although it has acknowledged more.
    pub(crate) fn stop_older_copy(&self, own: Acknowledged, acknowledged: Acknowledged) -> Refusal {
        self.stop(self.parts.place.mark_stale(own, acknowledged))
    }

    /// Records that this member goes on although it was rolled back. That must precede its first new
    /// entry, after which a restart would find the data up to date.
    pub(crate) fn record_rollback(&self) -> Option<()> {
        let marked = self.parts.place.mark_rollback();
        self.rolled_back.notify_one();
        let failed = |error: OpenError| self.parts.faults.raise(&error.to_string());
        marked.map_err(failed).ok()
    }

    /// Removes the mark of an earlier run, because this member has all entries that still exist.
    pub(crate) fn lift_earlier_refusal(&self) {
        if !self.permit.take_earlier_refusal() {
            return;
        }
        match self.parts.place.accept() {
            Ok(()) => tracing::warn!(
                "startup check: this member was rolled back, and continues with the newest data that any voter has"
            ),
            Err(error) => self.parts.faults.raise(&error.to_string()),
        }
    }

    /// Logs a refusal once, because the refused member keeps calling.
    fn report(&self, refusal: Refusal) -> Refusal {
        let mut reported = self.reported.lock();
        if reported.len() < REPORTED_MAX && !reported.contains(&refusal) {
            tracing::error!("{refusal}");
            reported.push(refusal.clone());
        }
        refusal
    }
}
