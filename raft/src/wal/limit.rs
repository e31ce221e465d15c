//! Limits the size of the log.
//!
//! A leader holds new entries back while its log is at the limit, until a flush and a purge have freed
//! a segment. If the volume is short of space, the writer of any member also reuses its files instead
//! of creating one.

use super::shared::Inner;
use std::time::{Duration, Instant};

/// Once entries have been held back this long, the log counts as low on space. It is then purged
/// without regard to members that lag.
const PATIENCE: Duration = Duration::from_secs(2);

/// The limits, which the housekeeper sets.
pub(super) struct Limit {
    /// The size that a leader keeps to.
    pub(super) bytes_max: u64,
    /// The log's share of the volume.
    pub(super) share_bytes: u64,
    /// Since when entries are held back.
    held_since: Option<Instant>,
}

impl Limit {
    pub(super) const NONE: Self = Self {
        bytes_max: u64::MAX,
        share_bytes: u64::MAX,
        held_since: None,
    };

    /// Whether entries have been held back for too long.
    pub(super) fn is_overdue(&self) -> bool {
        self.held_since
            .is_some_and(|since| since.elapsed() >= PATIENCE)
    }
}

impl Inner {
    /// Whether another segment would make the log larger than `bytes_max`. A log
    /// needs two files to go on.
    pub(super) fn would_exceed(&self, bytes_max: u64, segment_bytes: u64) -> bool {
        let segments = &self.index.segments;
        segments.len() > 1
            && segments.iter().map(|it| it.bytes).sum::<u64>() + segment_bytes > bytes_max
    }

    /// Whether `bytes` of further entries keep the log within its limit. Records the time if not.
    pub(super) fn admits(&mut self, bytes: u64) -> bool {
        let complete: u64 = self
            .index
            .segments
            .iter()
            .rev()
            .skip(1)
            .map(|it| it.bytes)
            .sum();
        let used = complete + self.index.end + self.pending.bytes.len() as u64;
        let admits = complete == 0 || used + bytes <= self.limit.bytes_max;
        let held_since = self.limit.held_since;
        self.limit.held_since = (!admits).then(|| held_since.unwrap_or_else(Instant::now));
        admits
    }

    /// Records that entries are no longer held back, although the log is still at its limit.
    pub(super) fn stop_holding(&mut self) {
        self.limit.held_since = None;
    }
}
