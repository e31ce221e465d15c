//! Opens the data directory for a server, and keeps a second process out.

use super::{
    directory::{lock, make_dir},
    etcd,
};
use crate::{
    inventory::{Inventory, check_not_restoring, is_unopened},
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
    lock: File,
    /// Holds the lock on etcd's database file, so that etcd can't be started on its old data after
    /// Sternpost has taken that data over.
    etcd_lock: Option<etcd::EtcdLock>,
}

impl DataDir {
    /// Locks the directory, and creates it if it is missing.
    pub fn lock(config: &Config) -> anyhow::Result<Self> {
        let member = layout::member(&config.data_dir);
        // A restore needs the place of `member`.
        check_not_restoring(&config.data_dir)?;
        make_dir(&config.data_dir)?;
        make_dir(&member)?;
        Ok(Self {
            wal: layout::log(&member, Some(&config.wal_dir)),
            state: layout::store(&member),
            lock: lock(&member)?,
            etcd_lock: None,
            member,
        })
    }

    /// Takes over etcd's data, unless the member's own is newer.
    pub fn take_over(&mut self, config: &Config) -> anyhow::Result<()> {
        self.etcd_lock = etcd::take_over(config, &self.member, &self.wal)?;
        Ok(())
    }

    /// Moves the data aside, lets `install` put other data in its place, and locks that.
    pub fn replace<T>(
        &mut self,
        config: &Config,
        install: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.set_aside(config)?;
        let installed = install()?;
        // If nothing was moved, the lock file is still the same.
        self.lock.unlock()?;
        *self = Self::lock(config)?;
        Ok(installed)
    }

    /// Creates what a node needs, and makes it private.
    pub fn prepare(&self) -> anyhow::Result<()> {
        let wal = &self.wal;
        let found = Inventory::of(&self.member, Some(wal))?;
        if !found.log.others.is_empty() {
            tracing::info!(
                dir = %wal.display(),
                names = found.log.others.join(", "),
                "raft log: ignoring unknown files in the log directory"
            );
        }
        check_log_is_not_of_earlier_restore(&found)?;
        make_dir(wal)?;
        make_dir(&found.store)?;
        let of_etcd = layout::etcd_snap(&self.member);
        if of_etcd.exists() {
            make_dir(&of_etcd)?;
        }
        Ok(())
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
pub(super) mod tests {
    use super::*;
    use crate::start::{Decision, Survey, decide};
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

    /// Takes the steps of a start that concern only the directory. Also returns whether it has data.
    pub fn open(config: &Config) -> anyhow::Result<(DataDir, bool)> {
        let (mut dir, mut survey) = (DataDir::lock(config)?, Survey::default());
        loop {
            match decide(&survey.look(config)?) {
                Decision::TakeOver => dir.take_over(config)?,
                Decision::Refuse(why) => return Err(why.error(config)),
                last => return dir.prepare().map(|()| (dir, last == Decision::Run)),
            }
            survey.has_checked_etcd = true;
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
            assert!(!open(&config).unwrap().1);
        }
        fs::write(config.wal_dir.join(SEGMENT), "").unwrap();
        assert!(open(&config).unwrap().1);
    }

    #[test]
    fn directories_are_private_and_locked() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let (first, has_data) = open(&config).unwrap();
        assert!(!has_data);
        for path in [&config.data_dir, &first.wal, &first.state] {
            assert_eq!(
                fs::metadata(path).unwrap().permissions().mode() & 0o777,
                PRIVATE,
                "{}",
                path.display()
            );
        }
        assert!(
            open(&config)
                .unwrap_err()
                .to_string()
                .contains("is in use by another process")
        );
        fs::write(first.wal.join(SEGMENT), "").unwrap();
        drop(first);
        assert!(open(&config).unwrap().1);
    }

    #[test]
    fn installed_store_replaces_the_initial_store() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let (first, _) = open(&config).unwrap();
        fs::write(first.wal.join(SEGMENT), "").unwrap();
        let installed = first.member.join("state.2");
        fs::rename(&first.state, &installed).unwrap();
        fs::write(installed.join("CURRENT"), "").unwrap();
        // Once a Sternpost store exists, files in `snap` don't count as etcd's data.
        fs::create_dir_all(first.member.join("snap")).unwrap();
        fs::write(first.member.join("snap/db"), "bolt").unwrap();
        drop(first);
        let (again, has_data) = open(&config).unwrap();
        assert!(has_data && !again.state.exists());
        fs::remove_file(again.wal.join(SEGMENT)).unwrap();
        drop(again);
        let refused = open(&config).unwrap_err().to_string();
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
            let refused = open(&config).unwrap_err().to_string();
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
        let (first, _) = open(&config).unwrap();
        fs::write(first.wal.join(SEGMENT), "").unwrap();
        fs::write(first.state.join("CURRENT"), "").unwrap();
        drop(first);
        config.wal_dir = dir.path().join("elsewhere");
        assert!(
            open(&config)
                .unwrap_err()
                .to_string()
                .contains("was --wal-dir changed?")
        );
    }
}
