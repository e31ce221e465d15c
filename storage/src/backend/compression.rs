//! Finds the compression of a store's history, and tracks its conversion to the other one.

use crate::{error::Fault, options::Compression};
use std::{fs, io, path::Path};

/// An empty file that exists until all files of the history have the wanted compression.
const CONVERTING: &str = "CONVERTING";

/// Returns the compression to open a store with, and records a change.
pub(super) fn choose(store: &Path, wanted: Option<Compression>) -> Result<Compression, Fault> {
    let stored = stored(store);
    if stored
        .zip(wanted)
        .is_some_and(|(stored, wanted)| stored != wanted)
    {
        fs::write(store.join(CONVERTING), "").map_err(|error| fault(store, &error))?;
    }
    Ok(wanted.or(stored).unwrap_or(Compression::Lz4))
}

/// Reads the compression from the numbered files in which RocksDB saves its options.
fn stored(store: &Path) -> Option<Compression> {
    let numbered = fs::read_dir(store).ok()?.flatten().filter_map(|entry| {
        let name = entry.file_name();
        let number: u64 = name.to_str()?.strip_prefix("OPTIONS-")?.parse().ok()?;
        Some((number, entry.path()))
    });
    let options = fs::read_to_string(numbered.max()?.1).ok()?;
    Some(if options.contains("bottommost_compression=kZSTD") {
        Compression::Zstd
    } else {
        Compression::Lz4
    })
}

pub(super) fn is_converting(store: &Path) -> bool {
    store.join(CONVERTING).exists()
}

pub(super) fn end_conversion(store: &Path) -> Result<(), Fault> {
    match fs::remove_file(store.join(CONVERTING)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(fault(store, &error)),
        _ => Ok(()),
    }
}

fn fault(store: &Path, error: &io::Error) -> Fault {
    Fault::Backend(format!("{}: {error}", store.join(CONVERTING).display()))
}
