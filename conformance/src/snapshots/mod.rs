//! Transfers snapshots between Sternpost and etcd servers, in any combination.
//!
//! * [`work`]: writes data of every kind that a snapshot has to contain;
//! * [`compare`]: checks whether two servers have the same data.

pub mod compare;
pub mod work;

use crate::binaries;
use crate::cluster::Cluster;
use std::ops::Range;
use std::path::Path;

pub use crate::command::{ToolOutput, answer, run, run_with, tool};

/// Saves a snapshot with the unmodified etcdctl.
///
/// # Panics
/// When the command fails.
pub fn save(endpoint: &str, file: &Path) {
    let file = file.display().to_string();
    let words = ["--endpoints", endpoint, "snapshot", "save", &file];
    let output = run(&binaries::etcdctl(), &words);
    assert_eq!(output.code, 0, "{}", output.errors);
}

/// Restores a snapshot into the data directories of members that have not been started. Uses
/// `sternpost` for a Sternpost cluster and `etcdutl` for an etcd cluster.
///
/// # Panics
/// When a restore fails.
pub fn restore(cluster: &Cluster, members: Range<usize>, file: &Path, flags: &[&str]) {
    for nth in members {
        let own = cluster.member(nth).restore_flags();
        let file = file.display().to_string();
        let mut words = vec!["snapshot", "restore", &file];
        words.extend(own.iter().map(String::as_str));
        words.extend(flags);
        let _nothing = answer(cluster.kind(), &words);
    }
}
