//! Decides whether something fits on the store's volume. A write that doesn't waits while the
//! housekeeper can free space, and is refused at once otherwise.

use super::budget::{Budget, GAIN_BYTES_MIN, Growth};
use crate::status::NodeCounters;
use parking_lot::Mutex;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use sternpost_proto::internal::Room;
use sternpost_storage::{DiskPace, Flusher};

/// With this much room, no write needs a check. Memtables and proposals in flight are smaller.
const ROOMY_BYTES: u64 = 1 << 30;
/// Entries up to this size don't wait for a long rewrite, since reads would wait behind them.
const SMALL_ENTRIES_BYTES: usize = 16 << 10;
/// The deletion of all keys takes at most this many times the size of the store.
const DELETION_FACTOR: u64 = 8;
/// How often a waiting write checks for room.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Tells the operator about [`Space::is_exhausted`].
pub const EXHAUSTED: &str = "no space left on device for new data, so puts are refused unless the other members have a quorum with space; free space on the volume of the data directory, or delete keys and compact";

/// The volume has no room for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoRoom;

/// The space on the store's volume. Shared by all threads.
pub struct Space {
    pub(super) flusher: Flusher,
    counters: Arc<NodeCounters>,
    pub(crate) pace: Arc<DiskPace>,
    /// `None` for a store without files.
    measured: Mutex<Option<Budget>>,
    pub(super) is_roomy: AtomicBool,
    /// Whether something has asked for space since the housekeeper last looked.
    pub(super) is_wanted: AtomicBool,
    is_exhausted: AtomicBool,
    /// The sum of all [`Admitted`] values.
    admitted: AtomicU64,
    /// On a leader, the [`Room`] of the followers that it needs for a quorum.
    quorum_room: AtomicI32,
}

impl Space {
    pub(crate) fn new(flusher: Flusher, counters: Arc<NodeCounters>, pace: Arc<DiskPace>) -> Self {
        Self {
            flusher,
            counters,
            pace,
            measured: Mutex::new(None),
            is_roomy: AtomicBool::new(true),
            is_wanted: AtomicBool::new(false),
            is_exhausted: AtomicBool::new(false),
            admitted: AtomicU64::new(0),
            quorum_room: AtomicI32::new(Room::Enough.into()),
        }
    }

    /// Whether a write fits now, beside the proposals in flight.
    pub fn fits(&self, growth: Growth) -> bool {
        if matches!(growth, Growth::Put(_)) && !self.quorum_has(Room::Enough) {
            return false;
        }
        let is_small = growth.room_bytes() + self.admitted.load(Relaxed) <= ROOMY_BYTES / 4;
        let fits = |it: Budget| it.fits(growth, self.in_flight());
        is_small && self.is_roomy.load(Relaxed) || self.now().is_none_or(fits)
    }

    /// Whether any deletion fits, so that its size needn't be measured.
    pub fn fits_any_deletion(&self) -> bool {
        let all = |it: Budget| DELETION_FACTOR * (it.disk.file_bytes + it.unflushed);
        self.now()
            .is_none_or(|it| it.fits(Growth::Deletion(all(it)), 0))
    }

    /// Waits until a write fits. Fails if no more space can be freed. The caller limits the time.
    pub async fn wait_until_fits(&self, growth: Growth) -> Result<(), NoRoom> {
        while !self.fits(growth) {
            if matches!(growth, Growth::Put(_)) && self.is_quorum_exhausted()
                || self.is(|it| !it.may_gain && !it.fits(growth, 0))
            {
                return Err(NoRoom);
            }
            self.is_wanted.store(true, Relaxed);
            self.pace.hurry();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Counts space that a write takes beyond the size of its request, until the result is dropped.
    pub fn admit(&self, bytes: u64) -> Admitted<'_> {
        self.admitted.fetch_add(bytes, Relaxed);
        Admitted(self, bytes)
    }

    /// The size of the writes that are admitted and not applied.
    pub fn in_flight(&self) -> u64 {
        self.admitted.load(Relaxed) + self.counters.in_flight_bytes() as u64
    }

    /// The room for puts.
    pub fn room_bytes(&self) -> u64 {
        self.now().map_or(u64::MAX, |it| it.room_for_puts())
    }

    /// Whether the volume has had no room for puts since nothing more could be freed.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }

    /// Whether the next flush or compaction may not fit, which would stop the store.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.is(|it| it.spare() < 0)
    }

    /// Whether a running rewrite needs all space that can be had.
    pub(crate) fn starves_rewrite(&self) -> bool {
        !self.is_roomy.load(Relaxed)
            && self.is(|it| it.is_rewriting && it.spare() < it.disk.step_bytes as i64)
    }

    /// Delays committed entries of this size for a rewrite. A member with more room has admitted them.
    pub(crate) async fn wait_for_entries(&self, bytes: usize) {
        while bytes > SMALL_ENTRIES_BYTES && self.starves_rewrite() && self.counters.is_running() {
            self.pace.hurry();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// This member's room, for its leader.
    pub(crate) fn room(&self) -> Room {
        match self.room_bytes() {
            _ if self.is_exhausted() => Room::Exhausted,
            0 => Room::Short,
            _ => Room::Enough,
        }
    }

    /// Records the rooms of the other voters, if this member leads. Entries that fit on too few of them
    /// would block the deletions behind them.
    pub(crate) fn set_followers(&self, mut rooms: Vec<Room>) {
        rooms.sort();
        let needed = rooms.len().div_ceil(2);
        let room = rooms[..needed].last().copied().unwrap_or(Room::Enough);
        self.quorum_room.store(room.into(), Relaxed);
    }

    /// Whether too few of this leader's followers have room for puts.
    pub(crate) fn is_quorum_exhausted(&self) -> bool {
        self.quorum_has(Room::Exhausted)
    }

    fn quorum_has(&self, room: Room) -> bool {
        self.quorum_room.load(Relaxed) == i32::from(room)
    }

    /// Fails if a snapshot of this size doesn't fit. Space is then freed for the leader's next attempt.
    pub(crate) fn check_snapshot(&self, bytes: u64) -> io::Result<()> {
        let missing = bytes.saturating_sub(self.room_bytes());
        if missing == 0 {
            return Ok(());
        }
        self.is_wanted.store(true, Relaxed);
        let text = format!(
            "no space left on device: a snapshot of {} MiB needs at least {} MiB more beside the present \
             store; enlarge the volume, or remove this member and add it again with an empty data directory",
            bytes.div_ceil(1 << 20),
            missing.div_ceil(1 << 20)
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }

    /// Asks for garbage to be dropped if the volume couldn't hold a second store. The receiver of a
    /// snapshot likely has the same volume, and the snapshot includes the garbage.
    pub(crate) fn snapshot_failed(&self) {
        let is_cramped = self.is(|it| it.room_for_puts() < it.disk.file_bytes);
        self.is_wanted.fetch_or(is_cramped, Relaxed);
    }

    pub(super) fn publish(&self, budget: Budget) {
        *self.measured.lock() = Some(budget);
        let (room, free_bytes) = (budget.room_for_puts(), budget.disk.free_bytes);
        self.is_roomy.store(room > ROOMY_BYTES, Relaxed);
        let is_exhausted = room == 0 && (!budget.may_gain || self.is_exhausted());
        match (self.is_exhausted.swap(is_exhausted, Relaxed), is_exhausted) {
            (false, true) => tracing::warn!(free_bytes, "{EXHAUSTED}"),
            (true, false) => tracing::info!(free_bytes, "the volume has space again"),
            _ => {}
        }
    }

    /// The last measurement, with the writes since then.
    pub(super) fn now(&self) -> Option<Budget> {
        let mut now = (*self.measured.lock())?;
        // After a flush, the old count stands in for its file until the next measurement.
        let unflushed = self.flusher.unflushed_bytes();
        now.may_gain |= unflushed >= now.unflushed + GAIN_BYTES_MIN;
        now.unflushed = now.unflushed.max(unflushed);
        Some(now)
    }

    fn is(&self, condition: impl FnOnce(Budget) -> bool) -> bool {
        self.now().is_some_and(condition)
    }
}

/// See [`Space::admit`].
pub struct Admitted<'a>(&'a Space, u64);

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.admitted.fetch_sub(self.1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use sternpost_storage::StateMachine;

    /// A full volume, on which a rewrite is freeing space.
    fn full_volume() -> Space {
        let flusher = StateMachine::in_memory().flusher();
        let space = Space::new(flusher, Arc::default(), Arc::default());
        let mut budget = Budget {
            may_gain: true,
            is_rewriting: true,
            ..Budget::default()
        };
        budget.disk.step_bytes = 1 << 20;
        space.publish(budget);
        space
    }

    #[tokio::test]
    async fn a_write_that_waits_for_space_hurries_the_rewrite() {
        let space = full_volume();
        assert!(!space.pace.was_hurried());
        assert_eq!(space.wait_until_fits(Growth::Put(1)).now_or_never(), None);
        assert!(space.pace.was_hurried());
    }

    #[tokio::test]
    async fn entries_that_wait_for_space_hurry_the_rewrite() {
        let space = full_volume();
        let waits = |bytes| space.wait_for_entries(bytes).now_or_never().is_none();
        assert!(!waits(SMALL_ENTRIES_BYTES));
        assert!(!space.pace.was_hurried());
        assert!(waits(SMALL_ENTRIES_BYTES + 1));
        assert!(space.pace.was_hurried());
    }
}
