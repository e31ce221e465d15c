//! Moves the data of a former member aside.
//!
//! The file `member/retired` marks the data as retired: either the member was removed from the
//! cluster, or the data is an older copy. The data stays in place until the cluster has admitted
//! the replacement member. Then the data moves to `<data-dir>/retired`, replacing any older retired
//! data.

use super::{DataDir, directory::make_dir};
use crate::inventory::path_error;
use std::path::Path;
use sternpost_config::Config;
use sternpost_raft::wal::{Contents, move_log};
use sternpost_storage::layout::{self, Marker};

/// Marks the data in `<data-dir>/member` as retired.
pub fn retire(member: &Path) -> anyhow::Result<()> {
    let marked = Marker::Retired.write(member, "");
    marked.map_err(|error| path_error(member, &error))
}

impl DataDir {
    /// Moves all data aside, so that a new member can start. An interrupted call can be repeated.
    pub(super) fn set_aside(&self, config: &Config) -> anyhow::Result<()> {
        let is_retired = Marker::Retired.path(&self.member).exists();
        let failed = |error| path_error(&self.member, &error);
        let has_log = |dir: &Path| Contents::of(dir).map(|found| found.has_log).map_err(failed);
        let has_separate_log =
            has_log(&config.wal_dir)? && !config.wal_dir.starts_with(&self.member);
        if !is_retired && !has_separate_log && !has_log(&layout::log(&self.member, None))? {
            return Ok(());
        }
        let aside_in = if is_retired {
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
            let locked = DataDir::lock(&config).unwrap();
            locked.prepare().unwrap();
            assert!(!Marker::Retired.path(&locked.member).exists());
            fs::write(config.wal_dir.join(SEGMENT), content).unwrap();
            fs::write(config.data_dir.join("member/state/CURRENT"), content).unwrap();
            retire(&config.data_dir.join("member")).unwrap();
            locked.set_aside(&config).unwrap();
            for file in [
                "data/retired/state/CURRENT",
                &format!("wal/retired/{SEGMENT}"),
            ] {
                assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), content);
            }
        }
    }
}
