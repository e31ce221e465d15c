//! Re-executes the program in the same process when automatic membership management needs a
//! restart, for example to rejoin the cluster under a new ID. Neither a service manager nor the
//! kubelet sees the process exit, so neither applies a restart back-off.

use super::stop_signal;
use std::{
    env,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use sternpost_autojoin::Restart;
use sternpost_config::Config;
use sternpost_datadir::bootstrap;

/// An environment variable that overrides `--force-new-cluster` for one start, no matter how the
/// flag was set.
const FORCED: &str = "STERNPOST_RESTART_AS_NEW_CLUSTER";

/// After a re-execution, applies the `--force-new-cluster` override from the environment.
pub fn resume(config: &mut Config) {
    if let Ok(forced) = env::var(FORCED) {
        config.force_new_cluster = forced == "true";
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
            Err(error) => return error,
        },
        Restart::ForceNewCluster => {
            tracing::warn!("membership: recovery requested; restarting as the only member")
        }
    }
    // `/proc/self/exe` is only the fallback: it still works after an upgrade has deleted the
    // binary, but it changes the process name.
    let program = env::current_exe().ok().filter(|path| path.exists());
    let mut arguments = env::args_os();
    stop_signal::resume();
    let error = Command::new(program.unwrap_or_else(|| PathBuf::from("/proc/self/exe")))
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .env(FORCED, (restart == Restart::ForceNewCluster).to_string())
        .exec();
    format!("can't restart the program: {error}")
}
