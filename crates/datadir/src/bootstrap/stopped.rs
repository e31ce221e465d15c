//! The data directory of a stopped member, for offline commands that change it.

use super::directory::lock;
use crate::inventory::Inventory;
use anyhow::{anyhow, bail};
use std::{
    fs::File,
    path::{Path, PathBuf},
};
use sternpost_storage::layout;

/// The locked data of a stopped member. No server can start on the data until this value is
/// dropped.
#[derive(Debug)]
pub struct StoppedMember {
    /// The store in use.
    pub store: PathBuf,
    _lock: File,
}

impl StoppedMember {
    /// Locks the data in `data_dir`. Creates nothing except the lock file. On failure, returns a
    /// one-sentence message.
    pub fn open(data_dir: &Path) -> anyhow::Result<Self> {
        let found = Inventory::of(&layout::member(data_dir), None)?;
        found.check_ours(data_dir)?;
        if !found.has_store() {
            bail!("there is no store in {}", found.store.display());
        }
        let lock =
            lock(&found.member).map_err(|error| anyhow!("{error}: stop the member first"))?;
        Ok(Self {
            store: found.store,
            _lock: lock,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn open_needs_a_stopped_member_and_creates_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let refused = || StoppedMember::open(dir.path()).unwrap_err().to_string();
        assert!(refused().contains("is not a data directory"));
        fs::create_dir_all(dir.path().join("member/snap")).unwrap();
        assert!(refused().contains("contains no data"));
        fs::write(dir.path().join("member/snap/db"), "bolt").unwrap();
        assert!(refused().contains("contains data of etcd"));
        assert!(!dir.path().join("member/lock").exists());
        fs::create_dir_all(dir.path().join("member/state.3")).unwrap();
        fs::write(dir.path().join("member/state.3/CURRENT"), "").unwrap();
        let first = StoppedMember::open(dir.path()).unwrap();
        assert!(first.store.ends_with("state.3"));
        assert!(refused().contains("is in use by another process"));
    }
}
