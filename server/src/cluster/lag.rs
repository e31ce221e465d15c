//! Measures in time how far the other members lag, from the applied indexes in their probes.
//!
//! For a standby, that is the span of the writes that a promotion would lose. Only this member's clock
//! is used, and a measurement errs on the high side.

use std::time::Duration;
use tokio::time::Instant;

/// The lag of one member.
pub struct Lag {
    /// The member has all entries that this one had applied at that time.
    complete_at: Instant,
    /// A later time, and this member's applied index then.
    goal: Option<(Instant, u64)>,
    probed_at: Instant,
}

impl Lag {
    /// Begins without a lag.
    pub fn new(now: Instant) -> Self {
        Self {
            complete_at: now,
            goal: None,
            probed_at: now,
        }
    }

    /// Records both applied indexes of a probe. `theirs` is `None` without an answer.
    pub fn record(&mut self, begun: Instant, own: u64, theirs: Option<u64>) {
        self.probed_at = begun;
        if let Some((at, _)) = self.goal.take_if(|(_, index)| theirs >= Some(*index)) {
            self.complete_at = at;
        }
        if theirs >= Some(own) {
            self.complete_at = begun;
        } else {
            self.goal.get_or_insert((begun, own));
        }
    }

    /// The lag at the last probe.
    pub fn duration(&self) -> Duration {
        self.probed_at.saturating_duration_since(self.complete_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_grows_only_while_a_member_is_stalled_or_silent() {
        let start = Instant::now();
        let mut lag = Lag::new(start);
        for (secs, own, theirs, expected) in [
            (2, 10, Some(10), 0),
            (4, 20, Some(19), 2),
            (6, 30, Some(29), 2),
            (8, 40, Some(29), 4),
            (60, 40, None, 56),
            (62, 40, Some(40), 0),
            (70, 40, None, 8),
        ] {
            lag.record(start + Duration::from_secs(secs), own, theirs);
            assert_eq!(lag.duration().as_secs(), expected, "at {secs} s");
        }
    }
}
