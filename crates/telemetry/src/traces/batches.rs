//! Remembers when recent batches of log entries were synced and applied.

use super::is_enabled;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    ops::Range,
    time::{Duration, Instant},
};

/// A call looks its entry up right after the apply, so it needs only the last few batches. A call
/// that is later than this many gets no spans for its entry.
const BATCHES_MAX: usize = 1024;

/// The writes to the raft log, each including its sync.
pub static LOG_SYNCS: BatchHistory = BatchHistory::new();
/// The batches that the state machine has applied.
pub static APPLIES: BatchHistory = BatchHistory::new();

/// The most recent batches of a stage that processes entries in log order.
pub struct BatchHistory(Mutex<VecDeque<Batch>>);

struct Batch {
    /// The index after the batch's last entry.
    end_index: u64,
    time: Range<Instant>,
}

impl BatchHistory {
    const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// Records that a batch has just completed the entries below `end_index`, if tracing is on.
    #[inline]
    pub fn record(&self, end_index: u64, took: impl FnOnce() -> Duration) {
        if is_enabled() {
            let (took, now) = (took(), Instant::now());
            self.push(end_index, now - took..now);
        }
    }

    #[cold]
    fn push(&self, end_index: u64, time: Range<Instant>) {
        let mut batches = self.0.lock();
        if batches.len() == BATCHES_MAX {
            batches.pop_front();
        }
        batches.push_back(Batch { end_index, time });
    }

    /// The time of the batch with the entry at `index`. A batch from before `proposed` can only
    /// have held another entry at that index, which a new leader has replaced.
    pub(super) fn find(&self, index: u64, proposed: Instant) -> Option<Range<Instant>> {
        let batches = self.0.lock();
        let covers = |batch: &&Batch| batch.end_index > index && batch.time.end >= proposed;
        let (age, first) = batches.iter().rev().take_while(covers).enumerate().last()?;
        (age + 1 < BATCHES_MAX).then(|| first.time.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_belongs_to_the_first_batch_that_covers_it() {
        let (history, start) = (BatchHistory::new(), Instant::now());
        let at = |secs| start + Duration::from_secs(secs);
        for (end_index, secs) in [(5, 0), (9, 2), (9, 4), (12, 6)] {
            history.push(end_index, at(secs)..at(secs + 1));
        }
        assert_eq!(history.find(4, start), Some(at(0)..at(1)));
        assert_eq!(history.find(5, start), Some(at(2)..at(3)));
        assert_eq!(history.find(9, start), Some(at(6)..at(7)));
        assert_eq!(history.find(12, start), None);
        // A new leader replaces the entry at 9.
        history.push(10, at(9)..at(10));
        assert_eq!(history.find(9, at(8)), Some(at(9)..at(10)));
    }

    #[test]
    fn a_forgotten_entry_gets_no_time_of_another_batch() {
        let (history, now) = (BatchHistory::new(), Instant::now());
        (1..3000).for_each(|end_index| history.push(end_index, now..now));
        assert_eq!(history.0.lock().len(), BATCHES_MAX);
        assert_eq!(history.find(7, now), None);
    }
}
