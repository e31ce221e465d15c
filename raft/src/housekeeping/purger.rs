//! Decides how far the log is purged. An entry is purged only after a flush of the store has
//! covered it, and after the other members have had time to receive it.

use super::{housekeeper::FLUSH_LOG_BYTES, retention::Retention};
use crate::{
    state::{Positions, Snapshots},
    status::NodeCounters,
    types::log_id,
    wal::{LogStore, SEGMENT_BYTES},
};
use std::sync::Arc;
use sternpost_storage::{LogMark, ReadHandle};
use tokio::sync::watch;

/// The minimum number of purgeable entries before a purge is requested.
pub(crate) const PURGE_ENTRIES_MIN: u64 = 1024;

/// This many purgeable bytes also trigger a purge, because the purge then frees a segment. This
/// limit matters when values are large.
const PURGE_BYTES_MIN: u64 = SEGMENT_BYTES;

/// The log may exceed the entries that it keeps for other members by this much. With the next segment,
/// a log that keeps 64 MiB stays below 128 MiB.
const UNPURGED_BYTES_MAX: u64 = 6 * SEGMENT_BYTES;

// A flush and a purge are due before the log reaches its limit.
const _: () = assert!(FLUSH_LOG_BYTES + PURGE_BYTES_MIN < UNPURGED_BYTES_MAX);

/// How far the log may be purged, and the flush that allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Purge {
    /// The last entry that a completed flush covers.
    pub(crate) flushed: LogMark,
    /// openraft's index of the last entry to purge.
    pub(crate) upto: Option<u64>,
}

/// Tracks the flushes, the size of the log and the snapshots being sent.
pub(crate) struct Purger {
    pub(crate) retention: Retention,
    /// [`PURGE_ENTRIES_MIN`], except in tests.
    pub(crate) entries_min: u64,
    pub(crate) log: LogStore,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) reads: ReadHandle,
    pub(crate) positions: Arc<Positions>,
    pub(crate) snapshots: Arc<Snapshots>,
    /// Sends purge requests to the raft thread. Only the newest value matters.
    pub(crate) purges: watch::Sender<Option<Purge>>,
}

impl Purger {
    /// Tells the raft thread how far to purge, if that has changed.
    pub(crate) fn check(&self) {
        let Some(flushed) = self.positions.flushed.lock().mark else {
            return;
        };
        let requested = self.purges.borrow().and_then(|purge| purge.upto);
        let purged = requested.map_or(0, |upto| upto + 1);
        let is_low_on_space = self.log.is_low_on_space();
        let purgeable = if is_low_on_space {
            self.all_flushed(flushed)
        } else {
            self.purgeable(flushed)
        };
        assert!(
            purgeable <= flushed.index + 1,
            "only flushed entries are purged"
        );
        let should_purge = purgeable >= purged.saturating_add(self.entries_min)
            || purgeable > purged
                && (is_low_on_space
                    || self.log.is_at_limit()
                    || self.bytes(purged, purgeable) >= PURGE_BYTES_MIN);
        let purge = Purge {
            flushed,
            upto: if should_purge { purgeable } else { purged }.checked_sub(1),
        };
        self.purges
            .send_if_modified(|requested| requested.replace(purge) != Some(purge));
        if is_low_on_space {
            // An error means that the log has failed, and the log reports that failure itself.
            let _ = self
                .log
                .purge_if_blocked(log_id(flushed.term, flushed.index));
        }
    }

    /// The size of the log on a roomy volume.
    pub(crate) fn log_bytes_max(&self) -> u64 {
        let kept = self.retention.snapshot_bytes(self.reads.db_bytes());
        kept.saturating_add(UNPURGED_BYTES_MAX)
    }

    /// Whether the log is at its limit because entries of this size are not flushed.
    pub(crate) fn needs_flush(&self, unflushed_bytes: u64) -> bool {
        unflushed_bytes > self.kept_bytes_max() && self.log.is_at_limit()
    }

    /// How much of the log may be kept for other members. Whole segments are purged, and new entries
    /// need another one.
    fn kept_bytes_max(&self) -> u64 {
        self.log.bytes_max().saturating_sub(2 * SEGMENT_BYTES)
    }

    /// About how many bytes of the log lie between two entries.
    fn bytes(&self, from: u64, to: u64) -> u64 {
        let since = |index| self.log.log_bytes_since(index);
        since(from).saturating_sub(since(to))
    }

    /// The number of entries that may be purged. Only flushed entries qualify. The newest entries
    /// are kept for slow followers, and the entries after a snapshot that is being sent are kept
    /// for its receiver.
    fn purgeable(&self, flushed: LogMark) -> u64 {
        let retention = &self.retention;
        let older = self
            .counters
            .applied()
            .saturating_sub(retention.catchup_entries());
        let beyond_bytes = self
            .log
            .first_within(retention.bytes().min(self.kept_bytes_max()));
        let held_max = retention
            .snapshot_bytes(self.reads.db_bytes())
            .min(self.kept_bytes_max().max(SEGMENT_BYTES / 2));
        // Unflushed entries stay anyway, so they are no reason to give up a transfer.
        let limit = self
            .snapshots
            .purge_limit(|last| {
                last >= flushed.index || self.log.log_bytes_since(last + 1) <= held_max
            })
            .map_or(u64::MAX, |last| last + 1);
        older.max(beyond_bytes).min(flushed.index + 1).min(limit)
    }

    /// The number of entries that may be purged while the disk has no space for the log: all
    /// flushed entries, because accepting writes matters more than keeping entries for slow
    /// followers.
    fn all_flushed(&self, flushed: LogMark) -> u64 {
        self.snapshots.purge_limit(|last| last >= flushed.index);
        flushed.index + 1
    }
}
