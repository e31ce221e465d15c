//! Checks the recorded operations for linearizability with Porcupine, in a Go program
//! (`conformance/harness/porcupine`).

use super::change_log::ChangeLog;
use super::operation::{OpRequest, Operation, Recorded};
use crate::binaries;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Builds the checker and returns the path of the program.
///
/// # Panics
/// When Go is missing, or the build fails.
#[must_use]
pub fn build() -> PathBuf {
    go(&["build", "-o", "bin/porcupine", "."]).join("bin/porcupine")
}

/// Runs the checker's own tests.
///
/// # Panics
/// When Go is missing, or a test fails.
pub fn test() {
    go(&["test", "./..."]);
}

/// Runs `go` in the directory of the checker, and returns that directory.
fn go(arguments: &[&str]) -> PathBuf {
    let dir = binaries::conformance_dir().join("harness/porcupine");
    let status = Command::new("go")
        .args(arguments)
        .current_dir(&dir)
        .status()
        .expect("Go is installed: see `make reference`");
    assert!(status.success(), "go {} has failed", arguments.join(" "));
    dir
}

/// Checks a history and saves it in `dir` as JSON. If there is a violation, also saves a
/// visualisation of it.
///
/// # Errors
/// With the checker's output, when the history is not linearizable or the check takes too long.
///
/// # Panics
/// When the checker does not start.
pub fn check(
    checker: &Path,
    operations: &[Operation],
    change_log: &ChangeLog,
    dir: &Path,
) -> Result<String, String> {
    let checked = |one: &&Operation| {
        !matches!(one.ask, OpRequest::Past(_)) && !one.local && one.told.refusal.is_none()
    };
    let end = change_log.traffic_end();
    let (mut persisted, mut deletions) = (change_log.values(), change_log.deletions());
    // The checker's model counts revisions, and knows only the workers.
    let foreign = change_log.foreign();
    let is_own = |revision: i64| revision < end && foreign.binary_search(&revision).is_err();
    let renumber = |revision| revision - foreign.partition_point(|at| *at <= revision) as i64;
    persisted.retain(|_, revision| is_own(*revision));
    persisted.values_mut().for_each(|at| *at = renumber(*at));
    deletions.retain(|deletion| is_own(deletion.revision));
    for deletion in &mut deletions {
        deletion.revision = renumber(deletion.revision);
    }
    let operations = operations.iter().filter(checked);
    let recorded = Recorded {
        operations: operations.map(|one| one.renumbered(renumber)).collect(),
        persisted,
        deletions,
    };
    let text = serde_json::to_vec(&recorded).expect("a history is plain data");
    let file = dir.join("history.json");
    std::fs::write(&file, text).expect("the run's directory is writable");
    let output = Command::new(checker)
        .arg(&file)
        .arg(dir.join("history.html"))
        .output()
        .expect("the checker starts");
    let verdict = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        return Ok(verdict);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("not linearizable: {verdict} {errors}"))
}
