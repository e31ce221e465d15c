//! Builds increments. The store's journal supplies the entries, and the MVCC history their changes
//! to keys.

use super::session::BackupSession;
use crate::{
    memory::{Use, holding},
    read::{Reader, throttle::Throttle},
};
use bytes::BytesMut;
use chrono::Utc;
use std::{ops::ControlFlow, sync::Arc};
use sternpost_backup::{
    Name,
    increment::{self, FORMAT, FORMAT_WITH_JUMP},
};
use sternpost_proto::internal::{ArchivedRow, Increment};
use sternpost_storage::{Fault, JournalSlice, ReadView, StatePoint, terms};

/// The maximum number of entries in an increment.
const ENTRIES_MAX: u64 = 32_768;
/// Once an increment reaches this size, it ends at the next revision boundary. This limits memory
/// use.
const BYTES_MAX: usize = 2 << 20;
/// How many history rows (one for each change of a key) are read in one step. A step takes less
/// than a millisecond.
const STEP_ROWS: usize = 512;

/// The memory of a row besides its key and value.
const ROW_BYTES: usize = 96;

/// Why no increment can continue the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// This member no longer knows the changes.
    Dropped,
    /// The next revision changes more keys than fit into memory.
    LargeRevision,
}

/// Whether this member has had a state, and still knows every change after it.
pub fn can_continue(reader: &Reader, point: StatePoint) -> bool {
    reader
        .member
        .node
        .reads()
        .journal()
        .slice(point, 0)
        .is_some()
        && view_after(reader, point).is_some()
}

/// Whether this member's history has other changes than an increment whose rows have `checksum`.
/// False if they can't be compared any more.
pub fn has_other_rows(reader: &Reader, name: Name, checksum: u32) -> bool {
    let view = reader.member.node.reads().view();
    view.has_every_change_after(name.first - 1)
        && rows(reader, &view, name.first, name.revision)
            .is_ok_and(|it| it.is_some_and(|(rows, _)| increment::checksum(&rows) != checksum))
}

/// The newest view from which no compaction has removed changes after a state.
fn view_after(reader: &Reader, point: StatePoint) -> Option<Arc<ReadView>> {
    let reads = reader.member.node.reads();
    let newest = reads.view();
    let held = reads
        .journal()
        .held_views()
        .into_iter()
        .filter(|view| view.point().index > point.index);
    held.chain([newest])
        .rfind(|view| view.has_every_change_after(point.revision))
}

/// Builds the increment that continues the archive, at most up to the index `end`.
pub fn next(
    session: &BackupSession<'_>,
    end: u64,
) -> Result<Result<(Name, Increment), Gap>, Fault> {
    let (reader, after) = (&session.context.reader, session.archived());
    let Some(view) = view_after(reader, after) else {
        return Ok(Err(Gap::Dropped));
    };
    let count = (end.min(view.point().index) - after.index).min(ENTRIES_MAX);
    let slice = reader.member.node.reads().journal().slice(after, count);
    let JournalSlice {
        mut points,
        mut changes,
    } = slice.unwrap_or_default();
    let Some(newest) = points.last() else {
        return Ok(Err(Gap::Dropped));
    };
    let Some((rows, last_revision)) = rows(reader, &view, after.revision + 1, newest.revision)?
    else {
        return Ok(Err(Gap::LargeRevision));
    };
    points.retain(|point| point.revision <= last_revision);
    points.insert(0, after);
    let last = points[points.len() - 1];
    changes.retain(|changes| changes.index <= last.index);
    let entry_times = session.context.times.lock().between(
        after.index,
        last.index,
        Utc::now().timestamp_millis(),
    );
    let unix_millis = entry_times.last().map_or(0, |time| time.unix_millis);
    let name = Name {
        first: after.revision + 1,
        after: after.index,
        ..Name::at(session.timeline(), last, unix_millis)
    };
    let has_jump = changes.iter().any(|it| it.raised_revision.is_some());
    let increment = Increment {
        format: if has_jump { FORMAT_WITH_JUMP } else { FORMAT },
        history: Some(terms::as_of(&view.term_history(), last)),
        feature_level: view.feature_level(),
        cluster_id: reader.member.identity.cluster_id,
        timeline: name.timeline,
        after_index: after.index,
        first_revision: name.first,
        last_revision,
        checksum: increment::checksum(&rows),
        digests: points.iter().map(|point| point.digest).collect(),
        creates_revision: points
            .windows(2)
            .map(|two| two[0].revision != two[1].revision)
            .collect(),
        rows,
        changes,
        entry_times,
        ..Increment::default()
    };
    Ok(Ok((name, increment)))
}

/// Reads the rows from revision `first` up to at most revision `last`, and never splits a revision.
/// Returns the rows and the last revision that was read; `None` if `first` doesn't fit into memory.
/// The rows count in the memory pool until they are dropped.
fn rows(
    reader: &Reader,
    view: &Arc<ReadView>,
    first: i64,
    last: i64,
) -> Result<Option<(Vec<ArchivedRow>, i64)>, Fault> {
    let memory_max = reader.member.memory_shares().transaction as usize;
    let mut memory = reader.member.memory.account().charge(Use::Reserved, 0);
    let mut history = view.history_rows_from(first);
    let mut throttle = Throttle::new(reader);
    // All rows share one buffer. While the buffer is being filled, only the lengths of the rows are
    // recorded.
    let (mut data, mut lengths) = (BytesMut::new(), Vec::new());
    let (mut previous, mut newest, mut is_full) = (first - 1, first - 1, false);
    loop {
        let mut count = 0;
        let is_last = history.step(&mut |key, value| {
            let revision = key
                .first_chunk()
                .map_or(0, |main| i64::from_be_bytes(*main));
            is_full = revision > last || revision != newest && data.len() >= BYTES_MAX;
            if is_full {
                return ControlFlow::Break(());
            }
            if revision != newest {
                (previous, newest) = (newest, revision);
            }
            data.extend_from_slice(key);
            data.extend_from_slice(value);
            lengths.push((key.len(), value.len()));
            count += 1;
            if count < STEP_ROWS {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        memory.set(data.len() + lengths.len() * ROW_BYTES);
        if memory.bytes() > memory_max {
            // The earlier revisions get an increment of their own.
            drop((data, lengths, memory));
            return if previous >= first {
                rows(reader, view, first, previous)
            } else {
                Ok(None)
            };
        }
        if is_full || is_last {
            break;
        }
        throttle.pause();
    }
    if newest < last && data.len() < BYTES_MAX {
        return Err(Fault::Backend(format!("the history lacks revision {last}")));
    }
    let mut data = holding(data.freeze(), memory);
    let rows = lengths.into_iter().map(|(key, value)| ArchivedRow {
        key: data.split_to(key),
        value: data.split_to(value),
    });
    Ok(Some((rows.collect(), newest)))
}
