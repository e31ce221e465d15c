//! Counts the keys of a range at any revision, in the cheapest of several ways.

use crate::{
    error::Fault,
    ids::Revision,
    mvcc::{count::CountTable, history, page_counts::PageCount, source::Source, visit::Values},
    schema::rows::LogChange,
    span::KeySpan,
};
use std::{iter::once, ops::ControlFlow};

/// Reading an event with its value costs about as much as passing this many keys.
const KEYS_PER_EVENT: i64 = 8;
/// Reading this many events costs about as much as opening the two iterators over the keys.
pub(super) const GROWTH_EVENTS_MIN: i64 = 64;
/// A list with fewer keys left gets no page count, because counting them again is cheap.
const PAGE_COUNT_KEYS_MIN: i64 = 128;
/// A page count is always used if the count table puts at most this many keys between it and the
/// page.
const NEAR_KEYS_MAX: u64 = 1024;

impl Source<'_> {
    /// Counts the keys of a span at `revision`.
    pub(crate) fn count(&self, span: KeySpan<'_>, revision: i64) -> Result<i64, Fault> {
        if let Some(counts) = self.counts {
            if revision < self.revision
                && let Some(count) = self.count_from_earlier_page(counts, span, revision)?
            {
                return Ok(count);
            }
            let now = counts.count(self.read, span)? as i64;
            if let Some(since) = self.growth_since(counts, span, revision, now)? {
                return Ok(now - since);
            }
        }
        self.count_each(span, revision)
    }

    /// Records that `keys` keys of a span are at or after `from`.
    pub(super) fn remember_count(
        &self,
        span: KeySpan<'_>,
        revision: i64,
        from: Vec<u8>,
        keys: i64,
    ) {
        if let (Some(page_counts), KeySpan::Range { until, .. }) = (self.page_counts, span)
            && keys >= PAGE_COUNT_KEYS_MIN
            && !self.read.has_skipped_rows()
        {
            let until = until.map(<[u8]>::to_vec);
            page_counts.add(PageCount {
                revision,
                from,
                until,
                keys,
            });
        }
    }

    /// Derives a count from that of an earlier page, unless the end of the span is closer.
    fn count_from_earlier_page(
        &self,
        counts: &CountTable,
        span: KeySpan<'_>,
        revision: i64,
    ) -> Result<Option<i64>, Fault> {
        let (Some(page_counts), KeySpan::Range { from, until }, false) =
            (self.page_counts, span, span.is_empty())
        else {
            return Ok(None);
        };
        let Some(page_count) = page_counts.before(revision, from, until) else {
            return Ok(None);
        };
        let passed = KeySpan::Range {
            from: &page_count.from,
            until: Some(from),
        };
        if counts.count_at_most(passed) > counts.count_at_most(span).max(NEAR_KEYS_MAX) {
            return Ok(None);
        }
        Ok(Some(page_count.keys - self.count_each(passed, revision)?))
    }

    fn count_each(&self, span: KeySpan<'_>, revision: i64) -> Result<i64, Fault> {
        let mut count = 0;
        self.walk(span, revision, Values::Skip, &mut |_| {
            count += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(count)
    }

    /// Returns how many keys a span has gained since `revision`; `now` is its
    /// current number of keys.
    ///
    /// The difference is computed from the history. Returns `None` if there are so many events
    /// that iterating over the keys is cheaper.
    fn growth_since(
        &self,
        counts: &CountTable,
        span: KeySpan<'_>,
        revision: i64,
        now: i64,
    ) -> Result<Option<i64>, Fault> {
        if revision >= self.revision {
            return Ok(Some(0));
        }
        let (deletions, mut lost) = (counts.deletions_after(revision), 0);
        for deletion in deletions {
            lost += deletion.keys_in(self.read, span)?;
        }
        let mut left = ((now + lost) / KEYS_PER_EVENT).max(GROWTH_EVENTS_MIN);
        if self.revision - revision > left {
            return Ok(None);
        }
        // The other events are before, between and after these deletions.
        let starts =
            once(Revision::new(revision + 1, 0)).chain(deletions.iter().map(|it| it.end()));
        let ends = deletions.iter().map(|it| Some(it.first)).chain([None]);
        let mut growth = -lost;
        for (from, until) in starts.zip(ends) {
            history::walk(self.read, from, self.revision, &mut |at, event| {
                if Some(at) == until {
                    return Ok(ControlFlow::Break(()));
                }
                left -= 1;
                growth += match event.change {
                    LogChange::Put { version: 1, .. } => i64::from(span.contains(event.key)),
                    LogChange::Put { .. } | LogChange::Bump => 0,
                    LogChange::Delete => -i64::from(span.contains(event.key)),
                };
                Ok(if left > 0 {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            })?;
            if left == 0 {
                return Ok(None);
            }
        }
        Ok(Some(growth))
    }
}

/// Counts the keys that a scan has read, starting at the beginning of its span. If the scan gets
/// past the end of the first block of the count table, the response's `count` can reuse the scan's
/// count for that block instead of reading those keys again. The count table supplies the count for
/// the rest of the span.
pub(super) struct PartialCount<'s> {
    boundary: Option<&'s [u8]>,
    pub all: i64,
    inside: i64,
}

impl<'s> PartialCount<'s> {
    pub(super) fn new(source: &'s Source<'_>, span: KeySpan<'_>, revision: i64) -> Self {
        let boundary = match (source.counts, span) {
            (Some(counts), KeySpan::Range { from, .. }) if revision >= source.revision => {
                counts.boundary_after(from)
            }
            _ => None,
        };
        Self {
            boundary,
            all: 0,
            inside: 0,
        }
    }

    pub(super) fn record(&mut self, key: &[u8]) {
        // Keys arrive in order, so once one key is past the boundary, later keys needn't be
        // compared with it.
        if self.inside == self.all && self.boundary.is_some_and(|boundary| key < boundary) {
            self.inside += 1;
        }
        self.all += 1;
    }

    /// Returns the number of keys that needn't be counted again, and the span that remains to be
    /// counted.
    pub(super) fn rest<'k>(&self, span: KeySpan<'k>) -> (i64, KeySpan<'k>)
    where
        's: 'k,
    {
        match (span, self.boundary) {
            (KeySpan::Range { until, .. }, Some(from)) if self.all > self.inside => {
                (self.inside, KeySpan::Range { from, until })
            }
            _ => (0, span),
        }
    }
}
