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

/// Waits before the next attempt. Returns whether to try again.
pub(crate) fn wait_for_space(counters: &NodeCounters, full: &Fault) -> bool {
    tracing::warn!(error = %full, "state directory: no space left on device; writes are blocked");
    counters.applying().no_space(full.to_string());
    std::thread::sleep(FULL_DISK_RETRY);
    counters.is_running()
}

/// Returns once the store is found waiting for space. It has a few attempts before each check, since
/// space may just have been freed.
pub(crate) async fn disk_stays_full(counters: &NodeCounters) -> Fault {
    loop {
        tokio::time::sleep(3 * FULL_DISK_RETRY).await;
        if counters.store_lacks_space() {
            return Fault::DiskFull("no space left on device".into());
        }
    }
}
