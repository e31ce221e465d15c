//! Says what a data directory holds, and changes nothing in it.
//!
//! [`Inventory::of`] looks at the names of the files, which suffices to decide how a member starts.
//! [`Inventory::read`] reads them all, and tells whose data it is, how new, and what is damaged. It
//! judges the log, and its fit to the store, with the functions that a start uses.

use crate::{
    snapshot::may_be_snapshot,
    takeover::{etcd_database, log_files, placeholder},
};
use anyhow::{anyhow, bail};
use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};
use sternpost_config::Config;
use sternpost_process::descriptors;
use sternpost_raft::{Inspected, Stores, wal::Contents};
use sternpost_storage::{
    StorageOptions,
    layout::{self, Marker},
};

/// The cache for reading a store. Several may be open for a comparison.
const CACHE_BYTES: usize = 48 << 20;

/// A new ext4 volume already contains this directory.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// The kind of data in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    /// Neither a store, nor a log, nor etcd's database.
    Nothing,
    /// etcd's database, which is not taken over yet.
    Etcd,
    /// A store and a log.
    Member,
    /// A store, whose log is lost or elsewhere.
    StoreOnly,
    /// A log, whose store is lost or not created yet.
    LogOnly,
}

/// The parts of a member's data.
#[derive(Clone, Debug)]
pub struct Inventory {
    /// `<data-dir>/member`.
    pub member: PathBuf,
    /// The directory of the raft log.
    pub wal: PathBuf,
    /// The directory of the current store, which may not exist.
    pub store: PathBuf,
    /// Which parts exist.
    pub holding: Holding,
    /// The content of `wal`.
    pub log: Contents,
    /// etcd's database, while etcd may start on it.
    pub etcd_database: Option<PathBuf>,
    /// Whether etcd's database or log is there, locked or not, or an unfinished takeover.
    pub has_etcd_files: bool,
}

/// The result of reading all files. No server can start on them until it is dropped.
pub struct Examined {
    /// The content of the files.
    pub data: Inspected,
    _lock: Option<File>,
}

impl Inventory {
    /// Looks at `<data-dir>/member`, which may be missing, and at `--wal-dir`.
    pub fn of(member: &Path, wal_dir: Option<&Path>) -> anyhow::Result<Self> {
        let wal = layout::log(member, wal_dir);
        let store = Stores::new(layout::store(member)).newest();
        let store = store.map_err(|error| path_error(member, &error))?;
        let log = Contents::of(&wal).map_err(|error| path_error(&wal, &error))?;
        let etcd_database = etcd_database(member);
        let has_etcd_files = etcd_database.is_some()
            || placeholder::has_set_aside(member)
            || layout::takeover(member).exists()
            || !log_files(&wal)
                .map_err(|error| path_error(&wal, &error))?
                .is_empty();
        let holding = match (has_store(&store), log.has_log) {
            (true, true) => Holding::Member,
            (true, false) => Holding::StoreOnly,
            (false, _) if etcd_database.is_some() => Holding::Etcd,
            (false, true) => Holding::LogOnly,
            (false, false) => Holding::Nothing,
        };
        Ok(Self {
            member: member.to_owned(),
            wal,
            store,
            holding,
            log,
            etcd_database,
            has_etcd_files,
        })
    }

    /// Looks at the directories that a server's settings name.
    pub fn of_config(config: &Config) -> anyhow::Result<Self> {
        Self::of(&layout::member(&config.data_dir), Some(&config.wal_dir))
    }

    /// Whether a member has run here, with etcd or Sternpost. An interrupted first start leaves a store
    /// and a log without entries, which don't count.
    pub fn has_data(&self) -> bool {
        self.log.has_entries
            || match self.holding {
                Holding::Etcd | Holding::StoreOnly => true,
                Holding::Member => false,
                Holding::Nothing | Holding::LogOnly => {
                    placeholder::has_set_aside(&self.member)
                        || log_files(&self.wal).is_ok_and(|it| !it.is_empty())
                }
            }
    }

    /// Looks at a directory that an operator has named: a data directory, or the `member` or
    /// `retired` directory of one, under any name.
    pub fn find(dir: &Path, wal_dir: Option<&Path>) -> anyhow::Result<Self> {
        fs::read_dir(dir).map_err(|error| path_error(dir, &error))?;
        let member = layout::member(dir);
        let has_own_store = |it: Self| it.has_store() || it.holding == Holding::Etcd;
        if member.is_dir() && Self::of(dir, None).is_ok_and(has_own_store) {
            bail!(
                "{} has a member's data, and so may {}: move that directory out of it, and pass both",
                dir.display(),
                member.display()
            );
        }
        Self::of(if member.is_dir() { &member } else { dir }, wal_dir)
    }

    /// Whether there is a store.
    pub fn has_store(&self) -> bool {
        matches!(self.holding, Holding::Member | Holding::StoreOnly)
    }

    /// Whether a marker is set.
    pub fn is_marked(&self, marker: Marker) -> bool {
        marker.path(&self.member).exists()
    }

    /// Fails unless there is some of Sternpost's data. `dir` is the name for the message.
    pub fn check_ours(&self, dir: &Path) -> anyhow::Result<()> {
        check_not_restoring(dir)?;
        let dir = dir.display();
        match self.holding {
            Holding::Nothing => bail!("{dir} is not a data directory, or contains no data"),
            Holding::Etcd => bail!("{dir} contains data of etcd: use etcd's own etcdutl"),
            Holding::Member | Holding::StoreOnly | Holding::LogOnly => Ok(()),
        }
    }

    /// The size of the store's files. Fails if this user may not read them or the log, which must
    /// not be mistaken for damage.
    pub fn readable_bytes(&self) -> anyhow::Result<u64> {
        readable_bytes(&self.wal).and_then(|_| readable_bytes(&self.store))
    }

    /// Reads the log and the store of a stopped member. Calls `progress` with the size of each row.
    pub fn read(&self, progress: &mut dyn FnMut(u64)) -> anyhow::Result<Examined> {
        let path = layout::lock(&self.member);
        let lock =
            layout::if_found(File::open(&path)).map_err(|error| path_error(&path, &error))?;
        // A file system without locks can't have a running member.
        if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            bail!(
                "{} is in use by another process: stop the member first",
                self.member.display()
            );
        }
        self.readable_bytes()?;
        let store = StorageOptions {
            open_files_max: descriptors::tables_max(),
            ..StorageOptions::with_cache(&self.store, CACHE_BYTES)
        };
        let data = sternpost_raft::inspect(&self.wal, &store, self.has_store(), progress)?;
        Ok(Examined { data, _lock: lock })
    }
}

/// Fails if a directory without data has subdirectories or files in which an operator may expect some.
pub fn check_vacant(dir: &Path) -> anyhow::Result<()> {
    let own = [
        layout::member,
        layout::retired,
        layout::unfinished,
        layout::restoring,
        layout::staged_restore,
    ]
    .map(|path| path(dir));
    for entry in fs::read_dir(dir).map_err(|error| path_error(dir, &error))? {
        let entry = entry.map_err(|error| path_error(dir, &error))?;
        let (name, path) = (entry.file_name(), entry.path());
        let is_of_volume = name == LOST_AND_FOUND || name.as_encoded_bytes().starts_with(b".");
        if path.is_dir() && !is_of_volume && !own.contains(&path) {
            bail!(
                "{} is not a data directory, but {} may contain one: name the directory that has `member`, name the backup location itself, or leave it out",
                dir.display(),
                path.display()
            );
        }
        if path.is_file() && !is_of_volume && may_be_snapshot(&path) {
            bail!(
                "{} is not a data directory, but {} may be a snapshot: name each snapshot file itself, or leave the directory out",
                dir.display(),
                path.display()
            );
        }
    }
    Ok(())
}

/// Fails if a restore into the data directory is running or was interrupted.
pub(crate) fn check_not_restoring(data_dir: &Path) -> anyhow::Result<()> {
    if layout::restoring(data_dir).exists() {
        return Err(restoring_error(data_dir));
    }
    Ok(())
}

pub(crate) fn restoring_error(data_dir: &Path) -> anyhow::Error {
    anyhow!(
        "a restore into {} has not finished: wait for it, or run it again if it was interrupted; to give it up, delete {}",
        data_dir.display(),
        layout::restoring(data_dir).display()
    )
}

/// Whether a directory contains a store. Other files don't count, because the directory may be the
/// root of a volume, which has entries such as `lost+found` even when it is new.
pub(crate) fn has_store(dir: &Path) -> bool {
    let is_store_file = |name: &str| name == "CURRENT" || name.ends_with(".sst");
    fs::read_dir(dir).is_ok_and(|entries| {
        let mut names = entries.flatten().map(|entry| entry.file_name());
        names.any(|name| name.to_str().is_some_and(is_store_file))
    })
}

/// Whether a store is as its import has left it. RocksDB adds an `OPTIONS` file whenever any version
/// opens a store for writing, and keeps the last two.
pub(crate) fn is_unopened(store: &Path) -> bool {
    let entries = fs::read_dir(store).into_iter().flatten().flatten();
    let options = entries.filter(|it| it.file_name().as_encoded_bytes().starts_with(b"OPTIONS-"));
    options.count() == 1
}

pub(crate) fn path_error(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!("{}: {error}", path.display())
}

fn readable_bytes(dir: &Path) -> anyhow::Result<u64> {
    let entries = layout::if_found(fs::read_dir(dir)).map_err(|error| path_error(dir, &error))?;
    let paths = entries.into_iter().flatten().flatten().map(|it| it.path());
    let size = |path: PathBuf| match File::open(&path).and_then(|file| file.metadata()) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(path_error(&path, &error))
        }
        found => Ok(found.map_or(0, |it| it.len())),
    };
    paths.filter(|path| path.is_file()).map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `mv member old` has this result if `old` exists.
    #[test]
    fn a_directory_that_was_moved_into_another_does_not_hide_it() {
        let dir = tempfile::tempdir().unwrap();
        let make_store = |name| {
            fs::create_dir_all(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name).join("CURRENT"), "").unwrap();
        };
        make_store("member/state");
        assert!(Inventory::find(dir.path(), None).unwrap().has_store());
        make_store("state");
        let refused = Inventory::find(dir.path(), None).unwrap_err().to_string();
        assert!(refused.contains("pass both"), "{refused}");
    }

    #[test]
    fn the_root_of_a_disk_is_not_taken_for_an_empty_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        for name in [LOST_AND_FOUND, ".snapshot", "member/wal", "retired"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("README"), "").unwrap();
        check_vacant(dir.path()).unwrap();
        fs::create_dir_all(dir.path().join("var/lib/etcd/member")).unwrap();
        let refused = check_vacant(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("/var may contain one"), "{refused}");
    }

    #[test]
    fn a_directory_with_a_packed_snapshot_is_not_vacant() {
        let dir = tempfile::tempdir().unwrap();
        let (zlib, legacy_lz4) = (&b"\x78\x9c"[..], &b"\x02\x21\x4c\x18"[..]);
        for (head, is_vacant) in [(zlib, false), (legacy_lz4, false), (b"%PDF-1.7", true)] {
            fs::write(dir.path().join("file"), head).unwrap();
            assert_eq!(check_vacant(dir.path()).is_ok(), is_vacant, "{head:?}");
        }
    }
}
