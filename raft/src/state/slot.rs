//! The lock on the directory for incoming snapshots. Only one transfer holds it at a time.

use super::Stores;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_storage::layout;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

/// How long the files of an interrupted transfer are kept for the next one.
const PARTIAL_RETENTION: Duration = Duration::from_secs(600);

/// Exclusive write access to the directory of incoming snapshots.
pub(crate) type Slot = OwnedMutexGuard<PartialTransfer>;

/// When the last transfer began to write. `None` if it has left no files.
#[derive(Debug, Default)]
pub(crate) struct PartialTransfer(Option<Instant>);

impl PartialTransfer {
    /// Records that a transfer begins to write into the directory.
    pub(crate) fn begun(&mut self) {
        self.0 = Some(Instant::now());
    }

    /// Records that the directory will be installed or removed, and needs no cleanup.
    pub(crate) fn nothing_left(&mut self) {
        self.0 = None;
    }
}

/// Admits one transfer at a time. A new transfer cancels the current one: if the leader starts
/// over, the current transfer's connection must have broken without this member noticing.
#[derive(Default)]
pub(crate) struct Sessions {
    newest: watch::Sender<u64>,
    directory: Arc<Mutex<PartialTransfer>>,
}

impl Sessions {
    /// Begins a transfer after the previous one has ended. The returned channel is notified when a
    /// newer transfer begins.
    pub(crate) async fn begin(&self) -> (Slot, watch::Receiver<u64>) {
        self.newest.send_modify(|number| *number += 1);
        let newer = self.newest.subscribe();
        (self.directory.clone().lock_owned().await, newer)
    }

    /// Removes the files of a transfer that was interrupted long ago.
    pub(crate) fn clean_up(&self, stores: &Stores) {
        let Ok(mut left) = self.directory.try_lock() else {
            return;
        };
        if left
            .0
            .is_some_and(|since| since.elapsed() > PARTIAL_RETENTION)
        {
            left.0 = None;
            if let Err(error) = layout::remove_dir(&stores.incoming()) {
                tracing::warn!(%error, "can't remove a partially received snapshot");
            }
        }
    }
}
