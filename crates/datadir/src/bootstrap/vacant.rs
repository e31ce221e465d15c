//! Data directories without a usable member, for `--sternpost-join`.
//!
//! The file `member/retired` marks the data as retired: either the member was removed from the
//! cluster, or the data is an older copy. The data stays in place until the cluster has admitted
//! the replacement member. Then the data moves to `<data-dir>/retired`, replacing any older retired
//! data.

use super::{
    DataDir,
    directory::{lock, make_dir},
};
use crate::inventory::path_error;
use crate::takeover::TakeoverError;
use std::{
    fs::File,
    path::{Path, PathBuf},
};
use sternpost_config::Config;
use sternpost_raft::wal::{Contents, move_log};
use sternpost_storage::layout::{self, Marker};

/// Marks the data in `<data-dir>/member` as retired.
pub fn retire(member: &Path) -> anyhow::Result<()> {
    let marked = Marker::Retired.write(member, "");
    marked.map_err(|error| path_error(member, &error))
}

/// A locked data directory that is empty or has retired data.
pub struct VacantDir {
    /// Whether the directory holds retired data.
    pub is_retired: bool,
    member: PathBuf,
    _lock: File,
}

impl VacantDir {
    /// Locks the directory. Returns `None` if it holds a member that can start. With
    /// `--force-new-cluster`, the `retired` marker is removed first, so the data is usable again.
    pub fn open(config: &Config) -> anyhow::Result<Option<Self>> {
        let member = layout::member(&config.data_dir);
        let marker = Marker::Retired.path(&member);
        if config.force_new_cluster {
            Marker::Retired
                .remove(&member)
                .map_err(|error| path_error(&marker, &error))?;
        }
        // `clear` can't move etcd's log out of a separate directory.
        let may_retire = config.wal_dir.as_os_str().is_empty() && !config.force_new_cluster;
        if !marker.exists() {
            match DataDir::open(config) {
                Ok(dir) if dir.initialized => return Ok(None),
                Ok(_) => {}
                Err(error)
                    if may_retire
                        && matches!(error.downcast_ref(), Some(TakeoverError::Removed(_))) =>
                {
                    tracing::warn!("membership: etcd had removed this member; retiring its data");
                    retire(&member)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(Self {
            is_retired: marker.exists(),
            _lock: lock(&member)?,
            member,
        }))
    }

    /// Moves all data aside, so that a new member can start. An interrupted call can be repeated.
    pub fn clear(self, config: &Config) -> anyhow::Result<()> {
        let failed = |error| path_error(&self.member, &error);
        let has_log = |dir: &Path| Contents::of(dir).map(|found| found.has_log).map_err(failed);
        let has_separate_log =
            has_log(&config.wal_dir)? && !config.wal_dir.starts_with(&self.member);
        if !self.is_retired && !has_separate_log && !has_log(&layout::log(&self.member, None))? {
            return Ok(());
        }
        let aside_in = if self.is_retired {
            layout::retired
        } else {
            layout::unfinished
        };
        if has_separate_log {
            // Write the `retired` marker before moving the log. Without the marker, a crash after
            // the move would leave a store without its log, and the next start would fail.
            retire(&self.member)?;
            let (wal, aside) = (&config.wal_dir, aside_in(&config.wal_dir));
            layout::remove_dir(&aside).map_err(failed)?;
            make_dir(&aside)?;
            let moved = move_log(wal, &aside).and_then(|()| layout::sync_dir(wal));
            moved.map_err(|error| path_error(wal, &error))?;
        }
        let aside = aside_in(&config.data_dir);
        layout::remove_dir(&aside).map_err(failed)?;
        layout::rename(&self.member, &aside).map_err(failed)?;
        tracing::info!(to = %aside.display(), "data directory: moved the previous member's data aside");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn retired_data_and_a_separate_log_are_kept() {
        const SEGMENT: &str = "0000000000000002.log";
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            data_dir: dir.path().join("data"),
            wal_dir: dir.path().join("wal"),
            ..Config::default()
        };
        for content in ["first", "second"] {
            assert!(!VacantDir::open(&config).unwrap().unwrap().is_retired);
            fs::write(config.wal_dir.join(SEGMENT), content).unwrap();
            fs::write(config.data_dir.join("member/state/CURRENT"), content).unwrap();
            retire(&config.data_dir.join("member")).unwrap();
            let vacant = VacantDir::open(&config).unwrap().unwrap();
            assert!(vacant.is_retired);
            vacant.clear(&config).unwrap();
            for file in [
                "data/retired/state/CURRENT",
                &format!("wal/retired/{SEGMENT}"),
            ] {
                assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), content);
            }
        }
    }
}
