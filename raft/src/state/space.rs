//! Decides whether a write fits on the store's volume.
//!
//! The housekeeper measures the volume and publishes the result here. Between two measurements, the
//! store's count of unflushed bytes keeps it current. A write that doesn't fit waits while the
//! housekeeper can free space, and is refused at once otherwise.

use super::budget::{SPACE_PER_BYTE, Usage};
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
use sternpost_storage::Flusher;

/// With this much room, no write needs a check. Memtables and proposals in flight are smaller.
const ROOMY_BYTES: i64 = 1 << 30;
/// With less room, the housekeeper's work may need the space of any replaced file.
pub(crate) const SHORT_BYTES: i64 = 64 << 20;
/// Entries up to this size don't wait for a long rewrite, since reads would wait behind them.
const SMALL_ENTRIES_BYTES: usize = 16 << 10;
/// The deletion of all keys takes at most this many times the size of the store.
const DELETION_FACTOR: u64 = 10;
/// How often a waiting write checks for room.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often a snapshot checks for room before it is refused. That takes five seconds.
const CLAIM_POLLS: u32 = 500;

/// Tells the operator about [`Space::is_exhausted`].
pub const EXHAUSTED: &str = "no space left on device for new data, so puts are refused; free space on the volume of the data directory, or delete keys and compact";

/// The size of a write.
#[derive(Clone, Copy, Debug)]
pub enum Growth {
    /// Puts or lease grants of this size.
    Put(u64),
    /// Deletions that take this much disk space until they are compacted.
    Deletion(u64),
}

/// The volume has no room for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoRoom;

/// The result of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measured {
    pub(crate) usage: Usage,
    /// Whether the housekeeper is freeing space, or will if a write needs it.
    pub(crate) may_gain: bool,
    /// Whether it is doing so now.
    pub(crate) is_busy: bool,
    /// The bytes that were flushed since it last began to drop garbage.
    pub(crate) unreclaimed: u64,
}

impl Measured {
    fn fits(&self, growth: Growth, in_flight_bytes: u64) -> bool {
        // Only one family at a time is compacted, and a deletion is spread over three.
        let needed = match growth {
            Growth::Put(bytes) => SPACE_PER_BYTE * (bytes + in_flight_bytes),
            Growth::Deletion(bytes) => (bytes + in_flight_bytes) * 3 / 2,
        };
        let room = match growth {
            Growth::Put(_) => self.usage.room_for_puts(),
            // Borrowing from the compactions is the last resort, since it can make one fail.
            Growth::Deletion(_) if self.may_gain => self.usage.room(),
            Growth::Deletion(_) => self.usage.room_for_deletions(),
        };
        u64::try_from(room).is_ok_and(|room| needed <= room)
    }

    /// The entries were admitted by another member, which may have more room, or may have finished a
    /// compaction sooner. A few pass after each attempt to free space, since a deletion may follow.
    fn delays_entries(&self, bytes: usize) -> bool {
        let usage = self.usage;
        // An entry with long keys takes several times its size, so a follower begins to wait early.
        let early = u64::from(usage.has_peers) * usage.margin();
        usage.room() < (SPACE_PER_BYTE * bytes as u64 + early) as i64
            && (self.unreclaimed + usage.unflushed >= usage.margin() / 2
                || self.is_busy && bytes > SMALL_ENTRIES_BYTES)
    }
}

/// The space on the store's volume. Shared by all threads.
pub struct Space {
    flusher: Flusher,
    counters: Arc<NodeCounters>,
    /// `None` while the free space is unknown.
    measured: Mutex<Option<Measured>>,
    is_roomy: AtomicBool,
    is_wanted: AtomicBool,
    is_exhausted: AtomicBool,
    incoming: AtomicU64,
    /// The sum of all [`Admitted`] values.
    admitted: AtomicU64,
    /// On a leader, the [`Room`] of the followers that it needs for a quorum.
    quorum_room: AtomicI32,
}

impl Space {
    pub(crate) fn new(flusher: Flusher, counters: Arc<NodeCounters>) -> Self {
        Self {
            flusher,
            counters,
            measured: Mutex::new(None),
            is_roomy: AtomicBool::new(true),
            is_wanted: AtomicBool::new(false),
            is_exhausted: AtomicBool::new(false),
            incoming: AtomicU64::new(0),
            admitted: AtomicU64::new(0),
            quorum_room: AtomicI32::new(Room::Enough.into()),
        }
    }

    /// Whether a write fits now, beside the proposals in flight.
    pub fn fits(&self, growth: Growth) -> bool {
        let (Growth::Put(bytes) | Growth::Deletion(bytes)) = growth;
        if matches!(growth, Growth::Put(_)) && !self.quorum_has(Room::Enough) {
            return false;
        }
        let admitted = self.admitted();
        let in_flight = || admitted + self.counters.in_flight_bytes() as u64;
        bytes + admitted <= ROOMY_BYTES as u64 / 4 && self.is_roomy()
            || self.now().is_none_or(|now| now.fits(growth, in_flight()))
    }

    /// Counts space that a write takes beyond the size of its request, until the result is dropped.
    pub fn admit(&self, bytes: u64) -> Admitted<'_> {
        self.admitted.fetch_add(bytes, Relaxed);
        Admitted(self, bytes)
    }

    /// The space that writes in flight take beyond the size of their requests.
    pub fn admitted(&self) -> u64 {
        self.admitted.load(Relaxed)
    }

    /// Whether too few of this leader's followers have room for puts.
    pub(crate) fn is_quorum_exhausted(&self) -> bool {
        self.quorum_has(Room::Exhausted)
    }

    /// Whether the volume can spare the space of files that the store replaces during a transfer.
    pub(crate) fn can_keep_replaced_files(&self) -> bool {
        self.now().is_none_or(|Measured { usage, .. }| {
            usage.room_for_puts() >= SHORT_BYTES.min((usage.files + usage.unflushed) as i64)
        })
    }

    /// Whether any deletion fits, so that its size needn't be measured.
    pub fn fits_any_deletion(&self) -> bool {
        self.now().is_none_or(|now| {
            let bytes = DELETION_FACTOR * (now.usage.files + now.usage.unflushed);
            now.fits(Growth::Deletion(bytes), 0)
        })
    }

    /// Waits until a write fits. Fails if no more space can be freed. The caller limits the time.
    pub async fn wait_until_fits(&self, growth: Growth) -> Result<(), NoRoom> {
        while !self.fits(growth) {
            if matches!(growth, Growth::Put(_)) && self.is_quorum_exhausted() {
                return Err(NoRoom);
            }
            if self
                .now()
                .is_some_and(|now| !now.may_gain && !now.fits(growth, 0))
            {
                return Err(NoRoom);
            }
            self.is_wanted.store(true, Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Whether the volume has had no room for puts since nothing more could be freed.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }

    /// This member's room, for its leader.
    pub(crate) fn room(&self) -> Room {
        if self.is_exhausted() {
            return Room::Exhausted;
        }
        match !self.is_roomy() && self.now().is_some_and(|now| now.usage.room_for_puts() <= 0) {
            true => Room::Short,
            false => Room::Enough,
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

    fn quorum_has(&self, room: Room) -> bool {
        self.quorum_room.load(Relaxed) == i32::from(room)
    }

    /// Whether committed entries of this size should wait for the housekeeper.
    pub(crate) fn delays_entries(&self, bytes: usize) -> bool {
        !self.is_roomy()
            && self.counters.is_running()
            && self.now().is_some_and(|now| now.delays_entries(bytes))
    }

    /// Waits while [`Self::delays_entries`].
    pub(crate) async fn wait_for_entries(&self, bytes: usize) {
        while self.delays_entries(bytes) {
            self.is_wanted.store(true, Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sets space aside for a snapshot that is being received. Blocks while the housekeeper frees it.
    pub(crate) fn claim(self: &Arc<Self>, bytes: u64) -> io::Result<Claim> {
        self.incoming.store(bytes, Relaxed);
        let claim = Claim(self.clone());
        let mut missing = 0;
        for _ in 0..CLAIM_POLLS {
            // The reserve has yielded once a measurement has seen the claim.
            let Some(Measured { usage, .. }) = self.now() else {
                return Ok(claim);
            };
            let room = Usage {
                incoming: bytes,
                ..usage
            }
            .room();
            if room > ROOMY_BYTES || room >= 0 && usage.incoming == bytes {
                return Ok(claim);
            }
            missing = room.min(0).unsigned_abs();
            self.is_wanted.store(true, Relaxed);
            std::thread::sleep(POLL_INTERVAL);
        }
        let text = format!(
            "no space left on device: a snapshot of {} MiB needs {} MiB more beside the present store; \
             enlarge the volume, or remove this member and add it again with an empty data directory",
            bytes.div_ceil(1 << 20),
            missing.div_ceil(1 << 20)
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }

    /// Asks for garbage to be dropped if the volume couldn't hold a second store. The receiver of a
    /// snapshot likely has the same volume, and the snapshot includes the garbage.
    pub(crate) fn snapshot_failed(&self) {
        if self
            .now()
            .is_some_and(|now| now.usage.room() < now.usage.files as i64)
        {
            self.is_wanted.store(true, Relaxed);
        }
    }

    /// Whether space is so plentiful that writes need no check.
    pub(crate) fn is_roomy(&self) -> bool {
        self.is_roomy.load(Relaxed)
    }

    /// Whether something has waited for space since the last call.
    pub(crate) fn take_wanted(&self) -> bool {
        self.is_wanted.swap(false, Relaxed)
    }

    /// The missing part of a snapshot that is being received.
    pub(crate) fn incoming(&self) -> u64 {
        self.incoming.load(Relaxed)
    }

    pub(crate) fn publish(&self, measured: Option<Measured>) {
        *self.measured.lock() = measured;
        let is_roomy = measured.is_none_or(|it| it.usage.room_for_puts() > ROOMY_BYTES);
        self.is_roomy.store(is_roomy, Relaxed);
        let is_exhausted =
            |it: Measured| it.usage.room_for_puts() <= 0 && (!it.may_gain || self.is_exhausted());
        self.is_exhausted
            .store(measured.is_some_and(is_exhausted), Relaxed);
    }

    /// The last measurement, with the writes since then.
    pub(crate) fn now(&self) -> Option<Measured> {
        let mut now = (*self.measured.lock())?;
        // After a flush, the old count stands in for its file until the next measurement.
        let unflushed = self.flusher.unflushed_bytes();
        now.may_gain |= unflushed >= now.usage.unflushed + now.usage.gain_min();
        now.usage.unflushed = now.usage.unflushed.max(unflushed);
        Some(now)
    }
}

/// See [`Space::admit`].
pub struct Admitted<'a>(&'a Space, u64);

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.admitted.fetch_sub(self.1, Relaxed);
    }
}

/// Space for a snapshot that is being received, until this value is dropped.
pub(crate) struct Claim(Arc<Space>);

impl Claim {
    /// Counts received bytes, which measurements now see as used space.
    pub(crate) fn received(&self, bytes: usize) {
        let subtract = |missing: u64| Some(missing.saturating_sub(bytes as u64));
        let _ = self.0.incoming.fetch_update(Relaxed, Relaxed, subtract);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.incoming.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_without_room_wait_until_space_is_freed() {
        const MIB: u64 = 1 << 20;
        let delays = |available, is_busy, unreclaimed, bytes| {
            let usage = Usage {
                available,
                step: 4 * MIB,
                job: 6 * MIB,
                ..Usage::default()
            };
            let measured = Measured {
                usage,
                may_gain: true,
                is_busy,
                unreclaimed,
            };
            measured.delays_entries(bytes)
        };
        assert!(!delays(7 * MIB, true, 2 * MIB, 256 << 10));
        assert!(delays(5 * MIB, true, 0, 256 << 10));
        assert!(!delays(5 * MIB, true, 0, 100));
        assert!(!delays(5 * MIB, false, 0, 256 << 10));
        assert!(delays(5 * MIB, false, 2 * MIB, 100));
    }
}
