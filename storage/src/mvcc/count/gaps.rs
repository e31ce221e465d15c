//! Remembers key ranges that contain many deleted keys and no live one.
//!
//! A lock or a queue creates and deletes keys under one prefix, and reads the first of them again and
//! again. The block of that prefix is never empty, so each read would pass all tombstones that RocksDB
//! has not compacted yet. Gaps exist only in memory, and forgetting one never changes a result.

use crate::{backend::Read, error::Fault, schema::Family};
use bytes::Bytes;
use std::sync::Arc;

/// The writer looks for gaps after this many deletions.
pub(super) const DELETIONS_PER_SEARCH: usize = 64;
/// A new gap covers at least this many deletions. Passing fewer is cheaper than a second scan.
const GAP_DELETIONS_MIN: usize = 16;
/// Beyond this number, the gap that has not grown for the longest time is forgotten.
const GAPS_MAX: usize = 16;
/// The writer gives up on a range with more tombstones than this, because writes wait meanwhile.
const TOMBSTONES_MAX: u64 = 1024;

/// Ranges without live keys, in key order. They don't overlap.
#[derive(Clone, Debug, Default)]
pub(super) struct Gaps(Arc<Vec<Gap>>);

#[derive(Clone, Debug)]
pub(super) struct Gap {
    pub from: Bytes,
    pub until: Bytes,
    /// Higher for a gap that has grown more recently.
    grown: u64,
}

impl Gaps {
    /// The first gap that overlaps `[from, until)`.
    pub(super) fn first_in(&self, from: &[u8], until: Option<&[u8]>) -> Option<&Gap> {
        let gap = self.0.get(self.first_ending_after(from))?;
        until.is_none_or(|until| gap.from < until).then_some(gap)
    }

    /// Splits the gap that contains a new key, if there is one.
    pub(super) fn exclude(&mut self, key: &[u8]) {
        let at = self.first_ending_after(key);
        let Some(gap) = self.0.get(at).filter(|gap| gap.from <= key) else {
            return;
        };
        let [mut lower, mut upper] = [gap.clone(), gap.clone()];
        (lower.until, upper.from) = (Bytes::copy_from_slice(key), after(key));
        let parts = [lower, upper].into_iter().filter(|it| it.from < it.until);
        Arc::make_mut(&mut self.0).splice(at..=at, parts);
        self.forget_oldest();
    }

    /// Adds the gaps that the deletion of these keys has left. `read` must have no pending changes.
    pub(super) fn search(&mut self, read: &dyn Read, deleted: &mut [Bytes]) -> Result<(), Fault> {
        deleted.sort_unstable();
        let (runs, _) = deleted.as_chunks::<GAP_DELETIONS_MIN>();
        for [first, .., last] in runs {
            let until = after(last);
            if has_no_keys(read, first, &until)? {
                self.add(read, Bytes::copy_from_slice(first), until)?;
            }
        }
        Ok(())
    }

    /// Adds a gap, and joins it with all gaps that no live key separates from it.
    fn add(&mut self, read: &dyn Read, mut from: Bytes, mut until: Bytes) -> Result<(), Fault> {
        let mut at = self.first_ending_after(&from);
        let gaps = Arc::make_mut(&mut self.0);
        let grown = gaps.iter().map(|gap| gap.grown + 1).max().unwrap_or(0);
        while at < gaps.len() && has_no_keys(read, &until, &gaps[at].from)? {
            let next = gaps.remove(at);
            (from, until) = (from.min(next.from), until.max(next.until));
        }
        while at > 0 && has_no_keys(read, &gaps[at - 1].until, &from)? {
            at -= 1;
            from = gaps.remove(at).from;
        }
        gaps.insert(at, Gap { from, until, grown });
        self.forget_oldest();
        Ok(())
    }

    fn first_ending_after(&self, key: &[u8]) -> usize {
        self.0.partition_point(|gap| gap.until <= key)
    }

    fn forget_oldest(&mut self) {
        if self.0.len() > GAPS_MAX
            && let Some(oldest) = (0..self.0.len()).min_by_key(|&at| self.0[at].grown)
        {
            Arc::make_mut(&mut self.0).remove(oldest);
        }
    }
}

/// Whether a short scan proves that `[from, until)` has no live key.
fn has_no_keys(read: &dyn Read, from: &[u8], until: &[u8]) -> Result<bool, Fault> {
    if until <= from {
        return Ok(true);
    }
    let scan = read.scan_limited(Family::Cur, from, Some(until), TOMBSTONES_MAX)?;
    Ok(scan.item().is_none() && !scan.hit_limit())
}

/// The smallest key that is greater than `key`.
fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
