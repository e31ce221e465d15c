//! The on-disk steps of a takeover, which converts a stopped etcd's data to Sternpost's format:
//! building a new store and a new log, and putting them in place.
//!
//! The store is built in `member/takeover`. The log is built in the subdirectory `takeover` of the
//! log directory, which may be on another volume. The file `built` marks both as complete and
//! durable. Once that file exists, any start can finish the remaining steps: it moves the old log
//! and the old store aside, then moves the new log and the new store into place. The old log and
//! store are removed last, so a usable pair exists at every moment.

use super::directory::make_dir;
use crate::inventory::path_error;
use crate::takeover::{EntryId, FileStamp, TakeoverNote};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use sternpost_raft::{
    Stores,
    wal::{move_log, remove_log},
};
use sternpost_storage::layout::{self, Marker, remove_dir, sync_dir};

/// The file that records the sizes and modification times that etcd's files had when the takeover
/// began.
const BEGUN: &str = "begun";
/// The file that marks store and log as complete.
const BUILT: &str = "built";
/// The directory into which the old store or log is moved while it is being replaced.
const PREVIOUS: &str = "previous";

/// A takeover in progress.
pub(super) struct PendingTakeover<'a> {
    /// `<data-dir>/member`.
    member: &'a Path,
    /// The log directory.
    wal: &'a Path,
}

impl<'a> PendingTakeover<'a> {
    /// A takeover for the member in these directories.
    pub(super) fn of(member: &'a Path, wal: &'a Path) -> Self {
        Self { member, wal }
    }

    /// The path of the file that holds the `TakeoverNote` of the last completed takeover.
    pub(super) fn record_path(&self) -> PathBuf {
        Marker::Takeover.path(self.member)
    }

    /// The directory in which the store is built.
    pub(super) fn state(&self) -> PathBuf {
        layout::store(&self.dir())
    }

    /// The directory in which the log is built.
    pub(super) fn log(&self) -> PathBuf {
        layout::takeover(self.wal)
    }

    fn dir(&self) -> PathBuf {
        layout::takeover(self.member)
    }

    /// Whether a takeover has begun in this data directory.
    pub(super) fn has_begun(&self) -> bool {
        self.dir().exists()
    }

    /// Creates the directories. If an earlier takeover was interrupted and etcd's files haven't
    /// changed since, its store is kept so that the takeover can resume.
    pub(super) fn begin(&self, files: &[FileStamp]) -> anyhow::Result<()> {
        let (dir, begun) = (self.dir(), self.dir().join(BEGUN));
        make_dir(&dir)?;
        let is_same = TakeoverNote::read(&begun).is_some_and(|note| note.is_of(files));
        let cleared = if is_same {
            Ok(())
        } else {
            remove_dir(&self.state())
                .and_then(|()| TakeoverNote::new(EntryId::default(), files.to_vec()).write(&begun))
        };
        cleared
            .and_then(|()| sync_dir(self.member))
            .and_then(|()| remove_dir(&self.log()))
            .map_err(|error| path_error(&dir, &error))?;
        make_dir(&self.state())?;
        make_dir(&self.log())
    }

    /// Removes an unfinished log that an interrupted takeover has left in the log directory. Without
    /// a store, such a log contains nothing of value.
    pub(super) fn remove_old_log(&self) -> anyhow::Result<()> {
        remove_log(self.wal).map_err(|error| path_error(self.wal, &error))
    }

    /// Marks the new store and log as complete, so that [`Self::install`] can move them into place.
    /// If the process is interrupted after this call, the next start installs them.
    pub(super) fn finish(&self, note: &TakeoverNote) -> anyhow::Result<()> {
        let dirs = [self.state(), self.log(), self.wal.to_owned(), self.dir()];
        let synced = dirs.iter().try_for_each(|dir| sync_dir(dir));
        synced
            .and_then(|()| note.write(&self.dir().join(BUILT)))
            .map_err(|error| path_error(&self.dir(), &error))
    }

    /// Moves store and log into place if they are complete. The call is safe to repeat after a
    /// crash at any point.
    pub(super) fn install(&self) -> anyhow::Result<()> {
        let built = self.dir().join(BUILT);
        if !built.exists() {
            return Ok(());
        }
        let placed = if self.state().exists() {
            self.set_aside().and_then(|()| self.replace())
        } else {
            Ok(())
        };
        placed
            .and_then(|()| fs::rename(&built, self.record_path()))
            .and_then(|()| sync_dir(self.member))
            .and_then(|()| self.remove())
            .map_err(|error| path_error(&self.dir(), &error))
    }

    /// Moves the old log aside, then the old store. The new log is installed only afterwards, so a
    /// crash can never leave the old store paired with the new log.
    fn set_aside(&self) -> io::Result<()> {
        let (log, store) = (self.log().join(PREVIOUS), self.dir().join(PREVIOUS));
        let stores = Stores::new(layout::store(self.member));
        loop {
            let old = stores.newest()?;
            if !old.exists() {
                return Ok(());
            }
            fs::create_dir_all(&log)?;
            fs::create_dir_all(&store)?;
            move_log(self.wal, &log)?;
            sync_dir(self.wal)?;
            fs::rename(&old, store.join(old.file_name().unwrap_or_default()))?;
            sync_dir(self.member)?;
        }
    }

    fn replace(&self) -> io::Result<()> {
        move_log(&self.log(), self.wal)?;
        sync_dir(self.wal)?;
        fs::rename(self.state(), layout::store(self.member))?;
        sync_dir(self.member)
    }

    /// Removes the files of a finished or abandoned takeover. The `built` marker is removed first,
    /// so that a later start can't mistake the leftovers for a complete takeover.
    pub(super) fn remove(&self) -> io::Result<()> {
        if self.dir().exists() {
            match fs::remove_file(self.dir().join(BUILT)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => sync_dir(&self.dir())?,
            }
        }
        remove_dir(&self.log())?;
        remove_dir(&self.dir())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: &str = "0000000000000001.log";

    struct Fixture {
        member: PathBuf,
        wal: PathBuf,
    }

    impl Fixture {
        fn pending(&self) -> PendingTakeover<'_> {
            PendingTakeover::of(&self.member, &self.wal)
        }

        /// Sets up a member that has an old store and log in place, and a new store and log that
        /// are complete but not yet installed.
        fn make_dir(dir: &Path) -> Self {
            let fixture = Self {
                member: dir.join("member"),
                wal: dir.join("wal"),
            };
            let old = fixture.member.join("state.2");
            fs::create_dir_all(&old).unwrap();
            fs::create_dir_all(fixture.member.join("state")).unwrap();
            fs::create_dir_all(&fixture.wal).unwrap();
            fs::write(old.join("CURRENT"), "old").unwrap();
            for name in [SEGMENT, "0000000000000002.log"] {
                fs::write(fixture.wal.join(name), "old").unwrap();
            }
            let pending = fixture.pending();
            pending.begin(&[]).unwrap();
            fs::write(pending.state().join("CURRENT"), "new").unwrap();
            fs::write(pending.log().join(SEGMENT), "new").unwrap();
            TakeoverNote::new(EntryId::default(), Vec::new())
                .write(&pending.dir().join(BUILT))
                .unwrap();
            fixture
        }

        /// Checks that the new pair is in place and that nothing else is left.
        fn check(&self) {
            let names = |dir: &Path| {
                let entries = fs::read_dir(dir).unwrap();
                let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
                names.sort();
                names
            };
            assert_eq!(names(&self.member), ["handover", "state"]);
            assert_eq!(names(&self.wal), [SEGMENT]);
            for file in [self.member.join("state/CURRENT"), self.wal.join(SEGMENT)] {
                assert_eq!(fs::read_to_string(file).unwrap(), "new");
            }
        }
    }

    /// Simulates a crash after each step.
    #[test]
    fn install_resumes_after_a_crash_at_any_step() {
        type Step = fn(&Fixture) -> io::Result<()>;
        let aside = |fixture: &Fixture| fixture.pending().log().join(PREVIOUS);
        let steps: [Step; 6] = [
            |_| Ok(()),
            |fixture| {
                let previous = fixture.pending().log().join(PREVIOUS);
                fs::create_dir_all(&previous)?;
                fs::rename(fixture.wal.join(SEGMENT), previous.join(SEGMENT))
            },
            |fixture| {
                let previous = fixture.pending().dir().join(PREVIOUS);
                fs::create_dir_all(&previous)?;
                move_log(&fixture.wal, &fixture.pending().log().join(PREVIOUS))?;
                fs::rename(fixture.member.join("state.2"), previous.join("state.2"))
            },
            |fixture| fixture.pending().set_aside(),
            |fixture| move_log(&fixture.pending().log(), &fixture.wal),
            |fixture| fixture.pending().replace(),
        ];
        for done in 1..=steps.len() {
            let dir = tempfile::tempdir().unwrap();
            let fixture = Fixture::make_dir(dir.path());
            for step in &steps[..done] {
                step(&fixture).unwrap();
            }
            assert!(done < 2 || aside(&fixture).exists());
            fixture.pending().install().unwrap();
            fixture.check();
            fixture.pending().install().unwrap();
            fixture.check();
        }
    }

    #[test]
    fn partial_store_is_kept_while_etcd_files_are_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let fixture = Fixture::make_dir(dir.path());
        let pending = fixture.pending();
        let files = |name: &str| -> Vec<FileStamp> {
            let text = format!(r#"[{{"name":"{name}","bytes":1,"modified":[1,2]}}]"#);
            serde_json::from_str(&text).unwrap()
        };
        for (name, kept) in [("a", false), ("a", true), ("b", false)] {
            pending.begin(&files(name)).unwrap();
            assert_eq!(pending.state().join("CURRENT").exists(), kept);
            assert!(!pending.log().join(SEGMENT).exists());
            fs::write(pending.state().join("CURRENT"), "").unwrap();
            fs::write(pending.log().join(SEGMENT), "").unwrap();
        }
    }
}
