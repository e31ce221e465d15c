//! Spaces a leader's appends on a volume that limits its requests.
//!
//! Such a volume syncs quickly until a period's requests are used up, and then stalls until the next
//! period. The logs sync as often as they can, so they alone would use them up. A leader that finds
//! this pattern lets its appends begin only in *turns*, so that they share a sync on every member.
//!
//! A limit on the CPU time causes the same pattern, and larger batches help there too. Turns only slow
//! down writers that each wait for their answer, so they end unless appends arrive all through a pause.

use std::time::{Duration, Instant};

/// The time between turns. A sync needs two requests, so this leaves half of the smallest volumes' 500
/// a second to the store.
const SPACING: Duration = Duration::from_millis(8);
/// A sync is quick below half of the spacing, and has stalled from this time on.
const STALL: Duration = Duration::from_millis(20);
/// A stall continues a series if it follows the last one within this time, and after this many quick
/// syncs. A disk that is always slow spaces the syncs by itself.
const PERIOD_MAX: Duration = Duration::from_millis(250);
const QUICK_MIN: u32 = 4;
/// A series of this many stalls shows a limit.
const STALLS_MIN: u32 = 4;
/// Turns hide the limit, so they last this long after the last series.
const SPACED_FOR: Duration = Duration::from_secs(120);
/// Turns end after this many pauses in a row that lack an arrival in one of their halves.
const VAIN_PAUSES_MAX: u32 = 6;

/// What the syncs have shown about the volume.
#[derive(Default)]
pub(super) struct Throttle {
    last_stall_end: Option<Instant>,
    quick_since: u32,
    stalls: u32,
    turns: Option<Turns>,
}

struct Turns {
    until: Instant,
    next: Instant,
    /// Whether an append has arrived in the first half of the current pause.
    has_early: bool,
    /// The pauses that have begun since the last one with an arrival in each half.
    pauses: u32,
}

impl Throttle {
    /// Records a sync.
    pub(super) fn synced(&mut self, start: Instant, took: Duration) {
        if took < STALL {
            self.quick_since = (self.quick_since).saturating_add(u32::from(took < SPACING / 2));
            return;
        }
        let is_periodic = self
            .last_stall_end
            .is_some_and(|end| start < end + PERIOD_MAX);
        if !is_periodic || self.quick_since < QUICK_MIN {
            self.stalls = 0;
        }
        self.stalls += 1;
        (self.last_stall_end, self.quick_since) = (Some(start + took), 0);
        if self.stalls == STALLS_MIN {
            self.stalls = 0;
            self.turns = Some(Turns {
                until: start + SPACED_FOR,
                next: start + took,
                has_early: false,
                pauses: 0,
            });
        }
    }

    /// The turn of an append that is ready now, unless it may begin at once.
    pub(super) fn turn(&mut self, now: impl FnOnce() -> Instant) -> Option<Instant> {
        let turns = self.turns.as_mut()?;
        let now = now();
        if turns.next <= now {
            turns.next = now.max(turns.next + SPACING);
            (turns.has_early, turns.pauses) = (false, turns.pauses + 1);
        }
        if now + SPACING / 2 <= turns.next {
            turns.has_early = true;
        } else if turns.has_early {
            turns.pauses = 0;
        }
        self.turns
            .take_if(|it| it.until <= now || it.pauses > VAIN_PAUSES_MAX);
        self.turns.as_ref().map(|it| it.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const MILLI: Duration = Duration::from_millis(1);
    const LIMITED: [(u32, u32); 2] = [(25, 1), (1, 75)];

    /// The state and the time after ten rounds of these numbers of syncs, with their milliseconds.
    fn after(round: &[(u32, u32)]) -> (Throttle, Instant) {
        let (mut throttle, mut now) = (Throttle::default(), Instant::now());
        for (count, millis) in round.repeat(10) {
            for took in (0..count).map(|_| MILLI * millis) {
                throttle.synced(now, took);
                now += took;
            }
        }
        (throttle, now)
    }

    #[test]
    fn only_a_volume_that_has_lately_stalled_periodically_gets_turns() {
        let has_turns = |round: &[(u32, u32)], later| {
            let (mut throttle, now) = after(round);
            throttle.turn(|| now + later).is_some()
        };
        assert!(has_turns(&LIMITED, MILLI));
        assert!(!has_turns(&LIMITED, SPACED_FOR), "long ago");
        assert!(!has_turns(&[(1, 30)], MILLI), "always slow");
        assert!(!has_turns(&[(5, 10), (1, 30)], MILLI), "never quick");
        assert!(!has_turns(&[(900, 1), (1, 75)], MILLI), "rare stalls");
    }

    #[test]
    fn appends_at_a_steady_rate_share_their_turns() {
        let (mut throttle, now) = after(&LIMITED);
        let turn = |nth| throttle.turn(|| now + MILLI * nth).expect("it is spaced");
        let turns: BTreeSet<_> = (1..1000).map(turn).collect();
        assert_eq!(turns.len(), 126);
    }

    #[test]
    fn turns_end_for_writers_that_wait_for_their_answers() {
        for returns in [[1, 2], [5, 6]] {
            let (mut throttle, mut now) = after(&LIMITED);
            let mut waits = 0;
            while let [_, Some(turn)] = returns.map(|nth| throttle.turn(|| now + MILLI * nth)) {
                (now, waits) = (turn, waits + 1);
                assert!(waits <= VAIN_PAUSES_MAX, "{returns:?}");
            }
            assert!(waits > 0);
        }
    }
}
