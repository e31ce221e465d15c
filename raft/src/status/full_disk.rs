//! Blocks the state machine's writes while the disk is full.
//!
//! Nothing is lost meanwhile, because the log contains the entries. The storage engine resumes when
//! there is space. If it does not resume, the process exits, because a restart always recovers the
//! engine.

use super::counters::NodeCounters;
use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_storage::{Fault, free_bytes};

/// The retry interval on a full disk. While the disk is full, reads continue and proposals wait.
/// New proposals are refused once too many are waiting.
pub(crate) const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

/// The amount of free space that is enough to flush all memtables.
const FREE_BYTES_MIN: u64 = 128 << 20;

/// How long the engine may take to notice free space. It checks every five seconds.
const ENGINE_RESUME_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits for disk space on behalf of one store.
pub(crate) struct FullDisk {
    dir: PathBuf,
    counters: Arc<NodeCounters>,
    /// The time at which enough space became free. It is `Some` only while there is space but the
    /// engine has not noticed yet.
    has_space_since: Option<Instant>,
    /// The time of the last wait. If the next wait comes much later, the disk has filled up a
    /// second time, and the engine's time to notice free space starts over.
    waited: Option<Instant>,
}

impl FullDisk {
    pub(crate) fn new(dir: PathBuf, counters: Arc<NodeCounters>) -> Self {
        Self {
            dir,
            counters,
            has_space_since: None,
            waited: None,
        }
    }

    /// Waits before the next attempt. Returns whether to try again.
    pub(crate) fn wait(&mut self, full: &Fault) -> bool {
        tracing::warn!(error = %full, "state directory: no space left on device; writes are blocked");
        self.counters.applying().no_space(full.to_string());
        std::thread::sleep(FULL_DISK_RETRY);
        let free = free_bytes(&self.dir);
        self.counters.is_running() && self.should_wait(free, Instant::now())
    }

    /// Whether to keep waiting: the disk is still full, or the engine still has time to notice the
    /// free space.
    fn should_wait(&mut self, free: Option<u64>, now: Instant) -> bool {
        let again = 3 * FULL_DISK_RETRY;
        if self
            .waited
            .is_none_or(|waited| now.duration_since(waited) > again)
        {
            self.has_space_since = None;
        }
        self.waited = Some(now);
        if free.is_some_and(|free| free < FREE_BYTES_MIN) {
            self.has_space_since = None;
            return true;
        }
        let since = *self.has_space_since.get_or_insert(now);
        now.duration_since(since) < ENGINE_RESUME_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_times_out_only_after_space_has_become_free() {
        let mut disk = FullDisk::new("/".into(), Arc::new(NodeCounters::default()));
        let begun = Instant::now();
        let at = |secs| begun + Duration::from_secs(secs);
        assert!((0..600).all(|second| disk.should_wait(Some(5), at(second))));
        // There is space now, and the engine has some time to notice.
        let timeout_secs =
            (600..).position(|second| !disk.should_wait(Some(FREE_BYTES_MIN), at(second)));
        assert_eq!(timeout_secs, Some(20));
        // A much later wait means that the disk has filled up again, so the time limit restarts.
        assert!(disk.should_wait(Some(FREE_BYTES_MIN), at(700)));
        assert!((701..719).all(|second| disk.should_wait(Some(FREE_BYTES_MIN), at(second))));
        assert!(disk.should_wait(Some(0), at(719)));
        assert!(disk.should_wait(Some(FREE_BYTES_MIN), at(720)));
    }
}
