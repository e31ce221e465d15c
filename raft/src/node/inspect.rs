//! Checks all data of a stopped member: reads its log and its store completely, and changes
//! nothing.

use super::data;
use crate::{
    types::{Identity, OpenError},
    wal::{Contents, files::Directory, recover::recover},
};
use std::{io, ops::Range, path::Path};
use sternpost_storage::{
    StorageOptions,
    offline::{self, CheckedStore},
};

/// The data of a member that has passed the check.
#[derive(Clone, Debug)]
pub struct Inspected {
    /// The member and the cluster that the data belongs to.
    pub identity: Identity,
    /// The half-open range of entries in the log, in openraft's indexes.
    pub log: Range<u64>,
    /// The content of the store.
    pub store: CheckedStore,
}

/// Reads the log in `wal`.
fn inspect_log(wal: &Path) -> Result<(Identity, Range<u64>), OpenError> {
    let io = |source: io::Error| OpenError::Io {
        path: wal.display().to_string(),
        source,
    };
    let none = || OpenError::LogNotFound(wal.display().to_string());
    // `Directory::open` would create a missing directory.
    if !Contents::of(wal).map_err(io)?.has_log {
        return Err(none());
    }
    let files = Directory::open(wal, false).map_err(io)?;
    let found = recover(&files)?.ok_or_else(none)?;
    let marks = found.marks();
    Ok((found.identity, marks.first..marks.end()))
}

/// Checks the log in `wal` and the store at `store`. Also checks that the log continues the store
/// without a gap. Reports its progress, measured in bytes of the store's rows, by calling
/// `progress`.
pub fn inspect(
    wal: &Path,
    store: &Path,
    progress: &mut dyn FnMut(u64),
) -> Result<Inspected, OpenError> {
    let (identity, log) = inspect_log(wal)?;
    let found = offline::check(&StorageOptions::at(store), progress)?;
    // Skip the check for a snapshot that has just been installed: the store may be ahead of the log
    // until the next start purges the log.
    if found.installed.is_none() || found.installed != found.applied {
        data::check(found.applied, &log, wal, store)?;
    }
    Ok(Inspected {
        identity,
        log,
        store: found,
    })
}
