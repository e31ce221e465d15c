//! Detects a volume that limits its requests.
//!
//! Such a volume syncs quickly until a period's requests are used up, and then stalls until the next
//! period. The log syncs as often as it can, so it alone would use them up. A leader that finds this
//! pattern spaces its appends (`consensus/batcher.rs`), which also spaces the syncs of its followers.

use std::time::{Duration, Instant};

/// A sync that takes this long has stalled.
const STALL: Duration = Duration::from_millis(20);
/// A stall continues a series if it follows the last one within this time, and after this many quick
/// syncs. A disk that is always slow spaces the syncs by itself.
const PERIOD_MAX: Duration = Duration::from_millis(250);
const QUICK_MIN: u32 = 4;
/// A series of this many stalls shows a limit.
const STALLS_MIN: u32 = 6;
/// Spacing hides the limit, so the finding lasts this long after the last series.
const REMEMBERED_FOR: Duration = Duration::from_secs(120);

/// What the syncs have shown about the volume.
#[derive(Default)]
pub(super) struct Throttle {
    last_stall_end: Option<Instant>,
    quick_since: u32,
    stalls: u32,
    limited_until: Option<Instant>,
}

impl Throttle {
    /// Records a sync.
    pub(super) fn synced(&mut self, start: Instant, took: Duration) {
        self.limited_until.take_if(|until| *until <= start);
        if took < STALL {
            self.quick_since = self.quick_since.saturating_add(1);
            return;
        }
        let is_periodic = self
            .last_stall_end
            .is_some_and(|end| start < end + PERIOD_MAX);
        if !is_periodic || self.quick_since < QUICK_MIN {
            self.stalls = 0;
        }
        self.stalls = self.stalls.saturating_add(1);
        (self.last_stall_end, self.quick_since) = (Some(start + took), 0);
        if self.stalls >= STALLS_MIN && self.limited_until.replace(start + REMEMBERED_FOR).is_none()
        {
            tracing::info!(
                "the log's syncs stall periodically; concurrent writes now share fewer syncs"
            );
        }
    }

    /// Whether the volume seemed to limit its requests at the last sync.
    pub(super) fn is_limited(&self) -> bool {
        self.limited_until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The finding at a quick sync, `later` than ten rounds of these numbers of syncs and their times.
    fn is_limited(round: &[(u32, u64)], later: Duration) -> bool {
        let (mut throttle, mut now) = (Throttle::default(), Instant::now());
        for (count, millis) in round.repeat(10) {
            for took in (0..count).map(|_| Duration::from_millis(millis)) {
                throttle.synced(now, took);
                now += took;
            }
        }
        throttle.synced(now + later, Duration::ZERO);
        throttle.is_limited()
    }

    #[test]
    fn only_a_volume_that_has_lately_stalled_periodically_counts_as_limited() {
        let (limited, now) = ([(25, 1), (1, 75)], Duration::ZERO);
        assert!(is_limited(&limited, now));
        assert!(!is_limited(&limited, REMEMBERED_FOR), "long ago");
        assert!(!is_limited(&[(1, 30)], now), "always slow");
        assert!(!is_limited(&[(900, 1), (1, 75)], now), "rare stalls");
    }
}
