//! Throttles long background reads while there are writes. If all cores are busy, a raft log write
//! waits several times longer for the disk (docs/reference/benchmarks.md).

use super::Reader;
use std::time::{Duration, Instant};

/// Throttling continues for this long after the last applied entry.
const WRITE_WINDOW: Duration = Duration::from_millis(100);

/// The length of a pause, as a multiple of the preceding step's duration.
const PAUSE_FACTOR: u32 = 2;
/// The maximum length of a pause. A step may have been slow merely because its thread was
/// descheduled.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Throttles one long operation, which calls `pause` after each step.
pub struct Throttle<'a> {
    reader: &'a Reader,
    applied: Option<u64>,
    /// When the applied index was last seen to advance.
    last_write: Option<Instant>,
    /// The end of the last pause.
    step: Option<Instant>,
}

impl<'a> Throttle<'a> {
    /// Creates a throttle that hasn't seen any writes yet.
    pub fn new(reader: &'a Reader) -> Self {
        Self {
            reader,
            applied: None,
            last_write: None,
            step: None,
        }
    }

    /// Ends a step. While entries are being applied, this blocks for twice the duration of the
    /// step.
    pub fn pause(&mut self) {
        self.pause_by(PAUSE_FACTOR);
    }

    /// Like `pause`, but blocks only for the duration of the step.
    pub fn pause_briefly(&mut self) {
        self.pause_by(1);
    }

    fn pause_by(&mut self, factor: u32) {
        let applied = self.reader.member.node.status().applied_index;
        let last = self.applied.replace(applied);
        if last.is_some_and(|last| last != applied) {
            self.last_write = Some(Instant::now());
        }
        // The first call never pauses, because it can't tell yet whether entries are being applied.
        if let Some(begun) = self.step
            && self
                .last_write
                .is_some_and(|at| at.elapsed() < WRITE_WINDOW)
        {
            std::thread::sleep((begun.elapsed() * factor).min(PAUSE_MAX));
        }
        self.step = Some(Instant::now());
    }

    /// Like `pause`, but for work that a client waits for. Pauses only while the read pool uses at
    /// least as many threads as there are cores.
    pub fn pause_if_saturated(&mut self) {
        if self.reader.pool.is_saturated() {
            self.pause();
        } else {
            self.step = Some(Instant::now());
        }
    }
}
