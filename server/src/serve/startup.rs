//! Reports the progress of a long start to the service manager. Before a member serves clients, it
//! may have to catch up with the cluster or to receive a snapshot.

use crate::member::Member;
use std::{fs, path::Path, time::Duration};
use sternpost_process::logging::notify;
use sternpost_raft::Stores;

/// The interval of progress checks.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Startup progress so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reached {
    applied: u64,
    /// Received bytes of a snapshot from another member.
    received: u64,
}

/// Extends the service manager's timeout for as long as the start makes progress. Never returns.
pub async fn report_progress(member: &Member) -> ! {
    let incoming = Stores::new(member.config.data_dir.join("member/state")).incoming();
    let reached = || Reached {
        applied: member.node.status().applied_index,
        received: bytes_in(&incoming),
    };
    let mut last = reached();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let now = reached();
        if let Some(status) = status(last, now) {
            notify::starting(&status);
        }
        last = now;
    }
}

/// The status line; `None` without progress, so that a stalled member hits the service manager's
/// timeout.
fn status(last: Reached, now: Reached) -> Option<String> {
    if now.received > last.received {
        let mebibytes = now.received >> 20;
        return Some(format!(
            "receiving a snapshot from another member: {mebibytes} MiB"
        ));
    }
    let applied = now.applied;
    (applied > last.applied).then(|| format!("catching up with the cluster: entry {applied}"))
}

fn bytes_in(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| entry.metadata().ok());
    files.map(|file| file.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_reported_only_after_progress() {
        let reached = |applied, received| Reached { applied, received };
        let line = |last, now| status(last, now).unwrap_or_default();
        assert_eq!(line(reached(7, 9), reached(7, 9)), "");
        assert!(line(reached(7, 9), reached(8, 9)).ends_with("entry 8"));
        assert!(line(reached(7, 0), reached(7, 3 << 20)).ends_with("3 MiB"));
        // The received snapshot has been installed, so its directory is empty.
        assert!(line(reached(7, 9), reached(90, 0)).ends_with("entry 90"));
    }
}
