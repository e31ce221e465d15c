//! Reports the progress of a long start to the service manager. Before a member serves clients, it
//! may have to catch up with the cluster or to receive a snapshot.

use crate::member::Member;
use std::{fs, path::Path, time::Duration};
use sternpost_process::logging::notify;
use sternpost_storage::layout;

/// The interval of progress checks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Startup progress so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    applied: u64,
    /// How many bytes of a snapshot have been received from another member.
    received: u64,
}

/// Extends the service manager's timeout for as long as the start makes progress. Never returns.
pub async fn report_progress(member: &Member) -> ! {
    let incoming = layout::incoming(&layout::member(&member.config.data_dir));
    let progress = || Progress {
        applied: member.node.status().applied_index,
        received: bytes_in(&incoming),
    };
    let mut last = progress();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = progress();
        if let Some(status) = status(last, now) {
            notify::starting(&status);
        } else if member.node.leadership().borrow().leader.is_none() {
            notify::waiting("waiting for a leader: a majority of the members must run");
        }
        last = now;
    }
}

/// Returns the status line. Returns `None` if there was no progress, so that a stalled member hits
/// the service manager's timeout.
fn status(last: Progress, now: Progress) -> Option<String> {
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
        let progress = |applied, received| Progress { applied, received };
        let line = |last, now| status(last, now).unwrap_or_default();
        assert_eq!(line(progress(7, 9), progress(7, 9)), "");
        assert!(line(progress(7, 9), progress(8, 9)).ends_with("entry 8"));
        assert!(line(progress(7, 0), progress(7, 3 << 20)).ends_with("3 MiB"));
        // The received snapshot has been installed, so its directory is empty.
        assert!(line(progress(7, 9), progress(90, 0)).ends_with("entry 90"));
    }
}
