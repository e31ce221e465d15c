//! Queries about changes: their sizes, and when certain keys have changed.

use super::{budget::ReadBudget, view::ReadView};
use crate::{
    error::Fault,
    ids::Revision,
    mvcc::{history, versions},
    schema::{
        Family,
        rows::{self, LogChange, VerRow},
    },
    span::KeySpan,
};
use bytes::Bytes;
use std::ops::ControlFlow;
use sternpost_proto::mvccpb::KeyValue;

/// A search for the next change gives up after this much, a fraction of a watch's read of history.
const NEXT_CHANGE_BUDGET: ReadBudget = ReadBudget {
    rows: 512,
    bytes: 256 << 10,
};

/// Called with the key and the value length of each change; `Break` ends the walk.
pub type VisitSize<'v> = dyn FnMut(&[u8], usize) -> ControlFlow<()> + 'v;

impl ReadView {
    /// Visits the changes in order, starting at position `from` and ending with revision `to`. If
    /// `visit` returns `Break`, returns the position at which to continue.
    pub fn change_sizes(
        &self,
        from: Revision,
        to: i64,
        visit: &mut VisitSize<'_>,
    ) -> Result<Option<Revision>, Fault> {
        let mut next = None;
        history::walk(self.snapshot(), from, to, &mut |revision, row| {
            let flow = match row.change {
                LogChange::Put { value, .. } => visit(row.key, value.len()),
                LogChange::Delete => visit(row.key, 0),
                LogChange::Bump => ControlFlow::Continue(()),
            };
            next = flow
                .is_break()
                .then(|| Revision::new(revision.main, revision.sub + 1));
            Ok(flow)
        })?;
        Ok(next)
    }

    /// Returns a revision before which these keys have no change since `from`, at most the view's.
    /// If they have few versions, it is that of their next change; otherwise it is `from`.
    pub fn quiet_until(&self, key: &[u8], range_end: &[u8], from: i64) -> Result<i64, Fault> {
        if !(self.compact_revision()..self.revision()).contains(&from) {
            return Ok(from);
        }
        let bounded = self.with_budget(NEXT_CHANGE_BUDGET);
        let (source, span) = (bounded.source(), KeySpan::new(key, range_end));
        let first = versions::first_change(source.read, source.counts, span, from);
        if bounded.budget_exceeded() {
            Ok(from)
        } else {
            Ok(first?.unwrap_or(self.revision()))
        }
    }

    /// Returns the last change to `key` at or before `revision`, unless it has been compacted. A
    /// deletion has version 0.
    pub fn last_change(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Fault> {
        if revision < self.compact_revision().max(1) {
            return Ok(None);
        }
        let read = self.snapshot();
        let mut current = None;
        read.get(Family::Cur, key, &mut |row| {
            current = Some(rows::decode_current(key, row).map(|(header, _)| header.modified));
        })?;
        if let Some(modified) = current.transpose()?.filter(|it| it.main <= revision) {
            return history::version_at(read, modified).map(Some);
        }
        let (mut from, mut until) = (Vec::new(), Vec::new());
        rows::put_ver_seek(&mut from, key, revision);
        rows::put_ver_seek(&mut until, key, 0);
        let versions = read.scan(Family::Ver, &from, Some(&until))?;
        let Some((name, row)) = versions.item() else {
            return Ok(None);
        };
        let (_, modified) = rows::split_ver_key(name)?;
        Ok(Some(match rows::decode_ver(name, row)? {
            VerRow::Live { .. } => history::version_at(read, modified)?,
            VerRow::Tombstone => KeyValue {
                key: Bytes::copy_from_slice(key),
                mod_revision: modified.main,
                ..KeyValue::default()
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Store, bytes, put_op, success, text};

    proptest::proptest! {
        #[test]
        fn keys_are_quiet_until_their_next_event(
            steps in proptest::collection::vec((0..8_u8, "[a-d]"), 1..40),
        ) {
            let mut store = Store::memory();
            for (kind, key) in &steps {
                let revision = store.view().revision();
                match kind {
                    0 => _ = store.compact((revision - 2).max(1)),
                    1 => _ = store.run_compaction(),
                    2 => _ = store.delete(key, ""),
                    3 => _ = store.delete(key, "d"),
                    _ => _ = store.put(key, ""),
                }
            }
            let view = store.view();
            for from in view.compact_revision().max(1)..view.revision() {
                let history = view.history(from, usize::MAX, usize::MAX).unwrap();
                for (key, end) in [("a", ""), ("d", ""), ("b", "d"), ("c", "\0"), ("d", "a")] {
                    let span = KeySpan::new(key.as_bytes(), end.as_bytes());
                    let mut events = history.iter().flat_map(|it| &it.events);
                    let next = events.find(|it| span.contains(&it.key));
                    assert_eq!(
                        view.quiet_until(key.as_bytes(), end.as_bytes(), from).unwrap(),
                        next.map_or(view.revision(), |it| it.revision.main),
                        "{key}..{end} from {from}"
                    );
                }
            }
        }
    }

    #[test]
    fn nothing_counts_as_quiet_among_many_versions_or_before_the_compaction() {
        let mut store = Store::memory();
        for key in ["quiet", "other", "other"] {
            store.put(key, "");
        }
        for _ in 0..=NEXT_CHANGE_BUDGET.rows {
            store.put("busy", "");
        }
        store.compact(4).unwrap();
        let view = store.view();
        let until = |key: &str, from| view.quiet_until(key.as_bytes(), b"", from).unwrap();
        assert_eq!(
            [until("quiet", 3), until("quiet", 4), until("busy", 4)],
            [3, view.revision(), 4]
        );
    }

    #[test]
    fn changes_before_the_compaction_are_not_returned() {
        let mut store = Store::memory();
        let [first, second, third] = ["1", "2", "3"].map(|value| store.put("k", value));
        store.compact(second).unwrap();
        let view = store.view();
        let found = |revision| Some(view.last_change(b"k", revision).unwrap()?.mod_revision);
        assert_eq!(
            [first, second, third].map(found),
            [None, Some(second), Some(third)]
        );
    }

    #[test]
    fn a_deletion_is_returned_with_its_key_and_revision() {
        let mut store = Store::memory();
        store.put("k", "1");
        store.delete("k", "");
        let deleted = store.view().revision();
        let other = store.put("other", "");
        store.put("k", "2");
        let expected = KeyValue {
            key: bytes("k"),
            mod_revision: deleted,
            ..KeyValue::default()
        };
        assert_eq!(
            store.view().last_change(b"k", other).unwrap(),
            Some(expected)
        );
    }

    #[test]
    fn a_walk_over_change_sizes_continues_after_the_last_visited_change() {
        let mut store = Store::memory();
        store
            .txn(success(vec![put_op("a", "1"), put_op("b", "22")]))
            .unwrap();
        store.delete("a", "");
        let later = store.put("c", "333");
        let view = store.view();
        let mut from = Revision::default();
        let mut step = || {
            let mut found = None;
            let next = view.change_sizes(from, later - 1, &mut |key, size| {
                found = Some((text(key), size));
                ControlFlow::Break(())
            });
            let next = next.unwrap();
            assert_eq!(next.is_some(), found.is_some());
            from = next.unwrap_or(from);
            found
        };
        for (key, size) in [("a", 1), ("b", 2), ("a", 0)] {
            assert_eq!(step(), Some((key.to_owned(), size)));
        }
        assert_eq!(step(), None);
    }
}
