//! Remembers where the latest large deletions are in the history.
//!
//! The events of a range deletion or a revocation are sorted by key. So a binary search finds how many
//! keys a span has lost, and a count at an earlier revision needn't read them all. The list exists only
//! in memory, and forgetting a deletion never changes a result.

use crate::{
    backend::Read,
    error::Fault,
    ids::Revision,
    mvcc::history,
    schema::{Family, corrupt, rows},
    span::KeySpan,
};
use std::sync::Arc;

/// Reading fewer events costs about as much as searching them.
const KEYS_MIN: i64 = 512;
/// Beyond this number, the oldest deletion is forgotten.
const DELETIONS_MAX: usize = 32;

/// Large deletions, in the order of the history.
#[derive(Clone, Debug, Default)]
pub(super) struct LargeDeletions(Arc<Vec<SortedDeletion>>);

/// Consecutive events of one revision, which delete keys in ascending order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SortedDeletion {
    pub first: Revision,
    pub keys: i64,
}

impl LargeDeletions {
    /// Adds the newest deletion, unless it is small.
    pub(super) fn add(&mut self, deletion: SortedDeletion) {
        if deletion.keys >= KEYS_MIN {
            let all = Arc::make_mut(&mut self.0);
            if all.len() == DELETIONS_MAX {
                all.remove(0);
            }
            all.push(deletion);
        }
    }

    pub(super) fn after(&self, revision: i64) -> &[SortedDeletion] {
        &self.0[self.0.partition_point(|it| it.first.main <= revision)..]
    }
}

impl SortedDeletion {
    /// The position after the last event.
    pub(crate) fn end(self) -> Revision {
        self.event(self.keys)
    }

    /// The number of deleted keys that are in a span.
    pub(crate) fn keys_in(self, read: &dyn Read, span: KeySpan<'_>) -> Result<i64, Fault> {
        let (KeySpan::One(from) | KeySpan::Range { from, .. }) = span;
        let before = self.leading(read, |key| key < from)?;
        Ok(self.leading(read, |key| key < from || span.contains(key))? - before)
    }

    /// The number of keys that pass `test`. No key may pass after one that fails.
    fn leading(self, read: &dyn Read, test: impl Fn(&[u8]) -> bool) -> Result<i64, Fault> {
        let passes = |number| {
            let event = self.event(number);
            let missing = || corrupt(Family::Log, &rows::log_key(event), "missing deletion");
            history::get(read, event, |row| test(row.key))?.ok_or_else(missing)
        };
        // Most deletions are wholly on one side.
        if !passes(0)? {
            return Ok(0);
        }
        let (mut low, mut high) = (0, self.keys - 1);
        if passes(high)? {
            return Ok(self.keys);
        }
        while high - low > 1 {
            let middle = low.midpoint(high);
            if passes(middle)? {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(high)
    }

    fn event(self, number: i64) -> Revision {
        Revision::new(self.first.main, self.first.sub + number)
    }
}
