//! Divides the free space of the store's volume, so that the member itself never fills it.
//!
//! Accepted work comes first: the next flush, the largest compaction, the expiry of all leases, and a
//! snapshot that is being received. A log on the same volume may take half of the rest. The
//! remainder is the *room* for new writes. Puts leave a margin of it, so that deletions and
//! compactions can still free space.

use crate::wal::SEGMENT_BYTES;
use sternpost_storage::Reserve;

/// A written byte needs space in the flushed file, and again while that file is compacted.
pub(crate) const SPACE_PER_BYTE: u64 = 2;
/// The log can always go on by reusing this many files.
const LOG_BYTES_MIN: u64 = 2 * SEGMENT_BYTES;

/// The measurements that a budget is made from.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// The free space, including the reserve.
    pub(crate) available: u64,
    /// The size of the store's files.
    pub(crate) files: u64,
    /// The size of the steps in which the store rewrites its files.
    pub(crate) step: u64,
    /// The space that the largest compaction may need.
    pub(crate) job: u64,
    /// The size of the writes that no flush has covered.
    pub(crate) unflushed: u64,
    /// The space for deleting the keys of all leases. An expiry can be neither refused nor divided.
    pub(crate) leased: u64,
    /// The missing part of a snapshot that is being received.
    pub(crate) incoming: u64,
    /// The size of the log's files, if they are on this volume.
    pub(crate) log: Option<u64>,
    /// The size that the log may have on a roomy volume.
    pub(crate) log_max: u64,
    /// Whether other members must apply the writes that this one admits.
    pub(crate) has_peers: bool,
}

impl Usage {
    /// The room that puts must leave.
    pub(crate) fn margin(&self) -> u64 {
        self.step / 4 * 3
    }

    /// Fewer bytes aren't worth a flush or a rewrite, however short space is.
    pub(crate) fn gain_min(&self) -> u64 {
        self.margin() / 8
    }

    /// The size at which the log must reuse its files instead of creating one.
    pub(crate) fn log_share(&self) -> u64 {
        let Some(log) = self.log else {
            return u64::MAX;
        };
        let shared = (self.available + log).saturating_sub(self.promised() + self.margin());
        (shared / 2 / SEGMENT_BYTES * SEGMENT_BYTES).max(LOG_BYTES_MIN)
    }

    /// The space for new writes. Negative if not even the accepted work is sure to fit.
    pub(crate) fn room(&self) -> i64 {
        self.available as i64 - (self.promised() + self.log_growth()) as i64
    }

    /// The space for new puts. They leave a second margin for the other members, which can't refuse
    /// them, and may have dropped less of their garbage.
    pub(crate) fn room_for_puts(&self) -> i64 {
        self.room() - (self.margin() * (1 + u64::from(self.has_peers))) as i64
    }

    /// The space for deletions. They are the way out, so small ones may borrow from the compactions.
    pub(crate) fn room_for_deletions(&self) -> i64 {
        let small = self.room() + (self.leased + self.job / 2) as i64;
        self.room().max(small.min(self.gain_min() as i64))
    }

    /// Whether the next flush would still fit after a few more writes.
    pub(crate) fn can_flush_more(&self) -> bool {
        self.available >= self.unflushed + Reserve::START_BYTES + self.gain_min()
    }

    /// The size that the reserve should have, given its present one. It covers the accepted work and
    /// some deletions. It shrinks only for work in progress, since a program that is filling the volume
    /// would take the space.
    pub(crate) fn reserve(&self, present: u64, is_working: bool) -> u64 {
        let wanted = (self.job + self.unflushed + self.leased + self.margin() * 2 / 3)
            .next_multiple_of(1 << 20);
        let steady = match (wanted..2 * wanted).contains(&present) {
            true => present,
            false => wanted,
        };
        let limit = match is_working || self.incoming > 0 || self.unflushed >= self.gain_min() {
            // The estimates of that work can be a little too low.
            true => self.room_for_puts() - (self.step / 2) as i64,
            false => (self.room() + (self.job + self.leased) as i64 - (self.step / 4) as i64)
                .max(present as i64),
        };
        let for_a_start = Reserve::START_BYTES.min(self.available);
        steady.min(limit.max(0) as u64).max(for_a_start)
    }

    fn promised(&self) -> u64 {
        self.job + SPACE_PER_BYTE * self.unflushed + self.leased + self.incoming
    }

    fn log_growth(&self) -> u64 {
        let growth = |log| self.log_share().min(self.log_max).saturating_sub(log);
        self.log.map_or(0, growth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn with_available(mebibytes: u64) -> Usage {
        Usage {
            available: mebibytes * MIB,
            files: 60 * MIB,
            step: 4 * MIB,
            job: 6 * MIB,
            log: Some(16 * MIB),
            log_max: 112 * MIB,
            ..Usage::default()
        }
    }

    #[test]
    fn the_log_gives_up_its_share_before_puts_are_refused() {
        let figures = |available| {
            let usage = with_available(available);
            (usage.log_share() / MIB, usage.room_for_puts() / MIB as i64)
        };
        assert_eq!(
            [1000, 57, 25, 9, 0].map(figures),
            [(496, 895), (32, 32), (16, 16), (16, 0), (16, -9)]
        );
    }

    #[test]
    fn puts_and_deletions_leave_the_space_for_leases_to_expire() {
        let usage = Usage {
            leased: 18 * MIB,
            ..with_available(25)
        };
        assert!(usage.room_for_puts() < 0);
        assert_eq!(usage.room_for_deletions(), 1 << 20);
    }

    #[test]
    fn puts_leave_more_room_if_other_members_must_apply_them() {
        let usage = Usage {
            has_peers: true,
            ..with_available(12)
        };
        assert_eq!((usage.room_for_puts(), usage.room()), (0, 6 << 20));
    }

    #[test]
    fn a_log_on_another_volume_has_no_share() {
        let usage = Usage {
            log: None,
            ..with_available(20)
        };
        assert_eq!((usage.log_share(), usage.room()), (u64::MAX, 14 << 20));
    }

    #[test]
    fn the_reserve_is_enough_for_deletions_but_not_for_puts() {
        let reserve = with_available(1000).reserve(0, false);
        let filled = with_available(reserve / MIB);
        assert!(filled.room_for_puts() < 0 && filled.room() > 0);
        assert!(filled.available - filled.reserve(reserve, true) >= filled.job);
    }

    #[test]
    fn a_volume_that_fills_slowly_gets_nothing_from_the_reserve() {
        let reserve = with_available(1000).reserve(0, false);
        for available in reserve / MIB..100 {
            assert_eq!(with_available(available).reserve(reserve, false), reserve);
        }
        assert!(with_available(reserve / MIB).reserve(MIB, false) > 6 * MIB);
    }

    #[test]
    fn the_space_for_a_start_is_never_given_up() {
        assert_eq!(
            with_available(2).reserve(2 * MIB, true),
            Reserve::START_BYTES
        );
        assert_eq!(with_available(0).reserve(0, true), 0);
    }
}
