//! Deletes the rows that a compaction has made obsolete.
//!
//! A compaction at revision C takes effect when its entry is applied: the
//! compact revision is raised, and reads at older revisions fail. The rows are
//! deleted later, in steps between batches of entries.
//!
//! The steps iterate over the events up to C, not over the keys. Each event makes the version that
//! it replaced obsolete, and a tombstone before C is itself obsolete. A tombstone at C stays until
//! the next compaction, because a watch may start at C. To delete that tombstone, the next
//! compaction starts at C again, not after C. As a result, it deletes a few rows a second time,
//! which is harmless.
//!
//! For example, `a` is put at revisions 2 and 3 and deleted at 4, and `b` is put at 5. A compaction
//! at 4 deletes the versions of `a` from revisions 2 and 3. A later compaction at 5 also deletes
//! the tombstone at 4.

use super::{history, writer::Writer};
use crate::{
    backend::Backend,
    error::Fault,
    failpoint,
    ids::Revision,
    schema::{
        Family,
        meta::StateRow,
        rows::{self, LogChange, LogRow},
    },
};
use std::{ops::ControlFlow, sync::Arc};

/// The progress of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionProgress {
    /// All obsolete rows have been deleted.
    pub done: bool,
    /// The number of rows that this step has deleted.
    pub rows_deleted: u64,
}

/// The number of rows per step for an offline store, where no requests are waiting.
pub(crate) const OFFLINE_STEP_ROWS: usize = 4096;

/// The maximum number of rows that one event makes obsolete: the replaced version and the event
/// itself each have one row in `log` (the history) and one in `ver` (the index of older versions).
const ROWS_PER_EVENT_MAX: usize = 4;

/// The versions that an event makes obsolete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObsoleteVersions {
    pub previous: Option<Revision>,
    pub itself: bool,
}

/// Returns the versions that an event makes obsolete in a compaction at `compact_revision`.
pub(crate) fn obsolete_versions(
    revision: Revision,
    row: &LogRow<'_>,
    compact_revision: i64,
) -> ObsoleteVersions {
    let itself = row.change == LogChange::Delete && revision.main < compact_revision;
    ObsoleteVersions {
        previous: row.previous,
        itself,
    }
}

/// Raises the compact revision in `state`.
pub(crate) fn compact(state: &mut StateRow, revision: i64) {
    // The previous compaction may be partway through its last revision. It has kept the tombstones
    // in that revision, but the new compaction makes them obsolete. So read that revision again
    // from its start.
    if state.compaction_position.main == state.compact_revision {
        state.compaction_position.sub = 0;
    }
    state.compact_revision = revision;
}

/// Deletes up to `rows_max` obsolete rows, and stores the progress in the same batch.
pub(crate) fn step(writer: &mut Writer, rows_max: usize) -> Result<CompactionProgress, Fault> {
    let target = writer.state.compact_revision;
    if writer.state.finished_compaction >= target {
        return Ok(CompactionProgress {
            done: true,
            rows_deleted: 0,
        });
    }
    let backend: Arc<dyn Backend> = writer.backend.clone();
    let batch = writer.overlay.batch();
    let rows_max = rows_max.max(ROWS_PER_EVENT_MAX);
    let (mut visited, mut deleted, mut next) = (0, 0, None);
    history::walk(
        &*backend,
        writer.state.compaction_position,
        target,
        &mut |revision, row| {
            if visited >= rows_max || deleted + ROWS_PER_EVENT_MAX > rows_max {
                next = Some(revision);
                return Ok(ControlFlow::Break(()));
            }
            visited += 1;
            let dead = obsolete_versions(revision, &row, target);
            for gone in dead
                .previous
                .into_iter()
                .chain(dead.itself.then_some(revision))
            {
                batch.delete(Family::Log, &rows::log_key(gone));
                batch.delete_with(Family::Ver, |out| rows::put_ver_key(out, row.key, gone));
                deleted += 2;
            }
            Ok(ControlFlow::Continue(()))
        },
    )?;
    match next {
        Some(revision) => {
            failpoint!("compactBeforeCommitBatch");
            writer.state.compaction_position = revision;
            writer.write_out()?;
            failpoint!("compactAfterCommitBatch");
        }
        None => {
            failpoint!("compactBeforeSetFinishedCompact");
            writer.state.compaction_position = Revision::new(target.max(0), 0);
            writer.state.finished_compaction = target;
            writer.write_out()?;
            failpoint!("compactAfterSetFinishedCompact");
        }
    }
    Ok(CompactionProgress {
        done: next.is_none(),
        rows_deleted: deleted as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Store;

    #[test]
    fn a_step_deletes_as_many_rows_as_its_limit_safely_allows() {
        for rows_max in 4..14 {
            let mut store = Store::memory();
            for _ in 0..20 {
                store.put("a", "");
            }
            store.compact(21).unwrap();
            let progress = store.machine.compaction_step(rows_max).unwrap();
            let allowed = rows_max - ROWS_PER_EVENT_MAX + 1..=rows_max;
            assert!(
                !progress.done && allowed.contains(&(progress.rows_deleted as usize)),
                "{rows_max}: {progress:?}"
            );
        }
    }

    #[test]
    fn a_step_reads_a_limited_number_of_events_even_if_it_deletes_nothing() {
        let mut store = Store::memory();
        for number in 0..20 {
            store.put(&format!("k{number}"), "");
        }
        store.compact(21).unwrap();
        for done in [false, false, true] {
            let progress = store.machine.compaction_step(8).unwrap();
            assert_eq!((progress.done, progress.rows_deleted), (done, 0));
        }
    }
}
