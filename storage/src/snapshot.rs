//! A snapshot of the store as a set of files. The sending member describes the files, and the
//! receiving member verifies them before it opens the store.
//!
//! The files are those of a RocksDB checkpoint. The receiver doesn't trust file
//! names: it accepts only names that RocksDB uses for the files of a store.

use crate::{
    backend::{self, Read, get_owned},
    error::Fault,
    ids::LogMark,
    options::StorageOptions,
    schema::{
        Family,
        meta::{self, StateRow},
    },
};
use bytes::Bytes;
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

pub use crate::{
    backend::verify_file,
    install::{prepare, prepare_imported},
};

/// The maximum number of files. SST files are 16 MiB each, so this is enough for a terabyte.
const FILES_MAX: usize = 65_536;

/// Files that RocksDB creates in every directory that it opens.
const ENGINE_FILES: [&str; 3] = ["LOG", "LOCK", "IDENTITY"];

/// The size of the buffer for reading a file.
const READ_BYTES: usize = 1 << 20;

/// The size of the block cache for a store that is only opened to read its state.
const INSPECTION_CACHE_BYTES: usize = 4 << 20;

/// A file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The name, without a directory.
    pub name: String,
    /// The size.
    pub bytes: u64,
}

/// A summary of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSummary {
    /// The last applied entry.
    pub applied: LogMark,
    /// The membership: an encoded `internal::StoredMembership`.
    pub membership: Option<Bytes>,
    /// The current revision.
    pub revision: i64,
    /// The state digest: a rolling checksum of all applied changes.
    pub digest: u32,
}

/// A copy of the store in a separate directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The summary of the copied store.
    pub state: StoreSummary,
    /// The files, with the immutable ones first.
    pub files: Vec<SnapshotFile>,
}

impl Checkpoint {
    /// Describes the checkpoint in `dir`.
    pub(crate) fn read(dir: &Path) -> Result<Self, Fault> {
        let files = list(dir)?;
        let state = StoreSummary::read(&*backend::open_read_only(&inspection_options(dir))?)?;
        Ok(Self { state, files })
    }
}

pub(crate) fn inspection_options(dir: &Path) -> StorageOptions {
    StorageOptions {
        block_cache_bytes: INSPECTION_CACHE_BYTES,
        ..StorageOptions::at(dir)
    }
}

impl StoreSummary {
    /// Reads the summary of a store.
    pub(crate) fn read(read: &dyn Read) -> Result<Self, Fault> {
        let row = get_owned(read, Family::Meta, meta::STATE)?;
        let state = row.map_or(Ok(StateRow::default()), |row| StateRow::decode(&row))?;
        let applied = state.applied.ok_or_else(|| {
            Fault::Backend("nothing has been applied yet: there is nothing to copy".to_owned())
        })?;
        Ok(Self {
            applied,
            membership: get_owned(read, Family::Meta, meta::MEMBERSHIP)?.map(Bytes::from),
            revision: state.revision,
            digest: state.digest,
        })
    }
}

fn list(dir: &Path) -> Result<Vec<SnapshotFile>, Fault> {
    let io = |error: io::Error| Fault::Backend(format!("{}: {error}", dir.display()));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(io)? {
        let entry = entry.map_err(io)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_engine_file(&name) {
            continue;
        }
        let bytes = entry.metadata().map_err(io)?.len();
        files.push(SnapshotFile { name, bytes });
    }
    // Immutable files have numeric names, so sorting by name puts them first.
    files.sort_by(|a, b| a.name.cmp(&b.name));
    check_files(&files).map_err(|detail| Fault::Corrupt {
        place: dir.display().to_string(),
        detail,
    })?;
    Ok(files)
}

fn is_engine_file(name: &str) -> bool {
    ENGINE_FILES.contains(&name) || name.starts_with("LOG.old.")
}

/// Checks whether these files can form a store. If not, the error says why.
pub fn check_files(files: &[SnapshotFile]) -> Result<(), String> {
    #[cfg(feature = "testing")]
    if let [only] = files
        && only.name == backend::ROWS
    {
        return Ok(());
    }
    if files.len() > FILES_MAX {
        return Err(format!("{} files exceed the limit", files.len()));
    }
    let mut names = BTreeSet::new();
    let mut total = 0u64;
    for file in files {
        if !is_known(&file.name) {
            return Err(format!("unexpected file name {:?}", file.name));
        }
        if !names.insert(file.name.as_str()) {
            return Err(format!("duplicate file {}", file.name));
        }
        total = total
            .checked_add(file.bytes)
            .filter(|&total| i64::try_from(total).is_ok())
            .ok_or("total size out of range")?;
    }
    let manifests = names
        .iter()
        .filter(|name| name.starts_with("MANIFEST-"))
        .count();
    if names.contains("CURRENT") && manifests == 1 {
        Ok(())
    } else {
        Err("CURRENT or the manifest is missing or ambiguous".to_owned())
    }
}

fn is_known(name: &str) -> bool {
    let is_number =
        |text: &str| (1..=20).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
    let numbered = ["MANIFEST-", "OPTIONS-"]
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix))
        .or_else(|| name.strip_suffix(".sst"))
        .or_else(|| name.strip_suffix(".blob"))
        .or_else(|| name.strip_suffix(".log"));
    name == "CURRENT" || numbered.is_some_and(is_number)
}

/// Returns the CRC-32C of the first `bytes` bytes of a file, and the number of bytes read. A
/// shorter file is read to its end. Calls the callback `read` after each block; an error from that
/// callback aborts the calculation.
pub fn checksum(
    path: &Path,
    bytes: u64,
    read: &mut dyn FnMut(usize) -> io::Result<()>,
) -> io::Result<(u64, u32)> {
    let mut file = File::open(path)?.take(bytes);
    let mut buffer = vec![0; READ_BYTES];
    let (mut total, mut crc) = (0, 0);
    loop {
        let got = file.read(&mut buffer)?;
        if got == 0 {
            return Ok((total, crc));
        }
        crc = crc32c::crc32c_append(crc, &buffer[..got]);
        total += got as u64;
        read(got)?;
    }
}

#[cfg(test)]
mod tests;
