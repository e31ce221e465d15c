//! Spaces the log's syncs on a volume that limits its requests.
//!
//! Such a volume syncs quickly until a period's requests are used up, and then stalls until the next
//! period. The log syncs as often as it can, so it alone would use them up. With fewer and larger
//! syncs, each write waits a few milliseconds instead.

use std::time::{Duration, Instant};

/// A sync that takes this long has stalled.
const STALL: Duration = Duration::from_millis(20);
/// A stall continues a series if it follows the last one within this time, and after this many quick
/// syncs. A disk that is always slow spaces the syncs by itself.
const PERIOD_MAX: Duration = Duration::from_millis(250);
const QUICK_MIN: u32 = 4;
/// A series of this many stalls shows a limit.
const STALLS_MIN: u32 = 4;
/// A sync needs two requests, so this leaves half of the smallest volumes' 500 a second to the store.
const SPACING: Duration = Duration::from_millis(8);
/// Spacing hides the limit, so it lasts this long after the last series.
const SPACED_FOR: Duration = Duration::from_secs(120);

/// What the syncs have shown about the volume.
#[derive(Default)]
pub(super) struct Throttle {
    last_stall_end: Option<Instant>,
    quick_since: u32,
    stalls: u32,
    limited_until: Option<Instant>,
    next_sync: Option<Instant>,
}

impl Throttle {
    /// Records a sync of this many entries.
    pub(super) fn synced(&mut self, start: Instant, took: Duration, entries: usize) {
        if took < STALL {
            self.quick_since = self.quick_since.saturating_add(1);
        } else {
            let is_periodic = self
                .last_stall_end
                .is_some_and(|end| start < end + PERIOD_MAX);
            let continues = is_periodic && self.quick_since >= QUICK_MIN;
            self.stalls = if continues {
                self.stalls.saturating_add(1)
            } else {
                1
            };
            (self.last_stall_end, self.quick_since) = (Some(start + took), 0);
            if self.stalls >= STALLS_MIN {
                self.limited_until = Some(start + SPACED_FOR);
            }
        }
        // A lone writer waits for each answer, so nothing could join its next entry.
        let is_spaced = entries > 1 && self.limited_until.is_some_and(|until| start < until);
        self.next_sync = is_spaced.then(|| start + SPACING);
    }

    /// How long the next batch should still collect entries.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.next_sync?.checked_duration_since(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a sync of `entries` is followed by a pause, `later` than ten rounds of these syncs.
    fn pauses(round: &[(u32, u64)], later: Duration, entries: usize) -> bool {
        let (mut throttle, mut now) = (Throttle::default(), Instant::now());
        for &(count, millis) in round.repeat(10).iter() {
            for took in (0..count).map(|_| Duration::from_millis(millis)) {
                throttle.synced(now, took, 2);
                now += took;
            }
        }
        throttle.synced(now + later, Duration::ZERO, entries);
        throttle.next_sync.is_some()
    }

    #[test]
    fn only_concurrent_writes_on_a_volume_that_stalls_periodically_are_spaced() {
        let limited = [(25, 1), (1, 75)];
        assert!(pauses(&limited, Duration::ZERO, 2));
        assert!(!pauses(&limited, Duration::ZERO, 1), "a lone writer");
        assert!(!pauses(&limited, SPACED_FOR, 2), "long ago");
        assert!(!pauses(&[(1, 30)], Duration::ZERO, 2), "always slow");
        assert!(
            !pauses(&[(900, 1), (1, 75)], Duration::ZERO, 2),
            "rare stalls"
        );
    }
}
