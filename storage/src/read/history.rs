//! Reads the history in steps: a large revision as events, or all of it as rows of etcd's bucket `key`.

use super::view::ReadView;
use crate::{
    backend::Uncached,
    error::{Fault, ReadError, Rejection},
    event::Event,
    ids::Revision,
    mvcc::history,
    schema::etcd,
};
use std::{
    ops::{ControlFlow, RangeInclusive},
    sync::Arc,
};

/// Called with the key and the value of each row; `Break` ends the step.
pub type VisitRow<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// Exports the history of one view.
///
/// The rows include those that are compacted but not deleted yet. A store that
/// is built from them must finish the pending compaction, as etcd does when it
/// starts. See [`ReadView::finished_compaction`].
pub struct HistoryRows {
    view: Arc<ReadView>,
    next: Revision,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl ReadView {
    /// Returns the first events of a revision that have these sub-revisions, until they take
    /// `bytes_max` of memory. The result is empty only if there are none.
    pub fn revision_part(
        &self,
        revision: i64,
        subs: RangeInclusive<i64>,
        bytes_max: usize,
    ) -> Result<Vec<Event>, ReadError> {
        if revision < self.compact_revision() {
            return Err(Rejection::Compacted.into());
        }
        let read = Uncached(self.snapshot());
        Ok(history::part(&read, revision, subs, bytes_max)?)
    }

    /// Starts an export at the first row.
    pub fn history_rows(self: &Arc<Self>) -> HistoryRows {
        self.history_rows_from(0)
    }

    /// Starts an export at the first row of a revision.
    pub fn history_rows_from(self: &Arc<Self>, revision: i64) -> HistoryRows {
        HistoryRows {
            view: self.clone(),
            next: Revision::new(revision, 0),
            key: Vec::new(),
            value: Vec::new(),
        }
    }
}

impl HistoryRows {
    /// Passes rows to `visit` until it returns `Break`. Returns whether the end
    /// of the history was reached.
    pub fn step(&mut self, visit: &mut VisitRow<'_>) -> Result<bool, Fault> {
        let Self {
            view,
            next,
            key,
            value,
        } = self;
        let mut is_last = true;
        history::walk(
            &Uncached(view.snapshot()),
            *next,
            view.revision(),
            &mut |revision, row| {
                key.clear();
                etcd::put_key(key, revision, &row.change);
                value.clear();
                etcd::put_value(value, revision, &row);
                *next = Revision::new(revision.main, revision.sub + 1);
                let flow = visit(key, value);
                is_last = flow.is_continue();
                Ok(flow)
            },
        )?;
        Ok(is_last)
    }
}
