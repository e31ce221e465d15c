//! The state that reads are answered from, and the walk over its keys at a revision.

use super::{
    count::CountTable,
    current,
    page_counts::PageCounts,
    versions,
    visit::{Values, Visit},
};
use crate::{
    backend::Read,
    error::{Fault, Rejection},
    jumps,
    span::KeySpan,
};
use sternpost_proto::internal::RevisionJump;

/// The state that a request is answered from.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub read: &'a dyn Read,
    /// The current revision.
    pub revision: i64,
    pub compact_revision: i64,
    /// The revisions that these jumps have skipped count as compacted.
    pub jumps: &'a [RevisionJump],
    /// The count table, which has the number of live keys in each block (a range of consecutive
    /// keys). If `None`, keys are counted one by one.
    pub counts: Option<&'a CountTable>,
    /// The counts of earlier pages. `None` unless all readable revisions are complete.
    pub page_counts: Option<&'a PageCounts>,
}

impl Source<'_> {
    /// Returns the revision to read at. A requested revision of 0 or less means the current one.
    pub(crate) fn resolve(&self, requested: i64) -> Result<i64, Rejection> {
        let revision = if requested <= 0 {
            self.revision
        } else {
            requested
        };
        if revision > self.revision {
            return Err(Rejection::FutureRevision);
        }
        if self.is_compacted(revision) {
            return Err(Rejection::Compacted);
        }
        Ok(revision)
    }

    pub(crate) fn is_compacted(&self, revision: i64) -> bool {
        revision < self.compact_revision || jumps::is_skipped(self.jumps, revision)
    }

    /// Passes the keys of a span, as they were at `revision`, to `visit`, in order.
    pub(crate) fn walk(
        &self,
        span: KeySpan<'_>,
        revision: i64,
        values: Values,
        visit: &mut Visit<'_>,
    ) -> Result<(), Fault> {
        if revision >= self.revision {
            current::walk(self.read, self.counts, span, values, visit)
        } else {
            versions::walk(self.read, self.counts, span, revision, values, visit)
        }
    }
}
