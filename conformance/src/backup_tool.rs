//! Runs `sternpost backup` and `snapshot restore URL`.

use crate::command::{ToolOutput, answer, run_with};
use crate::object_store::SECRET;
use crate::target::{Kind, Plan, Target};
use crate::{binaries, preload};
use std::path::Path;
use tempfile::TempDir;

/// Part of the error of `backup list` for a folder of a bucket that has no backups yet.
pub const NO_FOLDER: &str = "no such folder";

/// The command line tool, with the environment variables for an object store.
#[derive(Clone, Default)]
pub struct BackupTool {
    /// The environment variables to run the tool with.
    pub variables: Vec<(&'static str, String)>,
}

impl BackupTool {
    /// A tool whose clock is two hours ahead, so that it takes every timeline for one that has
    /// ended. Its files are in `dir`.
    ///
    /// # Panics
    /// When they can't be written.
    #[must_use]
    pub fn hours_later(dir: &Path) -> Self {
        let shift = dir.join("later");
        std::fs::write(&shift, "7200").expect("the directory is writable");
        let library = preload::library("harness/clock.c", &[], dir);
        let variables = [(preload::VARIABLE, library), ("STERNPOST_CLOCK", shift)];
        let variables = variables.map(|(name, path)| (name, path.display().to_string()));
        Self {
            variables: variables.into(),
        }
    }

    /// Runs a command.
    ///
    /// # Panics
    /// When it prints the secret key of the object store.
    #[must_use]
    pub fn run(&self, words: &[&str]) -> ToolOutput {
        let output = run_with(&binaries::sternpost(), words, &self.variables);
        assert!(!output.errors.contains(SECRET) && !output.answer.contains(SECRET));
        output
    }

    /// Runs a command that must succeed, and returns its output.
    ///
    /// # Panics
    /// When it fails.
    pub fn done(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert_eq!(output.code, 0, "{words:?}: {}", output.errors);
        output.answer
    }

    /// Runs a command that must fail, and returns the error.
    ///
    /// # Panics
    /// When it succeeds.
    pub fn fails(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert_eq!(output.code, 1, "{words:?}: {}", output.errors);
        output.errors
    }

    /// The names of all backups, the oldest first.
    ///
    /// # Panics
    /// When the location can't be listed.
    #[must_use]
    pub fn names(&self, url: &str) -> Vec<String> {
        let listed = self.run(&["backup", "list", "--url", url]);
        let is_listed = listed.code == 0 || listed.errors.contains(NO_FOLDER);
        assert!(is_listed, "{url}: {}", listed.errors);
        let names = listed
            .answer
            .lines()
            .filter_map(|line| line.split(", ").next());
        names.map(str::to_owned).collect()
    }

    /// Restores a backup, and starts a server with its data. `flags` are additional flags for
    /// `snapshot restore`.
    ///
    /// # Panics
    /// When the restore fails, or the server does not start.
    #[must_use]
    pub fn restore(&self, url: &str, flags: &[&str]) -> Restored {
        let dir = TempDir::new().expect("the temporary directory is writable");
        let data = dir.path().join("data");
        let name = data.display().to_string();
        let words = [&["snapshot", "restore", url, "--data-dir", &name], flags].concat();
        self.done(&words);
        Restored {
            target: Plan::new(Kind::Sternpost).data_dir(&data).start(),
            _dir: dir,
        }
    }
}

/// A server with restored data.
pub struct Restored {
    /// The server.
    pub target: Target,
    _dir: TempDir,
}

/// Restores a full backup with etcd's own tool.
///
/// # Panics
/// When the tool rejects the file.
pub fn restore_with_etcdutl(file: &Path) {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let [file, data] = [file, &dir.path().join("data")].map(|path| path.display().to_string());
    let _log = answer(
        Kind::Etcd,
        &["snapshot", "restore", &file, "--data-dir", &data],
    );
}
