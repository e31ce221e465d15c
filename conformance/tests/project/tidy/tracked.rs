//! Limits the size of tracked files. Programs and data sets that a script can build or download
//! don't belong in the repository, because every clone keeps them forever.

use super::{none, root};
use std::fs;
use std::process::Command;

/// The largest file that git may track.
const TRACKED_BYTES_MAX: u64 = 1 << 20;

#[test]
fn tracked_files_are_small() {
    let root = root();
    if !root.join(".git").exists() {
        sternpost_conformance::skip("this copy of the sources has no git repository");
        return;
    }
    let mut git = Command::new("git");
    let listed = git.arg("-C").arg(&root).args(["ls-files", "-z"]).output();
    let listed = listed.expect("a clone comes with git");
    let stderr = String::from_utf8_lossy(&listed.stderr);
    assert!(listed.status.success(), "git ls-files: {stderr}");
    let names = String::from_utf8_lossy(&listed.stdout);
    let names: Vec<&str> = names.split_terminator('\0').collect();
    assert!(
        names.contains(&"Cargo.toml"),
        "git lists the files of another repository"
    );
    let sizes = names.into_iter().filter_map(|name| {
        // Skip a deleted file: it has no size, but git lists it until the deletion is committed.
        let bytes = fs::symlink_metadata(root.join(name)).ok()?.len();
        (bytes > TRACKED_BYTES_MAX).then(|| format!("{name}: {bytes} bytes"))
    });
    none("tracked files above 1 MiB", &sizes.collect::<Vec<_>>());
}
