//! Prepares a store that was received from another member, before it replaces the local one.

use crate::{
    error::Fault,
    layout,
    snapshot::{StoreSummary, inspection_options},
    state_machine::StateMachine,
};
use std::{io, path::Path};

/// Opens the received store in `dir`, whose files must already be verified. Compares its state with
/// the summary that the sender announced, and marks the store as installed. On return, the store is
/// closed and its contents are durable. The directory's entry in its parent isn't synced.
pub fn prepare(dir: &Path, announced: &StoreSummary) -> Result<(), Fault> {
    let machine = StateMachine::open(&inspection_options(dir))?;
    let found = machine.describe()?;
    if found != *announced {
        return Err(Fault::Corrupt {
            place: dir.display().to_string(),
            detail: format!("state is {found:?}, expected {announced:?}"),
        });
    }
    seal(machine, &found, dir)
}

/// Like [`prepare`], for a store that this member has imported. Returns its summary.
pub fn prepare_imported(dir: &Path) -> Result<StoreSummary, Fault> {
    let machine = StateMachine::open(&inspection_options(dir))?;
    let found = machine.describe()?;
    seal(machine, &found, dir).map(|()| found)
}

/// Marks the store as installed, and closes it.
fn seal(mut machine: StateMachine, summary: &StoreSummary, dir: &Path) -> Result<(), Fault> {
    machine.mark_installed(summary.applied)?;
    #[cfg(feature = "testing")]
    save_memory(&machine, dir)?;
    drop(machine);
    layout::sync_dir(dir).map_err(|error| fault_at(dir, &error))
}

/// Saves an in-memory store to `dir` again, because the `INSTALLED` marker was written only to
/// memory.
#[cfg(feature = "testing")]
fn save_memory(machine: &StateMachine, dir: &Path) -> Result<(), Fault> {
    use crate::backend::ROWS;

    if dir.join(ROWS).exists() {
        let copy = dir.join("copy");
        machine.copy_to(&copy)?;
        std::fs::rename(copy.join(ROWS), dir.join(ROWS))
            .and_then(|()| std::fs::remove_dir(&copy))
            .map_err(|error| fault_at(dir, &error))?;
    }
    Ok(())
}

fn fault_at(dir: &Path, error: &io::Error) -> Fault {
    Fault::Backend(format!("{}: {error}", dir.display()))
}
