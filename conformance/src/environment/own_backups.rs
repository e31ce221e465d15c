//! Makes the servers take backups and archive their changes during a suite, and checks afterwards
//! that the archive can be restored.

use super::{Condition, Environment};
use crate::binaries::Kind;
use crate::command::answer;
use std::path::PathBuf;
use tempfile::TempDir;

/// The directory of the backups of one server or cluster. Dropping this value checks that the
/// backups can be restored.
pub struct OwnBackups {
    dir: TempDir,
}

impl OwnBackups {
    /// Creates the directory. Returns `None` if the test environment lacks the condition
    /// `OwnBackups`.
    ///
    /// # Panics
    /// When the directory for temporary files can't be written.
    #[must_use]
    pub fn prepare(environment: &Environment) -> Option<Self> {
        let dir = || tempfile::Builder::new().prefix("backups-").tempdir();
        let is_wanted = environment.has(Condition::OwnBackups);
        is_wanted.then(|| Self {
            dir: dir().expect("the temporary directory is writable"),
        })
    }

    /// The environment variables that enable backups. etcd ignores unknown variables, whereas it
    /// would reject the equivalent flags.
    #[must_use]
    pub fn variables(&self) -> [(String, PathBuf); 2] {
        let variable = |name: &str, value| (format!("ETCD_STERNPOST_BACKUP_{name}"), value);
        [
            variable("URL", self.dir.path().to_owned()),
            variable("ARCHIVE_INTERVAL", PathBuf::from("1s")),
        ]
    }
}

impl Drop for OwnBackups {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let url = self.dir.path().display().to_string();
        // A server that ran only briefly may have no backup, and a suite may begin several timelines.
        let ranges = answer(
            Kind::Sternpost,
            &["backup", "list", "--url", &url, "--ranges"],
        );
        for range in ranges.lines().filter(|line| line.contains("restorable")) {
            let columns: Vec<&str> = range.split(", ").collect();
            let dir = TempDir::new().expect("the temporary directory is writable");
            let data = dir.path().display().to_string();
            let _log = answer(
                Kind::Sternpost,
                &[
                    "snapshot",
                    "restore",
                    &url,
                    "--data-dir",
                    &data,
                    "--timeline",
                    columns[1],
                    "--at-revision",
                    columns[5],
                ],
            );
        }
    }
}
