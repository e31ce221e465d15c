//! Jumps of the revision, by which a cluster never repeats a revision after a break in its history
//! (docs/adr/0047).
//!
//! A jump is a row of the history without a key, as etcd's `--bump-revision` writes it. For example,
//! a store is restored at revision 40, and jumps to 9000. A client that has seen revision 55 of the
//! lost history resumes its watch at 56, and learns that it is compacted. A client that has seen 40
//! resumes at 41, and notices nothing.

use crate::{
    ReadView,
    backend::{Read, Uncached, get_owned},
    error::Fault,
    ids::Revision,
    mvcc::{history, writer::Writer},
    schema::{Family, corrupt, meta, rows::LogChange},
};
use prost::Message as _;
use std::{ops::ControlFlow, sync::Arc};
use sternpost_proto::internal::{DueJump, RevisionJump, RevisionJumps};

pub(crate) fn load(read: &dyn Read) -> Result<RevisionJumps, Fault> {
    let row = get_owned(read, Family::Meta, meta::JUMPS)?.unwrap_or_default();
    let stored = RevisionJumps::decode(&row[..]);
    stored.map_err(|error| corrupt(Family::Meta, meta::JUMPS, &error.to_string()))
}

/// Stores the jumps that matter. The last one does, because it names the row of the empty key.
pub(crate) fn store(writer: &mut Writer, mut made: Vec<RevisionJump>, due: Option<DueJump>) {
    let compacted = made.partition_point(|it| it.to <= writer.state.compact_revision);
    made.drain(..compacted.min(made.len().saturating_sub(1)));
    let jumps = RevisionJumps { made, due };
    writer.overlay.put_meta(meta::JUMPS, &jumps.encode_to_vec());
    writer.cluster.jumps = Arc::new(jumps);
}

/// The row of the last jump. HashKV counts these rows as versions of an empty key, so the next one
/// makes it obsolete. A store without a list of jumps is searched.
pub(crate) fn last_row(writer: &Writer) -> Result<Option<Revision>, Fault> {
    let jumps = &writer.cluster.jumps;
    if **jumps != RevisionJumps::default() {
        return Ok(jumps.made.last().map(|it| Revision::new(it.to, 0)));
    }
    let (read, mut last) = (Uncached(&*writer.backend), None);
    let end = writer.state.revision;
    history::walk(&read, Revision::default(), end, &mut |revision, row| {
        if row.change == LogChange::Bump {
            last = Some(revision);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(last)
}

/// Whether a jump has skipped this revision.
pub(crate) fn is_skipped(jumps: &[RevisionJump], revision: i64) -> bool {
    jumps
        .iter()
        .any(|it| it.from < revision && revision < it.to)
}

impl ReadView {
    /// The jump that a restored store has to make before it creates a revision.
    pub fn due_jump(&self) -> Option<DueJump> {
        self.cluster().jumps.due
    }

    /// Whether the revision has ever jumped.
    pub fn has_jumped(&self) -> bool {
        !self.cluster().jumps.made.is_empty()
    }

    /// If a watch that starts at this revision continues a lost history, returns a revision at which
    /// it could start instead.
    pub fn after_lost_history(&self, start: i64) -> Option<i64> {
        let (jumps, next) = (&self.cluster().jumps, self.revision() + 1);
        if jumps.due.is_some() && start > next {
            return Some(next);
        }
        let mut made = jumps.made.iter();
        let jump = made.find(|it| it.from + 1 < start && start < it.to)?;
        Some(jump.to.max(self.compact_revision()))
    }

    /// The revision that was current `count` revisions ago. Skipped revisions don't count.
    pub fn revision_before(&self, count: i64) -> i64 {
        let newest_first = self.cluster().jumps.made.iter().rev();
        newest_first.fold(self.revision().saturating_sub(count), |revision, jump| {
            if revision < jump.to {
                revision.saturating_sub(jump.to - jump.from - 1)
            } else {
                revision
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{ReadError, Rejection, StateChange, fixture::Store};
    use sternpost_proto::{
        etcdserverpb::RangeRequest,
        internal::{RaiseRevision, command::Verb},
    };

    fn raise(store: &mut Store, from: i64, to: i64, compacts: bool) -> Vec<StateChange> {
        let raise = RaiseRevision { from, to, compacts };
        store.run(Verb::RaiseRevision(raise)).changes
    }

    /// Revisions 2 and 3, a jump to 100, and revision 101.
    fn jumped() -> Store {
        let mut store = Store::memory();
        store.put("a", "1");
        store.put("a", "2");
        assert_eq!(raise(&mut store, 3, 100, false), [StateChange::Raised(100)]);
        assert_eq!(store.put("a", "3"), 101);
        store
    }

    #[test]
    fn only_skipped_revisions_count_as_compacted() {
        let view = jumped().view();
        let read = |revision| {
            let found = view.range(&RangeRequest {
                key: "a".into(),
                revision,
                ..RangeRequest::default()
            });
            match found {
                Ok(found) => Some(found.kvs[0].mod_revision),
                Err(ReadError::Rejected(Rejection::Compacted)) => None,
                Err(error) => panic!("{error}"),
            }
        };
        let expected = [Some(2), Some(3), None, None, Some(3), Some(101)];
        assert_eq!([2, 3, 4, 99, 100, 101].map(read), expected);
        let lost = [2, 4, 5, 99, 100, 500].map(|start| view.after_lost_history(start));
        assert_eq!(lost, [None, None, Some(100), Some(100), None, None]);
        assert_eq!(
            [0, 1, 2, 3].map(|it| view.revision_before(it)),
            [101, 100, 3, 2]
        );
        let events = view.history(4, 9, 999).unwrap();
        assert!(events.iter().map(|it| it.revision).eq([101]));
    }

    #[test]
    fn a_jump_from_another_revision_or_backwards_has_no_effect() {
        let mut store = jumped();
        for (from, to) in [(3, 200), (101, 101), (0, 50), (0, i64::MAX)] {
            assert_eq!(raise(&mut store, from, to, true), [], "{from} to {to}");
        }
        let changes = raise(&mut store, 0, 200, true);
        assert_eq!(
            changes,
            [StateChange::Raised(200), StateChange::Compacted(200)]
        );
        assert_eq!(store.view().after_lost_history(50), None, "it is compacted");
    }
}
