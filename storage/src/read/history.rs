//! Reads the history in steps: a large revision as events, or all of it as rows of etcd's bucket `key`.

use super::view::ReadView;
use crate::{
    backend::Uncached,
    error::{Fault, ReadError, Rejection},
    event::Event,
    ids::Revision,
    mvcc::{count::SortedDeletion, history},
    schema::etcd,
};
use bytes::Bytes;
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

    /// Whether [`Self::deleted_keys`] may have a result. Needs no read.
    pub fn begins_with_large_deletion(&self, revision: i64) -> bool {
        self.large_deletion(revision).is_some()
    }

    /// The first and the last key of a revision that is known to be one large deletion and nothing else.
    pub fn deleted_keys(&self, revision: i64) -> Result<Option<RangeInclusive<Bytes>>, Fault> {
        let Some(deletion) = self.large_deletion(revision) else {
            return Ok(None);
        };
        let key = |sub| {
            let event = Revision::new(revision, sub);
            history::get(self.snapshot(), event, |it| Bytes::copy_from_slice(it.key))
        };
        let keys = (key(0)?, key(deletion.keys - 1)?, key(deletion.keys)?);
        Ok(match keys {
            (Some(first), Some(last), None) => Some(first..=last),
            _ => None,
        })
    }

    fn large_deletion(&self, revision: i64) -> Option<SortedDeletion> {
        let first = *self
            .source()
            .counts?
            .deletions_after(revision - 1)
            .first()?;
        let is_kept = revision >= self.compact_revision();
        (is_kept && first.first == Revision::new(revision, 0)).then_some(first)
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

#[cfg(test)]
mod tests {
    use crate::fixture::{Store, bytes, delete_op, put_op, success};

    #[test]
    fn deleted_keys_are_known_only_if_the_revision_has_no_other_event() {
        let (deletion, put) = (|| delete_op("k", "l"), || put_op("other", ""));
        for (operations, expected) in [
            (vec![deletion()], Some(bytes("k000")..=bytes("k599"))),
            (vec![deletion(), put()], None),
            (vec![put(), deletion()], None),
        ] {
            let mut store = Store::memory();
            for number in 0..600 {
                store.put(&format!("k{number:03}"), "");
            }
            store.txn(success(operations)).unwrap();
            let revision = store.put("later", "") - 1;
            let found = [-1, 0, 1].map(|it| store.view().deleted_keys(revision + it).unwrap());
            assert_eq!(found, [None, expected, None]);
        }
    }
}
