//! Operations on the store of a member that isn't running.

use crate::{
    backend::{self, get_owned},
    check,
    error::Fault,
    ids::LogMark,
    mvcc::compaction::OFFLINE_STEP_ROWS,
    options::StorageOptions,
    schema::{
        Family,
        meta::{self, StateRow},
    },
    state_machine::StateMachine,
    volume::Reserve,
};

/// The result of checking a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedStore {
    /// The last applied entry; `None` if there is none.
    pub applied: Option<LogMark>,
    /// The last entry of the snapshot that this store was installed from, if any.
    pub installed: Option<LogMark>,
    /// The current revision.
    pub revision: i64,
    /// The rolling digest of all applied entries.
    pub digest: u32,
    /// The number of live keys.
    pub keys: u64,
    /// The number of events in the history.
    pub events: u64,
}

/// Checks a whole store: first the checksums of its files, then all rows. Calls
/// `on_row` with the size of each row. Writes nothing except RocksDB's info log.
pub fn check(options: &StorageOptions, on_row: &mut dyn FnMut(u64)) -> Result<CheckedStore, Fault> {
    let store = backend::open_read_only(options)?;
    let read = &*store;
    read.verify_files()?;
    if let Some(format) = get_owned(read, Family::Meta, meta::FORMAT)? {
        meta::check_format(&format)?;
    }
    let found = check::rows(read, on_row)?;
    let state = get_owned(read, Family::Meta, meta::STATE)?;
    let state = state.map_or(Ok(StateRow::default()), |row| StateRow::decode(&row))?;
    let installed = get_owned(read, Family::Meta, meta::INSTALLED)?;
    Ok(CheckedStore {
        applied: state.applied,
        installed: installed
            .map(|row| meta::decode_installed(&row))
            .transpose()?,
        revision: state.revision,
        digest: state.digest,
        keys: found.keys,
        events: found.events,
    })
}

/// Deletes compacted rows and rewrites the files to reclaim their space.
/// Returns `dbSize` before and after. An interruption at any time leaves the
/// store intact.
pub fn defragment(options: &StorageOptions) -> Result<(u64, u64), Fault> {
    let mut machine = StateMachine::open(options)?;
    Reserve::of(&options.path).release(0);
    let before = machine.read_handle().sizes().db_bytes;
    while !machine.compaction_step(OFFLINE_STEP_ROWS)?.done {}
    let flusher = machine.flusher();
    flusher.flush()?;
    flusher.defragment()?;
    Ok((before, machine.read_handle().sizes().db_bytes))
}

#[cfg(test)]
mod tests;
