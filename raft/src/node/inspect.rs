//! Reads all data of a stopped member, and changes nothing.
//!
//! After a crash the store lacks the newest writes, so the log is applied to it in memory. That
//! includes entries that are not known to be committed, because they may have been acknowledged.

use super::data;
use crate::{
    apply::unawaited_entry,
    types::{Identity, LogId, OpenError, log_id},
    wal::{files::Directory, recover::recover, salvage::SalvagedLog},
};
use std::{
    ops::{ControlFlow, Range},
    path::Path,
    sync::Arc,
};
use sternpost_storage::{
    Fault, LogMark, ReadView, StatePoint, StorageOptions, layout,
    offline::{self, CheckedStore, Replay},
};

/// The content of a member's files.
pub struct Inspected {
    /// The member and the cluster that the data belongs to, if the log still tells.
    pub identity: Option<Identity>,
    /// The last entry that the log is known to have had.
    pub last_logged: Option<LogMark>,
    /// The reasons why a member must not run on these files.
    pub damage: Vec<OpenError>,
    /// The newest state that the intact parts lead to, if there is any.
    pub state: Option<NewestState>,
}

/// A store with its log applied.
pub struct NewestState {
    /// The state.
    pub view: Arc<ReadView>,
    /// The consecutive states from that of the store's files up to `view`.
    pub points: Vec<StatePoint>,
    /// The newest of them that is known to be committed.
    pub committed: StatePoint,
    /// The number of events in the history; 0 if the store is damaged.
    pub events: u64,
}

/// Reads the log in `wal` and the store, unless that doesn't exist. Calls `progress` with the size of
/// each row. Damage is part of the result; data of a newer version is an error.
pub fn inspect(
    wal: &Path,
    store: &StorageOptions,
    has_store: bool,
    progress: &mut dyn FnMut(u64),
) -> Result<Inspected, OpenError> {
    let mut damage = Vec::new();
    let (log, range) = read_log(wal)?;
    let range = range.map_err(|error| damage.push(error)).ok();
    let checked = has_store
        .then(|| offline::check(store, progress))
        .transpose();
    let state = match checked {
        Ok(checked) => {
            damage
                .extend(range.and_then(|range| continuity(checked, range, wal, &store.path).err()));
            replay(
                has_store.then_some(store),
                &log,
                checked.map_or(0, |it| it.events),
            )?
        }
        Err(fault @ (Fault::Format { .. } | Fault::FeatureLevel { .. })) => {
            return Err(fault.into());
        }
        Err(fault) => {
            // Checksums show which rows are damaged. Rows that contradict each other don't.
            let has_good_rows = matches!(fault, Fault::DamagedFiles(_));
            damage.push(fault.into());
            let partial = has_good_rows.then(|| replay(Some(store), &log, 0).ok().flatten());
            match partial.flatten().filter(|it| is_restorable(&it.view)) {
                Some(state) => Some(NewestState { events: 0, ..state }),
                None => replay(None, &log, 0)?,
            }
        }
    };
    Ok(Inspected {
        identity: log.identity,
        last_logged: log.last.map(|id| LogMark {
            term: id.leader_id.term,
            index: id.index,
        }),
        damage,
        state,
    })
}

/// The range of entries that a start would find, or its reason to refuse the log.
type LogRange = Result<Range<u64>, OpenError>;

fn read_log(wal: &Path) -> Result<(SalvagedLog, LogRange), OpenError> {
    let io = |source| OpenError::Io {
        path: wal.display().to_string(),
        source,
    };
    let missing = OpenError::LogNotFound(wal.display().to_string());
    let Some(files) = layout::if_found(Directory::read_only(wal)).map_err(io)? else {
        return Ok((SalvagedLog::default(), Err(missing)));
    };
    let marks = recover(&files).and_then(|found| Ok(found.ok_or(missing)?.marks()));
    Ok((
        SalvagedLog::read(&files).map_err(io)?,
        marks.map(|it| it.first..it.end()),
    ))
}

fn continuity(
    checked: Option<CheckedStore>,
    mut log: Range<u64>,
    wal: &Path,
    store: &Path,
) -> Result<(), OpenError> {
    let applied = checked.and_then(|it| it.applied);
    // A start moves the log's end up to a snapshot that has just been installed.
    if let Some(mark) = applied.filter(|_| checked.and_then(|it| it.installed) == applied) {
        log.end = log.end.max(mark.index + 1);
    }
    data::check(applied, &log, wal, store)
}

/// Applies the log to a store with this many `events`, or to an empty one.
fn replay(
    store: Option<&StorageOptions>,
    log: &SalvagedLog,
    events: u64,
) -> Result<Option<NewestState>, Fault> {
    let mut replay = Replay::open(store)?;
    let mut committed = replay.points.last().copied();
    for entry in log.entries_after(replay.applied().map(|it| log_id(it.term, it.index))) {
        replay.apply(&unawaited_entry(&entry)?)?;
        let covers = |hint: LogId| hint.index >= entry.log_id.index;
        if log.committed.is_some_and(covers) {
            committed = replay.points.last().copied();
        }
    }
    Ok(replay.applied().map(|_| NewestState {
        points: std::mem::take(&mut replay.points),
        committed: committed.unwrap_or_default(),
        events: events + replay.events,
        view: replay.finish(),
    }))
}

/// A restore reads only the history and the leases, and builds the indexes again.
fn is_restorable(view: &Arc<ReadView>) -> bool {
    let history = view
        .history_rows()
        .step(&mut |_, _| ControlFlow::Continue(()));
    history.is_ok() && view.leases().is_ok()
}
