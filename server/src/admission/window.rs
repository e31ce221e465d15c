//! How much work may be in flight.
//!
//! Work in flight can't be overtaken, so it delays every client. Too little of it leaves the disks and
//! the network idle. The window therefore follows the latency: it grows while work completes within
//! twice the latency of an idle cluster, and shrinks otherwise.

use std::{ops::RangeInclusive, time::Duration};

/// A latency up to this one never shrinks the window.
const LATENCY_TOLERATED: Duration = Duration::from_millis(20);

/// A backlog hides that the cluster has become faster. So a window that tolerates a longer latency
/// starts anew after this many times its size.
const PROBE_ROUNDS: u64 = 64;

/// The size of a window, within its bounds.
pub struct Window {
    size: u64,
    bounds: RangeInclusive<u64>,
    /// The estimated latency without a backlog.
    base: Duration,
    /// The work that has completed since the last probe.
    completed: u64,
}

impl Window {
    /// Starts at the lower bound.
    pub fn between(min: u64, max: u64) -> Self {
        Self {
            size: min,
            bounds: min..=max.max(min),
            base: LATENCY_TOLERATED,
            completed: 0,
        }
    }

    /// Never changes.
    pub fn fixed(size: u64) -> Self {
        Self::between(size, size)
    }

    pub(super) fn limit(&mut self, max: u64) {
        let min = *self.bounds.start();
        self.bounds = min..=max.max(min);
        self.size = self.size.min(*self.bounds.end());
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Adapts to work of this weight that has completed. `is_full` says whether other work waits.
    pub(super) fn adapt(&mut self, weight: u64, took: Duration, is_full: bool) {
        let (min, max) = (*self.bounds.start(), *self.bounds.end());
        self.base = self.base.min(took);
        self.completed = self.completed.saturating_add(weight);
        // Stricter for the smallest window, so that the base rises enough to leave room for growth.
        let expected = self.base * if self.size > min { 4 } else { 3 } / 2;
        if 2 * self.base > LATENCY_TOLERATED && self.completed > PROBE_ROUNDS * self.size {
            (self.size, self.completed) = (min, 0);
        } else if took <= LATENCY_TOLERATED.max(expected) {
            self.size = max.min(self.size + u64::from(is_full) * weight / 2);
        } else if self.size > min {
            self.size = min.max(self.size.saturating_sub(weight / 2));
        } else {
            // Even the smallest window is slow, so the disks or the network are.
            self.base += (took - self.base) / (2 * min / weight.max(1)).clamp(4, 256) as u32;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mean size after many calls to a cluster with this round trip and this time for each call.
    fn settle(window: &mut Window, round_trip_millis: u64, call_micros: u64) -> u64 {
        let sizes = std::iter::repeat_with(|| {
            let backlog = Duration::from_micros(window.size() / 100 * call_micros);
            window.adapt(
                100,
                Duration::from_millis(round_trip_millis).max(backlog),
                true,
            );
            window.size() / 100
        });
        sizes.skip(200_000).take(100_000).sum::<u64>() / 100_000
    }

    #[test]
    fn a_few_large_writes_teach_it_a_slow_disk() {
        let mut window = Window::between(2 << 20, 32 << 20);
        (0..20).for_each(|_| window.adapt(1 << 20, Duration::from_millis(60), true));
        assert!(window.size() > 8 << 20);
    }

    #[test]
    fn the_window_fills_a_long_round_trip_but_builds_no_backlog() {
        let mut window = Window::between(6400, 400_000);
        assert!((190..210).contains(&settle(&mut window, 2, 100)));
        // The leader moves to another region, and back.
        assert!(settle(&mut window, 100, 100) >= 1000);
        assert!((190..210).contains(&settle(&mut window, 2, 100)));
        assert_eq!(settle(&mut window, 2, 1), 4000);
    }
}
