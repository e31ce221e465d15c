//! Checks that only the owner can read the files with a member's data.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Names of the directories that hold a member's data: `member` in the data directory, and `wal`
/// for `--wal-dir`.
const DATA: [&str; 2] = ["member", "wal"];

/// Searches the member data below `dir`. Returns the files and directories that users other than
/// the owner can access.
#[must_use]
pub fn readable_by_others(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    search(dir, false, &mut found);
    found
}

/// Searches `dir` recursively. Skips entries that are deleted during the search.
fn search(dir: &Path, is_data: bool, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(data) = entry.metadata() else { continue };
        if data.is_symlink() {
            continue;
        }
        let path = entry.path();
        let is_named = DATA.iter().any(|name| entry.file_name() == *name);
        let is_data = is_data || data.is_dir() && is_named;
        if is_data && data.permissions().mode() & 0o077 != 0 {
            found.push(path.clone());
        }
        if data.is_dir() {
            search(&path, is_data, found);
        }
    }
}
