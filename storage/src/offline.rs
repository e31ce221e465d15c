//! Operations on the store of a member that isn't running.

use crate::{
    Entry, ReadView, Response, StatePoint,
    backend::{self, Layered, get_owned},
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
use std::{slice, sync::Arc};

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
/// `on_row` with the size of each row. Writes nothing.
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

/// Applies log entries to a store without changing its files. The changes stay in memory.
pub struct Replay {
    machine: StateMachine,
    /// The state of the files, if they have any entry, and the state after each further entry.
    pub points: Vec<StatePoint>,
    /// The number of events that the entries have added to the history.
    pub events: u64,
    /// Whether an entry has cleared an alarm before the replay had seen any.
    pub has_missed_alarm: bool,
    has_seen_alarm: bool,
}

impl Replay {
    /// Starts from the files of a store, or from an empty store.
    pub fn open(store: Option<&StorageOptions>) -> Result<Self, Fault> {
        let base = store.map(backend::open_read_only).transpose()?;
        let machine = StateMachine::on(Arc::new(Layered::new(base)))?;
        let first = machine
            .applied()
            .map(|_| machine.read_handle().view().point());
        Ok(Self {
            machine,
            points: Vec::from_iter(first),
            events: 0,
            has_missed_alarm: false,
            has_seen_alarm: false,
        })
    }

    /// The last applied entry.
    pub fn applied(&self) -> Option<LogMark> {
        self.machine.applied()
    }

    /// Applies the next entry.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), Fault> {
        let batch = self.machine.apply_batch(slice::from_ref(entry))?;
        let revisions = batch.outcomes.iter().filter_map(|it| it.events.as_ref());
        self.events += revisions.map(|it| it.events.len() as u64).sum::<u64>();
        self.points.push(batch.view.point());
        for outcome in &batch.outcomes {
            if let Ok(Response::Alarm(changed)) = &outcome.response {
                self.has_seen_alarm |= !changed.is_empty();
                self.has_missed_alarm |= !self.has_seen_alarm;
            }
        }
        Ok(())
    }

    /// Returns the resulting state.
    pub fn finish(self) -> Arc<ReadView> {
        self.machine.read_handle().view()
    }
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
