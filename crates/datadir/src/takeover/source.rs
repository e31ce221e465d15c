//! Locates etcd's data, and reads the sizes and modification times of its files. When the member
//! starts again, it compares these values with the recorded ones to tell whether etcd has run since
//! the takeover.

use anyhow::anyhow;
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

const SUFFIX: &str = ".wal";
/// The prefix that the names of etcd's log files have while etcd is locked out.
pub(super) const LOCKED: &str = "taken-over-by-sternpost-";

/// The directories of an etcd member.
pub struct EtcdMember {
    /// The directory of its database, `db`.
    pub snap: PathBuf,
    /// The directory of its raft log.
    pub wal: PathBuf,
}

/// An entry of etcd's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryId {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// The checksum of etcd's log up to this entry.
    pub checksum: u32,
}

/// The size and modification time of a file. Whenever etcd starts, it writes to its database and to
/// its newest log file, so at least one stamp changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStamp {
    name: String,
    bytes: u64,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
}

/// The paths of the log files in a directory, in order, locked or not. Empty if there is no log.
pub fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        if number(&entry.path(), 1).is_some() && entry.file_type()?.is_file() {
            files.push(entry.path());
        }
    }
    // If a copy was restored over a locked directory, a file has both names. The one that etcd
    // uses sorts first, and is kept.
    files.sort_unstable_by(|a, b| (etcd_name(a), a).cmp(&(etcd_name(b), b)));
    files.dedup_by(|a, b| etcd_name(a) == etcd_name(b));
    Ok(files)
}

/// The name that etcd gave to a file.
pub(super) fn etcd_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default().trim_start_matches(LOCKED)
}

/// The sequence number of a log file (`which` = 0), or the index of its first entry (`which` = 1).
pub fn number(path: &Path, which: usize) -> Option<u64> {
    let name = etcd_name(path).strip_suffix(SUFFIX)?;
    let (sequence, index) = name.split_once('-')?;
    let numbers = [sequence, index].map(|text| u64::from_str_radix(text, 16).ok());
    numbers.iter().all(Option::is_some).then_some(())?;
    numbers[which]
}

/// The current sizes and modification times of etcd's database and of its newest log file.
pub fn stamps(source: &EtcdMember) -> anyhow::Result<Vec<FileStamp>> {
    let mut paths = vec![source.snap.join("db")];
    let log = files(&source.wal).map_err(|error| path_error(&source.wal, &error))?;
    paths.extend(log.into_iter().next_back());
    let stamp = |path: PathBuf| {
        let found = fs::metadata(&path).map_err(|error| path_error(&path, &error))?;
        Ok(FileStamp {
            name: etcd_name(&path).to_owned(),
            bytes: found.len(),
            modified: (found.mtime(), found.mtime_nsec()),
        })
    };
    paths.into_iter().map(stamp).collect()
}

/// Whether etcd has written to these files since the store in `state` was created. This check is
/// unreliable, because copying a directory can change modification times. So it is only used for
/// stores without a takeover note (the file that records the stamps of etcd's files).
pub fn are_newer(files: &[FileStamp], state: &Path) -> anyhow::Result<bool> {
    let mut made: Option<(i64, i64)> = None;
    for entry in fs::read_dir(state).map_err(|error| path_error(state, &error))? {
        let found = entry.and_then(|entry| entry.metadata());
        let found = found.map_err(|error| path_error(state, &error))?;
        let modified = (found.mtime(), found.mtime_nsec());
        made = Some(made.map_or(modified, |made| made.min(modified)));
    }
    let written = files.iter().map(|file| file.modified).max();
    Ok(written > made)
}

fn path_error(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_by_etcd_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let (snap, wal) = (dir.path().join("snap"), dir.path().join("wal"));
        let state = dir.path().join("state");
        for path in [&snap, &wal, &state] {
            fs::create_dir(path).unwrap();
        }
        let log = |sequence: u8| wal.join(format!("{sequence:016x}-0000000000000000.wal"));
        fs::write(snap.join("db"), "bolt").unwrap();
        fs::write(log(0), "").unwrap();
        let source = EtcdMember {
            snap,
            wal: wal.clone(),
        };
        let before = stamps(&source).unwrap();
        assert_eq!(before, stamps(&source).unwrap());
        fs::write(log(1), "").unwrap();
        assert_ne!(before, stamps(&source).unwrap());
        fs::remove_file(log(1)).unwrap();

        let older = fs::metadata(log(0)).unwrap().modified().unwrap();
        let older = older - std::time::Duration::from_secs(9);
        let identity = state.join("IDENTITY");
        fs::write(&identity, "").unwrap();
        assert!(!are_newer(&before, &state).unwrap());
        let identity = fs::File::options().write(true).open(identity).unwrap();
        identity.set_modified(older).unwrap();
        assert!(are_newer(&before, &state).unwrap());
    }
}
