//! Blocks the state machine's writes while the disk is full.
//!
//! Nothing is lost meanwhile, because the log contains the entries. Each attempt to write also tries to
//! resume the storage engine.

use super::counters::NodeCounters;
use std::time::Duration;
use sternpost_storage::Fault;

/// The retry interval on a full disk. While the disk is full, reads continue and proposals wait.
/// New proposals are refused once too many are waiting.
pub(crate) const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

/// Callers stop waiting after this many failures. A rewrite may free the space after the first.
const FAILURES_MAX: u64 = 4;

/// Waits before the next attempt. Returns whether to try again.
pub(crate) fn wait_for_space(counters: &NodeCounters, full: &Fault) -> bool {
    tracing::warn!(error = %full, "state directory: no space left on device; writes are blocked");
    counters.applying().no_space(full.to_string());
    counters.count_full_disk();
    std::thread::sleep(FULL_DISK_RETRY);
    counters.is_running()
}

/// Returns once the store's writes and flushes have repeatedly failed for lack of space.
pub(crate) async fn disk_stays_full(counters: &NodeCounters) -> Fault {
    let before = counters.full_disk_failures();
    while counters.full_disk_failures() < before + FAILURES_MAX {
        tokio::time::sleep(FULL_DISK_RETRY).await;
    }
    Fault::DiskFull("no space left on device".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_repeated_new_failures_end_the_wait() {
        let counters = NodeCounters::default();
        let fail = |times| (0..times).for_each(|_| counters.count_full_disk());
        fail(FAILURES_MAX);
        let mut full = std::pin::pin!(disk_stays_full(&counters));
        let mut ends = async || tokio::time::timeout(100 * FULL_DISK_RETRY, &mut full).await;
        assert!(ends().await.is_err());
        fail(FAILURES_MAX - 1);
        assert!(ends().await.is_err());
        // As for a compaction step, which isn't tracked like an entry.
        wait_for_space(&counters, &Fault::DiskFull("full".into()));
        assert!(ends().await.is_ok());
    }
}
