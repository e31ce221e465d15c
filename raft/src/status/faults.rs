//! Fatal faults: the first one is reported and stops the node.

use super::counters::NodeCounters;
use crate::types::{Observer, TransferDirection};
use std::sync::Arc;
use sternpost_storage::{Applied, DiskPace, Entry};

/// Reports the first fatal fault, and stops the node. Later faults are ignored.
#[derive(Clone)]
pub(crate) struct FaultReporter {
    counters: Arc<NodeCounters>,
    pace: Arc<DiskPace>,
    observer: Arc<dyn Observer>,
}

impl FaultReporter {
    /// Creates a reporter that notifies `observer`, and reports the log's syncs to the store's `pace`.
    pub(crate) fn new(pace: Arc<DiskPace>, observer: Arc<dyn Observer>) -> Self {
        Self {
            counters: Arc::default(),
            pace,
            observer,
        }
    }

    /// The node's counters, which a fault marks as failed.
    pub(crate) fn counters(&self) -> &Arc<NodeCounters> {
        &self.counters
    }

    /// Stops the node: nothing is acknowledged after this. The observer gets the text of the first
    /// fault.
    pub(crate) fn raise(&self, text: &str) {
        if self.counters.fail() {
            tracing::error!("fatal: {text}");
            self.observer.fatal(text);
        }
    }
}

/// The log reports its fatal errors through this type, too, so that the process sees only the first
/// fault. Measurements are forwarded to the wrapped observer.
impl Observer for FaultReporter {
    fn log_synced(&self, took: std::time::Duration) {
        self.pace.log_synced(took);
        self.observer.log_synced(took);
    }

    fn entries_durable(&self, end_index: u64, write_started: std::time::Instant) {
        self.observer.entries_durable(end_index, write_started);
    }

    fn log_written(&self, bytes: u64, took: std::time::Duration) {
        self.observer.log_written(bytes, took);
    }

    fn chunk_applied(&self, entries: &[Entry], outcomes: &[Applied], took: std::time::Duration) {
        self.observer.chunk_applied(entries, outcomes, took);
    }

    fn raft_thread_idle(&self) {
        self.observer.raft_thread_idle();
    }

    fn heartbeats_late(&self, by: std::time::Duration) {
        self.observer.heartbeats_late(by);
    }

    fn state_flushed(&self, took: std::time::Duration) {
        self.observer.state_flushed(took);
    }

    fn versions_removed(&self, versions: u64, took: std::time::Duration) {
        self.observer.versions_removed(versions, took);
    }

    fn compaction_finished(&self, took: std::time::Duration) {
        self.observer.compaction_finished(took);
    }

    fn snapshot_transfer_began(&self, direction: TransferDirection) {
        self.observer.snapshot_transfer_began(direction);
    }

    fn snapshot_transfer_ended(
        &self,
        direction: TransferDirection,
        took: Option<std::time::Duration>,
    ) {
        self.observer.snapshot_transfer_ended(direction, took);
    }

    fn store_damaged(&self, text: &str) {
        self.observer.store_damaged(text);
    }

    fn take_has_waiters(&self) -> bool {
        self.observer.take_has_waiters()
    }

    fn removed(&self) {
        self.observer.removed();
    }

    fn fatal(&self, text: &str) {
        self.raise(text);
    }
}

/// Reports a fatal error if the named part panics while it holds the guard. A runtime would catch the
/// panic of a task, and the member would hang.
pub(crate) struct PanicGuard<'a>(pub(crate) &'a dyn Observer, pub(crate) &'static str);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fatal(&format!("the {} panicked", self.1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ProposeError;

    #[test]
    fn only_the_first_fault_is_reported_and_nothing_is_admitted_after_it() {
        #[derive(Default)]
        struct Texts(parking_lot::Mutex<Vec<String>>);
        impl Observer for Texts {
            fn fatal(&self, text: &str) {
                self.0.lock().push(text.to_owned());
            }
        }
        let texts = Arc::new(Texts::default());
        let reporter = FaultReporter::new(Arc::default(), texts.clone());
        let counters = reporter.counters();
        reporter.raise("one");
        reporter.raise("two");
        counters.stop();
        assert_eq!(*texts.0.lock(), ["one"]);
        assert_eq!(counters.admit(), Err(ProposeError::Stopped));
        assert!(counters.has_failed());
    }
}
