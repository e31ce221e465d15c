//! A separate mounted volume for the raft log of one server, as is common in production.

use super::{Condition, Environment};
use crate::binaries::Kind;
use crate::volume::space::Space;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The directory that every new ext file system has. Only root can read it.
const LOST_AND_FOUND: &str = "lost+found";
/// Size of the volume. It is a tmpfs, which takes memory only for what is stored.
const BYTES: u64 = 2 << 30;

/// A mounted volume that contains `lost+found`. Dropping it unmounts it.
pub struct LogVolume {
    space: Space,
    wal_dir: PathBuf,
}

impl LogVolume {
    /// Mounts a volume for a server whose other files are in `dir`. Returns `None` if the test
    /// environment lacks the condition `LogVolume`, or if the flags already set `--wal-dir`.
    ///
    /// # Panics
    /// When the volume can't be mounted.
    #[must_use]
    pub fn mount(
        environment: &Environment,
        dir: &Path,
        kind: Kind,
        flags: &[String],
    ) -> Option<Self> {
        let placed = flags.iter().any(|flag| flag.starts_with("--wal-dir"));
        if placed || !environment.has(Condition::LogVolume) {
            return None;
        }
        fs::create_dir_all(dir).expect("the temporary directory is writable");
        let space = Space::create_in(dir, BYTES).expect("volumes can be mounted here");
        let made = DirBuilder::new()
            .mode(0o700)
            .create(space.path().join(LOST_AND_FOUND));
        made.expect("a new volume is writable");
        // etcd deletes and recreates its WAL directory, which fails for a mount point. So etcd gets
        // a subdirectory.
        let wal_dir = if kind == Kind::Etcd || environment.has(Condition::SwitchedServers) {
            space.path().join("wal")
        } else {
            space.path().to_owned()
        };
        Some(Self { space, wal_dir })
    }

    /// The flag for the server.
    #[must_use]
    pub fn flag(&self) -> String {
        format!("--wal-dir={}", self.wal_dir.display())
    }

    /// The directory of the log.
    #[must_use]
    pub fn wal_dir(&self) -> &Path {
        &self.wal_dir
    }

    /// The file system, which tests can fill.
    #[must_use]
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// Removes the server's files. `lost+found` stays, as when an operator empties the volume.
    ///
    /// # Panics
    /// When a file can't be removed.
    pub fn empty(&self) {
        for entry in fs::read_dir(self.space.path()).expect("the volume is mounted") {
            let entry = entry.expect("the volume can be read");
            if entry.file_name() == LOST_AND_FOUND {
                continue;
            }
            let removed = if entry.path().is_dir() {
                fs::remove_dir_all(entry.path())
            } else {
                fs::remove_file(entry.path())
            };
            removed.expect("the server has ended");
        }
    }
}
