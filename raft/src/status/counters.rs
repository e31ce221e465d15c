//! The node's counters and flags, which any thread can read.
//!
//! Reading them never waits and takes no lock, because admission control, response headers and
//! reads use them for each request.

use super::{lease_entries::LeaseEntries, writing::WriteTracker};
use crate::types::ProposeError;
use parking_lot::Mutex;
use std::{
    sync::{
        LazyLock,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

/// The maximum number of committed but unapplied entries. Above it, new proposals are refused,
/// because their responses would come too late anyway. etcd has the same limit.
pub const BACKLOG_MAX: u64 = 5_000;

/// The maximum number of this member's proposals in flight. Without a quorum nothing is committed,
/// so `BACKLOG_MAX`, which counts only committed entries, would not bound the proposals.
const IN_FLIGHT_MAX: usize = 65_536;

/// The maximum total size of the proposals in flight. With etcd's request limit of 1.5 MiB,
/// `IN_FLIGHT_MAX` alone would allow 96 GiB.
const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;

const RUNNING: u8 = 0;
const STOPPING: u8 = 1;
const FAILED: u8 = 2;

/// The node's counters and flags.
#[derive(Debug, Default)]
pub(crate) struct NodeCounters {
    state: AtomicU8,
    /// openraft's index plus one, so that 0 means none. `applied` uses the same encoding.
    committed: AtomicU64,
    applied: AtomicU64,
    term: AtomicU64,
    in_flight: AtomicUsize,
    in_flight_bytes: AtomicUsize,
    sole_leader: AtomicBool,
    /// See [`NodeCounters::set_confirmed`]; 0 for never.
    confirmed_us: AtomicU64,
    lease_entries: LeaseEntries,
    /// How many callers have disabled `sole_leader`. The lock is held while `sole_leader` changes.
    sole_blockers: Mutex<usize>,
    stalled: AtomicBool,
    applying: WriteTracker,
    full_disk_failures: AtomicU64,
    /// See [`NodeCounters::set_last_tick`]; 0 for never.
    last_tick_us: AtomicU64,
}

impl NodeCounters {
    /// Whether a proposal may be made now.
    pub(crate) fn admit(&self) -> Result<(), ProposeError> {
        if self.state.load(Ordering::Acquire) != RUNNING {
            return Err(ProposeError::Stopped);
        }
        let over = self.has_backlog()
            || self.in_flight.load(Ordering::Relaxed) >= IN_FLIGHT_MAX
            || self.in_flight_bytes.load(Ordering::Relaxed) >= IN_FLIGHT_BYTES_MAX;
        if over {
            Err(ProposeError::Overloaded)
        } else {
            Ok(())
        }
    }

    /// Whether too many committed entries are waiting to be applied.
    pub(crate) fn has_backlog(&self) -> bool {
        self.committed().saturating_sub(self.applied()) > BACKLOG_MAX
    }

    /// Whether the node accepts requests.
    pub(crate) fn is_running(&self) -> bool {
        self.state.load(Ordering::Acquire) == RUNNING
    }

    /// Whether a fault has stopped this node.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.load(Ordering::Acquire) == FAILED
    }

    /// Stops the node after a fault: nothing is accepted or acknowledged any more. Returns whether
    /// this is the first fault.
    pub(crate) fn fail(&self) -> bool {
        self.state.swap(FAILED, Ordering::AcqRel) != FAILED
    }

    /// Stops accepting requests. A failed node stays failed.
    pub(crate) fn stop(&self) {
        let _ = self
            .state
            .compare_exchange(RUNNING, STOPPING, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Counts a batch of new proposals as in flight.
    pub(crate) fn add_in_flight(&self, proposals: usize, bytes: usize) {
        self.in_flight.fetch_add(proposals, Ordering::Relaxed);
        self.in_flight_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes answered proposals from the in-flight counts. Any code that takes a proposal's reply
    /// channel must call this.
    pub(crate) fn remove_in_flight(&self, proposals: usize, bytes: usize) {
        self.in_flight.fetch_sub(proposals, Ordering::Relaxed);
        self.in_flight_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// The total size of the proposals in flight.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes.load(Ordering::Relaxed)
    }

    /// The number of committed entries.
    pub(crate) fn committed(&self) -> u64 {
        // A leader that is the only member may apply an entry before openraft reports that it is
        // committed.
        self.committed.load(Ordering::Acquire).max(self.applied())
    }

    /// The number of applied entries.
    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Records that the entries up to openraft's `index` are committed.
    pub(crate) fn set_committed(&self, index: u64) {
        self.committed.store(index + 1, Ordering::Release);
    }

    /// Records that the entries up to openraft's `index` are applied and can be read.
    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.store(index + 1, Ordering::Release);
    }

    /// The current term.
    pub(crate) fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// Sets the current term. A confirmation counts only in its own term.
    pub(crate) fn set_term(&self, term: u64) {
        if term != self.term() {
            self.set_confirmed(0);
            self.term.store(term, Ordering::Release);
        }
    }

    /// Whether this member is the leader and the cluster has no other member, not even a learner.
    /// This member must also have applied the first entry of its term, and the entry that made it
    /// the only member. In that state, no other member can have acknowledged an entry that this
    /// member has not applied.
    pub(crate) fn is_sole_leader(&self) -> bool {
        self.sole_leader.load(Ordering::Acquire)
    }

    /// Sets whether this member is the sole leader; the flag stays false while `block_sole` is
    /// in effect. Calls `on_set` with the new value before releasing the lock.
    pub(crate) fn set_sole_leader(&self, sole: bool, on_set: impl FnOnce(bool)) {
        let sole_blockers = self.sole_blockers.lock();
        let sole = sole && *sole_blockers == 0;
        self.sole_leader.store(sole, Ordering::Release);
        on_set(sole);
    }

    /// Disables the shortcuts of a sole leader, such as reads without a barrier. Must be called
    /// before a second member is added to the cluster. Calls nest: the shortcuts stay disabled
    /// until each call is matched by [`NodeCounters::unblock_sole`].
    pub(crate) fn block_sole(&self, on_set: impl FnOnce(bool)) {
        let mut sole_blockers = self.sole_blockers.lock();
        *sole_blockers += 1;
        self.sole_leader.store(false, Ordering::Release);
        on_set(false);
    }

    /// Undoes one call to `block_sole`. `LeadershipTracker` then decides from openraft's metrics
    /// whether to enable the shortcuts again.
    pub(crate) fn unblock_sole(&self) {
        let mut sole_blockers = self.sole_blockers.lock();
        *sole_blockers = sole_blockers.saturating_sub(1);
    }

    /// Records that a quorum has responded to messages sent at `at_us` (see `now_us`).
    pub(crate) fn set_confirmed(&self, at_us: u64) {
        self.confirmed_us.store(at_us, Ordering::Release);
    }

    /// When a quorum last confirmed this member as the leader of the current term.
    pub(crate) fn confirmed_us(&self) -> Option<u64> {
        Some(self.confirmed_us.load(Ordering::Acquire)).filter(|at_us| *at_us != 0)
    }

    /// Where the log last grants or revokes each lease.
    pub(crate) fn lease_entries(&self) -> &LeaseEntries {
        &self.lease_entries
    }

    /// Tracks how long the current batch of entries has been waiting to be applied.
    pub(crate) fn applying(&self) -> &WriteTracker {
        &self.applying
    }

    /// Records that a flush or a write of the store has failed because the disk was full.
    pub(crate) fn count_full_disk(&self) {
        self.full_disk_failures.fetch_add(1, Ordering::Relaxed);
    }

    /// How often [`NodeCounters::count_full_disk`] was called.
    pub(crate) fn full_disk_failures(&self) -> u64 {
        self.full_disk_failures.load(Ordering::Relaxed)
    }

    /// Records when the raft thread last ran (see `now_us`). 0 means that the thread need not be
    /// monitored, because no other member could become the leader.
    pub(crate) fn set_last_tick(&self, at_us: u64) {
        self.last_tick_us.store(at_us, Ordering::Release);
    }

    /// When the raft thread last ran.
    pub(crate) fn last_tick_us(&self) -> u64 {
        self.last_tick_us.load(Ordering::Acquire)
    }

    /// Whether the storage engine is stalling writes.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Sets whether the storage engine is stalling writes.
    pub(crate) fn set_stalled(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
    }
}

/// Microseconds since the first call; never 0.
pub(crate) fn now_us() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_micros())
        .unwrap_or(u64::MAX)
        .max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_above_the_limit_is_refused_until_it_shrinks() {
        let counters = NodeCounters::default();
        counters.set_committed(BACKLOG_MAX - 1);
        assert_eq!(counters.admit(), Ok(()));
        counters.set_committed(BACKLOG_MAX);
        assert_eq!(counters.admit(), Err(ProposeError::Overloaded));
        counters.set_applied(0);
        assert_eq!(counters.admit(), Ok(()));
    }

    #[test]
    fn a_confirmation_counts_only_in_its_term() {
        let counters = NodeCounters::default();
        counters.set_term(1);
        counters.set_confirmed(5);
        counters.set_term(2);
        assert_eq!(counters.confirmed_us(), None);
        counters.set_confirmed(6);
        counters.set_term(2);
        assert_eq!(counters.confirmed_us(), Some(6));
    }

    #[test]
    fn proposals_in_flight_are_bounded_in_number_and_bytes() {
        let counters = NodeCounters::default();
        counters.add_in_flight(IN_FLIGHT_MAX, 0);
        assert_eq!(counters.admit(), Err(ProposeError::Overloaded));
        counters.remove_in_flight(1, 0);
        assert_eq!(counters.admit(), Ok(()));
        counters.add_in_flight(0, IN_FLIGHT_BYTES_MAX);
        assert_eq!(counters.admit(), Err(ProposeError::Overloaded));
    }
}
