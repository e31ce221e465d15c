//! The data directory of a stopped member, for the offline commands.

use super::{
    data_dir::RESTORING,
    directory::{lock, path_error},
};
use crate::takeover::etcd_database;
use anyhow::{anyhow, bail};
use std::{
    fs::File,
    path::{Path, PathBuf},
};
use sternpost_raft::Stores;

/// The locked data of a stopped member. No server can start on the data until this value is
/// dropped.
#[derive(Debug)]
pub struct StoppedMember {
    /// The raft log.
    pub wal: PathBuf,
    /// The store in use.
    pub store: PathBuf,
    _lock: File,
}

impl StoppedMember {
    /// Locks the data in `data_dir`. `wal_dir` is the log directory, if the server uses
    /// `--wal-dir`. Creates nothing except the lock file. On failure, returns a one-sentence
    /// message.
    pub fn open(data_dir: &Path, wal_dir: Option<&Path>) -> anyhow::Result<Self> {
        let member = data_dir.join("member");
        if data_dir.join(RESTORING).exists() {
            bail!(
                "a restore into {} has not finished: run it again",
                data_dir.display()
            );
        }
        if !member.is_dir() {
            bail!(
                "{} is not a data directory: there is no {}",
                data_dir.display(),
                member.display()
            );
        }
        let store = Stores::new(member.join("state")).newest();
        let store = store.map_err(|error| path_error(&member, &error))?;
        if !store.join("CURRENT").exists() {
            return Err(match etcd_database(&member).is_some() {
                true => anyhow!(
                    "{} contains data of etcd: use etcd's own etcdutl",
                    data_dir.display()
                ),
                false => anyhow!("there is no store in {}", store.display()),
            });
        }
        let lock = lock(&member).map_err(|error| anyhow!("{error}: stop the member first"))?;
        Ok(Self {
            wal: wal_dir.map_or_else(|| member.join("wal"), Path::to_owned),
            store,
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
        let refused = || {
            StoppedMember::open(dir.path(), None)
                .unwrap_err()
                .to_string()
        };
        assert!(refused().contains("is not a data directory"));
        fs::create_dir_all(dir.path().join("member/snap")).unwrap();
        assert!(refused().contains("there is no store"));
        fs::write(dir.path().join("member/snap/db"), "bolt").unwrap();
        assert!(refused().contains("contains data of etcd"));
        assert!(!dir.path().join("member/lock").exists());
        fs::create_dir_all(dir.path().join("member/state.3")).unwrap();
        fs::write(dir.path().join("member/state.3/CURRENT"), "").unwrap();
        let first = StoppedMember::open(dir.path(), None).unwrap();
        assert!(first.store.ends_with("state.3") && first.wal.ends_with("member/wal"));
        assert!(refused().contains("is in use by another process"));
    }
}
