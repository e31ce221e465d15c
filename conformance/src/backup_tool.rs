//! Runs `sternpost backup` and `snapshot restore URL`.

use crate::binaries;
use crate::command::{ToolOutput, answer, run_with};
use crate::object_store::SECRET;
use crate::target::{Kind, Plan, Target};
use std::path::Path;
use tempfile::TempDir;

/// The command line tool, with the environment variables for an object store.
#[derive(Clone, Default)]
pub struct BackupTool {
    /// The environment variables to run the tool with.
    pub variables: Vec<(&'static str, String)>,
}

impl BackupTool {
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
    #[must_use]
    pub fn names(&self, url: &str) -> Vec<String> {
        let listed = self.done(&["backup", "list", "--url", url]);
        let names = listed.lines().filter_map(|line| line.split(", ").next());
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
