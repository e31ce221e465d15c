//! This member's side of leadership transfers: the status that it reports to its leader, and
//! whether a client's MoveLeader overrides the priorities.

use crate::types::LeaderPreference;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use sternpost_proto::internal as pb;
use tokio::time::Instant;

/// Whether this member wants to lead.
pub(crate) struct Candidacy {
    preference: LeaderPreference,
    started: Instant,
    is_stopping: AtomicBool,
    /// The last term in which this member has stepped down.
    stepped_down: AtomicU64,
    /// The last term for which this member has campaigned early.
    early_term: AtomicU64,
    /// When a client last chose this member as the leader.
    chosen_at: Mutex<Option<Instant>>,
    /// The number of MoveLeader calls in progress on this member.
    moves: AtomicUsize,
}

/// Marks a MoveLeader call as in progress, until it is dropped.
pub(crate) struct MoveInProgress<'a>(&'a Candidacy);

impl Candidacy {
    pub(crate) fn new(preference: LeaderPreference) -> Self {
        Self {
            preference,
            started: Instant::now(),
            is_stopping: AtomicBool::new(false),
            stepped_down: AtomicU64::new(0),
            early_term: AtomicU64::new(0),
            chosen_at: Mutex::new(None),
            moves: AtomicUsize::new(0),
        }
    }

    pub(crate) fn priority(&self) -> i64 {
        self.preference.priority
    }

    /// The status for the response to a heartbeat.
    pub(crate) fn status(
        &self,
        applied: u64,
        room: pb::Room,
        has_no_waiters: bool,
    ) -> pb::FollowerStatus {
        let uptime = self.started.elapsed();
        pb::FollowerStatus {
            priority: self.preference.priority,
            is_stopping: self.is_withdrawn(),
            uptime_millis: u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX),
            applied,
            room: room.into(),
            has_no_waiters,
        }
    }

    /// From now on, the status asks the leader to choose another successor.
    pub(crate) fn withdraw(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    /// Records that the campaign for `term` is an early election, which openraft takes for a transfer.
    pub(crate) fn campaign_early(&self, term: u64) {
        self.early_term.store(term, Relaxed);
    }

    pub(crate) fn campaigns_early(&self, term: u64) -> bool {
        self.early_term.load(Relaxed) == term
    }

    /// Records that this member has given up `term`, which openraft still leads.
    pub(crate) fn step_down(&self, term: u64) {
        self.stepped_down.store(term, Relaxed);
    }

    pub(crate) fn has_stepped_down(&self, term: u64) -> bool {
        self.stepped_down.load(Relaxed) == term
    }

    /// Records that a client has chosen this member as the leader.
    pub(crate) fn note_chosen(&self) {
        *self.chosen_at.lock() = Some(Instant::now());
    }

    pub(crate) fn begin_move(&self) -> MoveInProgress<'_> {
        self.moves.fetch_add(1, Relaxed);
        MoveInProgress(self)
    }

    /// Whether a client is moving the leadership to another member.
    pub(crate) fn is_moving(&self) -> bool {
        self.moves.load(Relaxed) > 0
    }

    /// Whether a client's choice of the leader currently overrides the priorities.
    pub(crate) fn is_overridden(&self) -> bool {
        let chosen_at = *self.chosen_at.lock();
        let hold = self.preference.move_leader_hold;
        self.is_moving() || chosen_at.is_some_and(|at| at.elapsed() < hold)
    }
}

impl Drop for MoveInProgress<'_> {
    fn drop(&mut self) {
        self.0.moves.fetch_sub(1, Relaxed);
    }
}
