//! Re-executes the program in the same process when automatic membership management needs a
//! restart, for example to rejoin the cluster under a new ID. Neither a service manager nor the
//! kubelet sees the process exit, so neither applies a restart back-off.

use super::stop_signal;
use std::{
    env,
    ffi::OsStr,
    io,
    os::unix::process::CommandExt as _,
    path::{self, Path, PathBuf},
    process::Command,
};
use sternpost_autojoin::Restart;
use sternpost_config::Config;
use sternpost_datadir::bootstrap;
use sternpost_storage::layout::Marker;

/// An environment variable that overrides `--force-new-cluster` for one start, no matter how the
/// flag was set.
const FORCED: &str = "STERNPOST_RESTART_AS_NEW_CLUSTER";

/// The highest known revision, if a recovery is requested and not finished. The recovery takes
/// several steps, which a start after a crash must repeat.
pub fn requested_recovery(member: &Path) -> io::Result<Option<i64>> {
    let text = Marker::Recover.read(member)?;
    text.map(|it| it.trim().parse().map_err(io::Error::other))
        .transpose()
}

/// Records that the recovery is finished.
pub fn end_recovery(member: &Path) -> io::Result<()> {
    Marker::Recover.remove(member)
}

/// Records that a recovery has begun.
pub fn request_recovery(member: &Path, known: i64) -> io::Result<()> {
    Marker::Recover.write(member, &format!("{known}\n"))
}

/// Whether this process has restarted itself, so that no flag is left over.
pub fn is_resumed() -> bool {
    env::var_os(FORCED).is_some()
}

/// After a re-execution, applies the `--force-new-cluster` override from the environment.
pub fn resume(config: &mut Config) {
    if let Ok(forced) = env::var(FORCED) {
        config.force_new_cluster = forced == "true";
        // A recovery that raises the revision is requested by its marker.
        config.sternpost_raise_revision = Some(false);
    }
}

/// Restarts the member whose data is in `member`, the directory `<data-dir>/member`. Returns only
/// on failure.
pub fn exec(restart: Restart, member: &Path) -> String {
    match restart {
        Restart::Rejoin => match bootstrap::retire(member) {
            Ok(()) => tracing::warn!(
                "membership: marked this member's data as retired; restarting to join under a new ID"
            ),
            Err(error) => return error.to_string(),
        },
        Restart::ForceNewCluster => {
            tracing::warn!("membership: recovery requested; restarting as the only member")
        }
        Restart::RaiseRevision { known } => match request_recovery(member, known) {
            Ok(()) => tracing::warn!(
                "membership: recovery requested; restarting as the only member, at a new revision"
            ),
            Err(error) => return format!("can't begin the recovery: {error}"),
        },
    }
    stop_signal::resume();
    exec_with(FORCED, &(restart == Restart::ForceNewCluster).to_string())
}

/// Runs the program again with the same arguments and one more variable. Returns only on failure.
pub fn exec_with(variable: &str, value: &str) -> String {
    // `/proc/self/exe` is only the fallback: it still works after an upgrade has deleted the
    // binary, but it changes the process name.
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    let program = match env::current_exe().ok().filter(|path| path.exists()) {
        Some(file) => as_started(file, &name, &env::var_os("PATH").unwrap_or_default()),
        None => PathBuf::from("/proc/self/exe"),
    };
    let error = Command::new(program)
        .arg0(name)
        .args(arguments)
        .env(variable, value)
        .exec();
    format!("can't restart the program: {error}")
}

/// The link by which `file` was started as `name`, if it still leads there, or else `file`. The
/// kernel takes the process name from this path, and `pgrep etcd` looks at that name.
fn as_started(file: PathBuf, name: &OsStr, search_path: &OsStr) -> PathBuf {
    let dirs = env::split_paths(search_path).chain([PathBuf::from(".")]);
    dirs.filter_map(|dir| path::absolute(dir.join(name)).ok())
        .find(|link| link.canonicalize().is_ok_and(|target| target == file))
        .unwrap_or(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::symlink};

    #[test]
    fn a_restart_uses_a_link_only_while_it_leads_to_this_program() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().canonicalize().unwrap();
        let [file, other, link] = ["sternpost", "other", "etcd"].map(|name| dir.join(name));
        fs::write(&file, "").unwrap();
        fs::write(&other, "").unwrap();
        symlink(&file, &link).unwrap();
        let by_name = |file| as_started(file, "etcd".as_ref(), dir.as_os_str());
        assert_eq!(by_name(file.clone()), link);
        assert_eq!(as_started(file, link.as_os_str(), "".as_ref()), link);
        assert_eq!(by_name(other.clone()), other);
    }
}
