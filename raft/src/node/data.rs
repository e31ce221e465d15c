//! Opens the newest store and checks that the log is its own and continues it without a gap.
//!
//! The log must start no later than the entry after the last applied one, and must not end before
//! the last applied entry. There is one exception: a crash may have happened after a snapshot was
//! installed, but before the log was purged up to it. The log may then end too early. The store
//! records that it came from a snapshot, so this module detects that case and completes the purge.

use super::options::NodeOptions;
use crate::{
    state::Stores,
    types::{OpenError, log_id},
    wal::LogStore,
};
use std::{ops::Range, path::Path};
use sternpost_storage::{LogMark, StateMachine, StorageOptions};

/// An opened state machine, and the location of its stores.
pub(crate) struct OpenedState {
    pub(crate) machine: StateMachine,
    pub(crate) stores: Stores,
    /// The options that the store was opened with.
    pub(crate) storage: StorageOptions,
}

/// Opens the newest store, and removes files that earlier runs left next to it.
pub(crate) fn open_state(options: &NodeOptions, log: &LogStore) -> Result<OpenedState, OpenError> {
    let stores = Stores::new(&options.storage.path);
    let io = |source| OpenError::Io {
        path: options.storage.path.display().to_string(),
        source,
    };
    let storage = StorageOptions {
        path: stores.newest().map_err(io)?,
        ..options.storage.clone()
    };
    let machine = StateMachine::open(&storage)?;
    let identity = options.bootstrap.identity();
    if machine.applied().is_some() {
        stores.check_owner(&options.wal_dir, identity)?;
    }
    // The store's rename must be durable before the log is purged up to the store's applied entry.
    stores.sync_dir().map_err(io)?;
    let range = check_continuity(&machine, log, &options.wal_dir, &storage.path)?;
    // A member must start on a full disk too.
    if let Err(error) = stores.set_owner(identity) {
        tracing::warn!(%error, "can't record which raft log the store belongs to");
    }
    // Older stores and segments are removed only after the newest store has been opened and checked.
    stores.clean_up().map_err(io)?;
    log.remove_leftovers().map_err(io)?;
    tracing::info!(
        applied = ?machine.applied(), log = ?range, store = %storage.path.display(),
        "opened raft log and state machine"
    );
    Ok(OpenedState {
        machine,
        stores,
        storage,
    })
}

/// Checks a state machine that is already open and has no files, as in a simulation.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn given_state(
    options: &NodeOptions,
    log: &LogStore,
    machine: StateMachine,
) -> Result<OpenedState, OpenError> {
    let storage = options.storage.clone();
    check_continuity(&machine, log, &options.wal_dir, &storage.path)?;
    Ok(OpenedState {
        machine,
        stores: Stores::new(&storage.path),
        storage,
    })
}

/// Checks that the log continues the state machine. Returns the log's range.
fn check_continuity(
    machine: &StateMachine,
    log: &LogStore,
    wal: &Path,
    store: &Path,
) -> Result<Range<u64>, OpenError> {
    if is_just_installed(machine)? {
        forward(log, machine)?;
    }
    let range = log.range();
    check(machine.applied(), &range, wal, store)?;
    Ok(range)
}

/// Whether the store is a snapshot from another member and no entry has been applied to it since.
/// Only such a store can be ahead of its log, because further entries are applied only after the
/// log has been purged up to the snapshot.
fn is_just_installed(machine: &StateMachine) -> Result<bool, OpenError> {
    let installed = machine.installed()?;
    Ok(installed.is_some() && installed == machine.applied())
}

/// Purges the log up to an installed snapshot, if a crash interrupted the installation before the
/// purge.
fn forward(log: &LogStore, machine: &StateMachine) -> Result<(), OpenError> {
    let LogMark { term, index } = machine.applied().unwrap_or_default();
    let moved = log.forward(log_id(term, index));
    if moved.map_err(|error| OpenError::Log(error.to_string()))? {
        tracing::warn!(
            term,
            index,
            "raft log: purged up to the installed snapshot; a crash had interrupted the installation"
        );
    }
    Ok(())
}

/// Returns an error if the log does not continue the state machine.
pub(super) fn check(
    applied: Option<LogMark>,
    log: &Range<u64>,
    wal: &Path,
    store: &Path,
) -> Result<(), OpenError> {
    let applied = applied.map_or(0, |mark| mark.index + 1);
    let (purged, last) = (log.start, log.end);
    let (wal, store) = (wal.display(), store.display());
    if applied > last {
        return Err(OpenError::Mismatch(format!(
            "the state machine in {store} has applied {applied} entries, but the raft log in {wal} ends after {last}: \
             the directories do not belong together, or the log has been replaced"
        )));
    }
    if applied < purged {
        return Err(OpenError::Mismatch(format!(
            "the state machine in {store} has applied {applied} entries, but the raft log in {wal} begins after {purged}: \
             the directories do not belong together, or the store has been replaced"
        )));
    }
    Ok(())
}
