//! Divides the free space. Accepted work comes first: the next flush, the largest compaction and the
//! expiry of all leases. The rest is the *room* for new writes. Puts leave a margin of it, so that
//! deletions can still free space.

use crate::wal::SEGMENT_BYTES;
use sternpost_storage::{DiskUse, Reserve};

/// A written byte needs space in the flushed file, and again while that file is compacted.
const SPACE_PER_BYTE: u64 = 2;
/// Fewer bytes aren't worth a flush or a rewrite, however short space is.
pub(super) const GAIN_BYTES_MIN: u64 = 512 << 10;

/// The size of a write.
#[derive(Clone, Copy, Debug)]
pub enum Growth {
    /// Puts or lease grants of this size.
    Put(u64),
    /// Deletions that take this much disk space until they are compacted.
    Deletion(u64),
}

impl Growth {
    /// The room that the write needs.
    pub fn room_bytes(self) -> u64 {
        let (Self::Put(bytes) | Self::Deletion(bytes)) = self;
        SPACE_PER_BYTE * bytes
    }
}

/// A measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    pub(super) disk: DiskUse,
    /// The size of the writes that no flush has covered.
    pub(super) unflushed: u64,
    /// Whether the housekeeper is freeing space, or will if a write needs it.
    pub(super) may_gain: bool,
    pub(super) is_rewriting: bool,
}

impl Budget {
    /// The space that the next flush and the largest compaction leave.
    pub(super) fn spare(&self) -> i64 {
        self.disk.free_bytes as i64 - (self.disk.job_bytes + SPACE_PER_BYTE * self.unflushed) as i64
    }

    fn room(&self) -> i64 {
        self.spare() - self.disk.leased_bytes as i64
    }

    pub(super) fn room_for_puts(&self) -> u64 {
        (self.room() - 2 * self.disk.step_bytes as i64).max(0) as u64
    }

    pub(super) fn fits(&self, growth: Growth, in_flight_bytes: u64) -> bool {
        let room = match growth {
            Growth::Put(_) => self.room_for_puts() as i64,
            Growth::Deletion(_) if self.may_gain => self.room(),
            // Deletions are the last way out, so small ones may borrow from the compactions.
            Growth::Deletion(_) => (self.spare() + self.disk.job_bytes as i64 / 2)
                .min(GAIN_BYTES_MIN as i64)
                .max(self.room()),
        };
        (growth.room_bytes() + SPACE_PER_BYTE * in_flight_bytes) as i64 <= room
    }

    /// The log may be as large as the room that it leaves. It can always go on with two files.
    pub(super) fn log_share(&self) -> u64 {
        (self.room_for_puts() / SEGMENT_BYTES).max(2) * SEGMENT_BYTES
    }

    /// The size that the reserve should have: enough for the accepted work and some deletions. It yields
    /// only to work in progress, since a program that is filling the volume would take the space.
    pub(super) fn reserve(&self, is_working: bool) -> u64 {
        let disk = &self.disk;
        let wanted = disk.job_bytes + disk.leased_bytes + self.unflushed + disk.step_bytes;
        let limit = match is_working {
            _ if disk.needs_reserve => 0,
            true => self.room_for_puts(),
            false => disk.free_bytes.saturating_sub(GAIN_BYTES_MIN),
        };
        let for_a_start = Reserve::START_BYTES.min(disk.free_bytes);
        wanted.next_multiple_of(2 << 20).min(limit).max(for_a_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn with_free(mebibytes: u64) -> Budget {
        let mut budget = Budget::default();
        budget.disk.free_bytes = mebibytes * MIB;
        (budget.disk.step_bytes, budget.disk.job_bytes) = (16 * MIB, 24 * MIB);
        budget
    }

    #[test]
    fn the_log_shrinks_with_the_room_for_puts() {
        let figures = |it: Budget| (it.room_for_puts() / MIB, it.log_share() / MIB);
        let figures = [512, 100, 56].map(with_free).map(figures);
        assert_eq!(figures, [(456, 456), (44, 40), (0, 16)]);
    }

    #[test]
    fn only_small_deletions_take_the_space_for_leases_to_expire() {
        let mut budget = with_free(100);
        budget.disk.leased_bytes = 80 * MIB;
        let writes = [Growth::Put(1), Growth::Deletion(MIB), Growth::Deletion(99)];
        assert_eq!(writes.map(|it| budget.fits(it, 0)), [false, false, true]);
    }

    #[test]
    fn the_reserve_is_enough_for_deletions_and_a_start_but_not_for_puts() {
        let filled = with_free(with_free(1000).reserve(false) / MIB);
        assert!(filled.fits(Growth::Deletion(MIB), 0) && !filled.fits(Growth::Put(1), 0));
        assert_eq!(filled.reserve(true), Reserve::START_BYTES);
    }

    #[test]
    fn the_reserve_is_not_refilled_while_a_large_write_needs_it() {
        let mut budget = with_free(1000);
        budget.disk.needs_reserve = true;
        assert_eq!(budget.reserve(true), Reserve::START_BYTES);
    }
}
