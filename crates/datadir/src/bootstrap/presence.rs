//! Notices that the data of a running member was deleted, moved or replaced.
//!
//! Writes to a deleted file succeed, so the member would keep acknowledging writes that no restart
//! can find. Only a missing file counts: other errors of a disk are for the log and the store to report.

use super::{DataDir, directory::is_segment};
use crate::inventory::path_error;
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};
use sternpost_raft::Stores;
use sternpost_storage::layout;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(500);

/// The thread that checks the directories. It ends when this value is dropped.
pub struct PresenceCheck {
    _stop: mpsc::Sender<()>,
}

/// The directories of an open member. Its open files keep their inode numbers from being reused.
struct Directories {
    member: (PathBuf, Inode),
    wal: (PathBuf, Inode),
}

type Inode = (u64, u64);

impl PresenceCheck {
    /// Starts the thread, once the node is open. `on_vanished` gets the message for the operator.
    pub fn start(
        dir: &DataDir,
        on_vanished: impl FnOnce(&str) + Send + 'static,
    ) -> anyhow::Result<Self> {
        let directories = Directories::of(&dir.member, &dir.wal)?;
        let (stop, stopped) = mpsc::channel();
        // It is not joined, because it may hang on the disk.
        let thread = thread::Builder::new().name("data-presence".into());
        thread.spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // One look can miss a store that a snapshot is just replacing.
                if let Some(path) = directories.vanished().and_then(|_| directories.vanished()) {
                    return on_vanished(&format!(
                        "the data in {} was deleted, moved or replaced while this member was running: put it back, \
                         or replace the member; if it was the only one, restore a backup",
                        path.display()
                    ));
                }
            }
        })?;
        Ok(Self { _stop: stop })
    }
}

impl Directories {
    fn of(member: &Path, wal: &Path) -> anyhow::Result<Self> {
        let find = |path: &Path| match inode(path) {
            Ok(inode) => Ok((path.to_owned(), inode)),
            Err(error) => Err(path_error(path, &error)),
        };
        Ok(Self {
            member: find(member)?,
            wal: find(wal)?,
        })
    }

    /// The directory that is no longer at its path, or has been emptied.
    fn vanished(&self) -> Option<&Path> {
        let has_vanished = |(path, own): &(PathBuf, Inode), has_data: fn(&Path) -> _| {
            let is_there = inode(path).and_then(|found| Ok(found == *own && has_data(path)?));
            layout::if_found(is_there).is_ok_and(|is_there| is_there != Some(true))
        };
        if has_vanished(&self.member, has_store) {
            return Some(&self.member.0);
        }
        has_vanished(&self.wal, has_segment).then_some(self.wal.0.as_path())
    }
}

fn inode(path: &Path) -> io::Result<Inode> {
    fs::metadata(path).map(|found| (found.dev(), found.ino()))
}

fn has_store(member: &Path) -> io::Result<bool> {
    let store = Stores::new(layout::store(member)).newest()?;
    fs::exists(store.join("CURRENT"))
}

fn has_segment(wal: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(wal)? {
        if is_segment(&entry?.file_name().to_string_lossy()) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: &str = "wal/0000000000000001.log";

    fn create(root: &Path, files: &[&str]) {
        for file in files.iter().map(|file| root.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
    }

    /// The name of the directory that has vanished after a change.
    fn vanished(change: impl FnOnce(&Path) -> io::Result<()>) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let files = [
            "member/state/CURRENT",
            "member/lock",
            SEGMENT,
            "wal/spare.log",
        ];
        create(root, &files);
        let directories = Directories::of(&root.join("member"), &root.join("wal")).unwrap();
        change(root).unwrap();
        let name = directories.vanished()?.strip_prefix(root).unwrap();
        Some(name.display().to_string())
    }

    #[test]
    fn deleted_moved_emptied_and_replaced_directories_have_vanished() {
        for name in ["member", "wal"] {
            let moved = |root: &Path| fs::rename(root.join(name), root.join("old"));
            let replaced = |root: &Path| {
                moved(root).map(|()| create(root, &["member/state/CURRENT", SEGMENT]))
            };
            assert_eq!(vanished(moved).unwrap(), name);
            assert_eq!(vanished(replaced).unwrap(), name);
            let deleted = vanished(|root| fs::remove_dir_all(root.join(name)));
            assert_eq!(deleted.unwrap(), name);
        }
        let emptied = vanished(|root| fs::remove_dir_all(root.join("member/state")));
        assert_eq!(emptied.unwrap(), "member");
        let emptied = vanished(|root| fs::remove_file(root.join(SEGMENT)));
        assert_eq!(emptied.unwrap(), "wal");
    }

    #[test]
    fn new_stores_and_segments_and_a_deleted_lock_are_no_loss() {
        let change = |root: &Path| {
            create(
                root,
                &["member/state.1/CURRENT", "wal/0000000000000002.log"],
            );
            fs::remove_dir_all(root.join("member/state"))?;
            fs::remove_file(root.join("member/lock"))?;
            fs::remove_file(root.join(SEGMENT))
        };
        assert_eq!(vanished(change), None);
    }
}
