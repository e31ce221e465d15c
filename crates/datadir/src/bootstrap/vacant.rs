//! Data directories without a usable member, for `--sternpost-join`.
//!
//! The file `member/retired` marks the data as retired: either the member was removed from the
//! cluster, or the data is a stale copy. The data stays in place until the cluster has admitted the
//! replacement member. Then the data moves to `<data-dir>/retired`, replacing any older retired
//! data.

use super::{
    DataDir,
    directory::{lock, make_dir, path_error, remove},
};
use crate::takeover::TakeoverError;
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use sternpost_config::Config;
use sternpost_raft::wal::{Contents, move_log};

const RETIRED: &str = "retired";
/// The directory into which a raft log without entries is moved. A first start leaves such a log
/// behind if it is interrupted early.
const UNFINISHED: &str = "unfinished";

/// Marks the data in `<data-dir>/member` as retired.
pub fn retire(member: &Path) -> anyhow::Result<()> {
    let marked = File::create(member.join(RETIRED)).and_then(|_| sync(member));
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
        let member = config.data_dir.join("member");
        let marker = member.join(RETIRED);
        if config.force_new_cluster && marker.exists() {
            fs::remove_file(&marker).map_err(|error| path_error(&marker, &error))?;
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
        if !self.is_retired && !has_separate_log && !has_log(&self.member.join("wal"))? {
            return Ok(());
        }
        let name = if self.is_retired { RETIRED } else { UNFINISHED };
        if has_separate_log {
            // Write the `retired` marker before moving the log. Without the marker, a crash after
            // the move would leave a store without its log, and the next start would fail.
            retire(&self.member)?;
            let (wal, aside) = (&config.wal_dir, config.wal_dir.join(name));
            remove(&aside).map_err(failed)?;
            make_dir(&aside)?;
            let moved = move_log(wal, &aside).and_then(|()| sync(wal));
            moved.map_err(|error| path_error(wal, &error))?;
        }
        let aside = config.data_dir.join(name);
        remove(&aside).map_err(failed)?;
        fs::rename(&self.member, &aside).map_err(failed)?;
        tracing::info!(to = %aside.display(), "data directory: moved the previous member's data aside");
        sync(&config.data_dir).map_err(failed)
    }
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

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
