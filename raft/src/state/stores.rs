//! The directories of the state machine's stores, and which of them is current.
//!
//! The first store is `state`. Each installed snapshot gets the next number: `state.1`, `state.2`,
//! ... A store gets such a name only once it is complete and durable. So the highest number is the
//! current store, and lower ones are leftovers. A crash at any point leaves a complete store.

mod owner;

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};
use sternpost_storage::{failpoint, layout};

/// The store directories of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stores {
    base: PathBuf,
}

impl Stores {
    /// Creates the handle for a member whose first store is (or was) at `base`.
    pub fn new(base: impl Into<PathBuf>) -> Self {
        Self { base: base.into() }
    }

    /// The directory that contains the stores.
    pub fn parent(&self) -> &Path {
        match self.base.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        }
    }

    /// The path of the current store, which may not exist yet.
    pub fn newest(&self) -> io::Result<PathBuf> {
        Ok(self.path(self.numbers()?.last().copied().unwrap_or(0)))
    }

    /// Syncs the parent directory at startup, because the previous process may have died between
    /// the rename and the sync in [`Stores::place`].
    pub(crate) fn sync_dir(&self) -> io::Result<()> {
        layout::sync_dir(self.parent())
    }

    /// Removes the leftovers of an earlier run: older stores, and snapshots that were being
    /// received or sent.
    pub fn clean_up(&self) -> io::Result<()> {
        let mut numbers = self.numbers()?;
        numbers.pop();
        for number in numbers {
            remove_store(&self.path(number))?;
        }
        layout::remove_dir(&self.incoming())?;
        layout::remove_dir(&self.outgoing())
    }

    /// The directory for a snapshot that is being received.
    pub fn incoming(&self) -> PathBuf {
        layout::incoming(self.parent())
    }

    /// The directory for snapshots that are being sent.
    pub(crate) fn outgoing(&self) -> PathBuf {
        layout::outgoing(self.parent())
    }

    /// Renames `copy`, which must be complete and durable, so that it becomes the current store.
    /// The rename is durable when this returns.
    pub(crate) fn place(&self, copy: &Path) -> io::Result<PathBuf> {
        let next = self.numbers()?.last().map_or(0, |highest| highest + 1);
        let path = self.path(next);
        self.pass_owner_on(copy);
        failpoint!("snapBeforeRename");
        fs::rename(copy, &path)?;
        failpoint!("snapAfterRename");
        self.sync_dir()?;
        Ok(path)
    }

    fn path(&self, number: u64) -> PathBuf {
        match number {
            0 => self.base.clone(),
            number => {
                let mut name = self.base.clone().into_os_string();
                name.push(format!(".{number}"));
                name.into()
            }
        }
    }

    /// The numbers of the existing stores, in ascending order.
    fn numbers(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let entries = match fs::read_dir(self.parent()) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(numbers),
            Err(error) => return Err(error),
        };
        for entry in entries {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                continue;
            }
            let name = entry.file_name();
            let base = self.base.file_name().and_then(|base| base.to_str());
            let names = name.to_str().zip(base);
            numbers.extend(names.and_then(|(name, base)| number(name, base)));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// Parses the number in a store's name. Non-canonical numbers, such as `010`, are ignored.
fn number(name: &str, base: &str) -> Option<u64> {
    if name == base {
        return Some(0);
    }
    let digits = name.strip_prefix(base)?.strip_prefix('.')?;
    let number: u64 = digits.parse().ok()?;
    (number > 0 && number.to_string() == digits).then_some(number)
}

/// Removes a store, which consists of regular files only. If the store's directory is a mount
/// point, the directory is kept, and so are subdirectories such as `lost+found`.
pub(super) fn remove_store(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    let stays = |kind| matches!(kind, ErrorKind::DirectoryNotEmpty | ErrorKind::ResourceBusy);
    match fs::remove_dir(dir) {
        Err(error) if !stays(error.kind()) => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn the_highest_numbered_store_is_current_and_older_ones_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let stores = Stores::new(dir.path().join("state"));
        assert_eq!(stores.newest().unwrap(), dir.path().join("state"));
        for name in [
            "state",
            "state.2",
            "state.10",
            "state.010",
            "state.x",
            "state.",
            "stately.11",
            "incoming",
            "outgoing/3",
            "wal",
        ] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("state.99"), "a file").unwrap();
        assert_eq!(stores.newest().unwrap(), dir.path().join("state.10"));
        stores.clean_up().unwrap();
        assert_eq!(
            names(dir.path()),
            [
                "state.",
                "state.010",
                "state.10",
                "state.99",
                "state.x",
                "stately.11",
                "wal"
            ]
        );
        stores.clean_up().unwrap();
        assert_eq!(stores.newest().unwrap(), dir.path().join("state.10"));
    }

    /// The first store may be a mounted volume, and a mount point can't be removed. After a newer
    /// store has replaced the first, startup cleans up the first store, and must not fail on the
    /// mount point.
    #[test]
    fn removing_a_store_keeps_its_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        let stores = Stores::new(dir.path().join("state"));
        fs::create_dir_all(dir.path().join("state/lost+found")).unwrap();
        fs::write(dir.path().join("state/CURRENT"), "").unwrap();
        layout::make_dir(&dir.path().join("state.1")).unwrap();
        for _ in 0..2 {
            stores.clean_up().unwrap();
            assert_eq!(names(dir.path()), ["state", "state.1"]);
            assert_eq!(names(&dir.path().join("state")), ["lost+found"]);
            assert_eq!(stores.newest().unwrap(), dir.path().join("state.1"));
        }
    }

    #[test]
    fn a_placed_copy_gets_the_highest_number() {
        let dir = tempfile::tempdir().unwrap();
        let stores = Stores::new(dir.path().join("state"));
        layout::make_dir(&dir.path().join("state")).unwrap();
        for number in 1..=2 {
            layout::make_dir(&stores.incoming()).unwrap();
            fs::write(stores.incoming().join("CURRENT"), number.to_string()).unwrap();
            let placed = stores.place(&stores.incoming()).unwrap();
            assert_eq!(placed, dir.path().join(format!("state.{number}")));
            assert_eq!(stores.newest().unwrap(), placed);
        }
        stores.clean_up().unwrap();
        assert_eq!(names(dir.path()), ["state.2"]);
    }
}
