//! Opens the data directory for a server, and keeps a second process out.
//!
//! The store and the log form a pair: a member refuses to start if it has only one of them.

use super::{
    directory::{lock, make_dir},
    etcd,
};
use crate::{
    inventory::{Holding, Inventory, check_not_restoring, is_unopened},
    takeover::ModeFile,
};
use anyhow::bail;
use std::{
    fs::File,
    path::{Path, PathBuf},
};
use sternpost_config::Config;
use sternpost_raft::wal::Contents;
use sternpost_storage::{StorageOptions, layout};

/// A data directory that is locked by this process. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    /// The raft log.
    pub wal: PathBuf,
    /// The directory of the member's original store. A snapshot received from another member is
    /// installed in a numbered sibling directory ([`sternpost_raft::Stores`]).
    pub state: PathBuf,
    /// `<data-dir>/member`.
    pub member: PathBuf,
    /// Whether the member has run before: its log has entries.
    pub initialized: bool,
    _lock: File,
    /// Holds the lock on etcd's database file, so that etcd can't be started on its old data after
    /// Sternpost has taken that data over.
    _etcd_lock: Option<etcd::EtcdLock>,
}

impl DataDir {
    /// Locks the directory, creates what is missing, and takes over etcd's data if there is any.
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        let member = layout::member(&config.data_dir);
        check_not_restoring(&config.data_dir)?;
        make_dir(&config.data_dir)?;
        make_dir(&member)?;
        let lock = lock(&member)?;
        let wal = layout::log(&member, Some(&config.wal_dir));
        let etcd_lock = etcd::take_over(config, &member, &wal)?;
        let found = Inventory::of(&member, Some(&wal))?;
        if !found.log.others.is_empty() {
            tracing::info!(
                dir = %wal.display(),
                names = found.log.others.join(", "),
                "raft log: ignoring unknown files in the log directory"
            );
        }
        if found.holding == Holding::StoreOnly {
            bail!(
                "{} contains a store, but {} contains no raft log: was --wal-dir changed? If the log is lost, run `sternpost check {}`",
                found.store.display(),
                wal.display(),
                config.data_dir.display()
            );
        }
        check_log_is_not_of_earlier_restore(&found)?;
        make_dir(&wal)?;
        make_dir(&found.store)?;
        let of_etcd = layout::etcd_snap(&member);
        if of_etcd.exists() {
            make_dir(&of_etcd)?;
        }
        Ok(Self {
            wal,
            state: layout::store(&member),
            member,
            initialized: found.log.has_entries,
            _lock: lock,
            _etcd_lock: etcd_lock,
        })
    }

    /// The file that says whether the cluster may have etcd members.
    pub fn mode_file(&self) -> ModeFile {
        ModeFile::of(&self.member, &self.wal)
    }
}

/// Two restores of the same data have the same IDs. But no write in `--wal-dir` can have come from a
/// restored store that no member has opened yet, and whose own log is still in its default place.
fn check_log_is_not_of_earlier_restore(found: &Inventory) -> anyhow::Result<()> {
    let own = layout::log(&found.member, None);
    let has_own_log = || Contents::of(&own).is_ok_and(|it| it.has_log);
    if found.wal == own || !is_unopened(&found.store) || !has_own_log() {
        return Ok(());
    }
    let store = StorageOptions::for_import(&found.store);
    let read = |wal: &Path| sternpost_raft::inspect(wal, &store, false, &mut |_| {});
    let (restored, given) = (read(&own)?, read(&found.wal)?);
    if given.identity == restored.identity && given.log.has_writes() && !restored.log.has_writes() {
        bail!(
            "the restored store in {} has never been started, but the raft log in {} has the writes of an earlier restore: move that log away, and put the files of {} there",
            found.store.display(),
            found.wal.display(),
            own.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use layout::PRIVATE;
    use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

    /// The name of a later log segment, as found in a log that has been in use for a while.
    const SEGMENT: &str = "0000000000000002.log";

    fn config(dir: &Path) -> Config {
        Config {
            data_dir: dir.join("data"),
            ..Config::default()
        }
    }

    /// New volumes contain `lost+found` or `.snapshot`. If these entries counted as a raft log, a
    /// member that has lost its data would be treated as intact and would vote again. The cluster
    /// could then lose an acknowledged write.
    #[test]
    fn files_of_a_new_volume_do_not_count_as_data() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path());
        config.wal_dir = dir.path().join("wal");
        let state = config.data_dir.join("member/state");
        for volume in [&config.data_dir, &config.wal_dir, &state] {
            for name in ["lost+found", ".snapshot/daily"] {
                fs::create_dir_all(volume.join(name)).unwrap();
            }
            fs::write(volume.join("spare.log"), "left over").unwrap();
            fs::write(volume.join("README"), "of the operator").unwrap();
        }
        for _ in 0..2 {
            assert!(!DataDir::open(&config).unwrap().initialized);
        }
        fs::write(config.wal_dir.join(SEGMENT), "").unwrap();
        assert!(DataDir::open(&config).unwrap().initialized);
    }

    #[test]
    fn directories_are_private_and_locked() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let first = DataDir::open(&config).unwrap();
        assert!(!first.initialized);
        for path in [&config.data_dir, &first.wal, &first.state] {
            assert_eq!(
                fs::metadata(path).unwrap().permissions().mode() & 0o777,
                PRIVATE,
                "{}",
                path.display()
            );
        }
        assert!(
            DataDir::open(&config)
                .unwrap_err()
                .to_string()
                .contains("is in use by another process")
        );
        fs::write(first.wal.join(SEGMENT), "").unwrap();
        drop(first);
        assert!(DataDir::open(&config).unwrap().initialized);
    }

    #[test]
    fn installed_store_replaces_the_initial_store() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let first = DataDir::open(&config).unwrap();
        fs::write(first.wal.join(SEGMENT), "").unwrap();
        let installed = first.member.join("state.2");
        fs::rename(&first.state, &installed).unwrap();
        fs::write(installed.join("CURRENT"), "").unwrap();
        // Once a Sternpost store exists, files in `snap` don't count as etcd's data.
        fs::create_dir_all(first.member.join("snap")).unwrap();
        fs::write(first.member.join("snap/db"), "bolt").unwrap();
        drop(first);
        let again = DataDir::open(&config).unwrap();
        assert!(again.initialized && !again.state.exists());
        fs::remove_file(again.wal.join(SEGMENT)).unwrap();
        drop(again);
        let refused = DataDir::open(&config).unwrap_err().to_string();
        assert!(
            refused.contains("state.2 contains a store, but"),
            "{refused}"
        );
    }

    #[test]
    fn incomplete_etcd_data_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let member = config.data_dir.join("member");
        let refused = |why: &str| {
            let refused = DataDir::open(&config).unwrap_err().to_string();
            assert!(refused.contains(why), "{refused}");
            assert!(!member.join("state").exists() && !member.join("takeover").exists());
        };
        fs::create_dir_all(member.join("snap")).unwrap();
        fs::write(member.join("snap/db"), "bolt").unwrap();
        refused("was --wal-dir changed?");
        fs::create_dir_all(member.join("wal")).unwrap();
        let log = member.join("wal/0000000000000000-0000000000000000.wal");
        fs::write(&log, "").unwrap();
        refused("snap/db: ");
        fs::write(member.join("wal").join(SEGMENT), "").unwrap();
        refused("its store");
        fs::remove_file(member.join("snap/db")).unwrap();
        refused("is missing: restore it");
    }

    #[test]
    fn a_lost_log_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path());
        let first = DataDir::open(&config).unwrap();
        fs::write(first.wal.join(SEGMENT), "").unwrap();
        fs::write(first.state.join("CURRENT"), "").unwrap();
        drop(first);
        config.wal_dir = dir.path().join("elsewhere");
        assert!(
            DataDir::open(&config)
                .unwrap_err()
                .to_string()
                .contains("was --wal-dir changed?")
        );
    }
}
