//! Rate-limited progress reports for long operations on a known number of bytes.

use std::time::{Duration, Instant};

/// Progress of one operation.
pub struct Progress<T> {
    total: u64,
    done: u64,
    every: Duration,
    reported_at: Instant,
    report: T,
}

impl<T: Fn(u64, u64)> Progress<T> {
    /// Starts at 0 of `total` bytes. Calls `report(done, total)` at most once per `every`.
    pub fn new(total: u64, every: Duration, report: T) -> Self {
        Self {
            total,
            done: 0,
            every,
            reported_at: Instant::now(),
            report,
        }
    }

    /// Adds processed bytes, and reports if the last report is old enough.
    pub fn add(&mut self, bytes: u64) {
        self.reach(self.done + bytes);
    }

    /// Like [`Self::add`], but takes the total number of bytes processed so far.
    pub fn reach(&mut self, done: u64) {
        self.done = done;
        if self.reported_at.elapsed() >= self.every {
            self.reported_at = Instant::now();
            (self.report)(self.done, self.total);
        }
    }
}
