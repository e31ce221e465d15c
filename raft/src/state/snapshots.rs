//! The snapshots that openraft handles. A snapshot either contains this member's own state or was
//! received from another member. When a received snapshot replaces a store, this module keeps the
//! old store until no reader uses it.

use super::{
    log_pins::{LogPin, LogPins},
    position::Position,
    slot::{Sessions, Slot},
    stores::{self, Stores},
};
use crate::{space::Space, types::Observer};
use parking_lot::Mutex;
use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};
use sternpost_storage::layout;
use sternpost_storage::{Flusher, ReplacedStore, StoreSummary};

/// The snapshot type that openraft passes around: either a local snapshot to be sent, or a received
/// snapshot to be installed.
#[derive(Debug)]
pub enum SnapshotData {
    /// This member's state, at the snapshot's position or later. The store is not copied until the
    /// snapshot is sent.
    Own(OwnState),
    /// A received snapshot, complete and verified.
    Received(ReceivedSnapshot),
}

/// This member's own state. The log entries that follow the state are kept until this value is
/// dropped.
pub struct OwnState {
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) pin: Arc<LogPin>,
}

impl fmt::Debug for OwnState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Own")
    }
}

/// A received snapshot that is ready to be installed. Dropping it removes its directory, unless it
/// was installed.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    pub(crate) dir: PathBuf,
    /// The state in the snapshot.
    pub(crate) state: StoreSummary,
    /// Keeps other transfers out of the directory.
    _slot: Slot,
}

impl ReceivedSnapshot {
    /// The snapshot that the holder of `slot` has written into `dir`.
    pub(crate) fn new(dir: PathBuf, state: StoreSummary, slot: Slot) -> Self {
        Self {
            dir,
            state,
            _slot: slot,
        }
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        // If the snapshot was installed, the directory has been renamed and nothing is removed.
        if let Err(error) = layout::remove_dir(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "can't remove a received snapshot");
        }
    }
}

/// A store that was replaced, and its directory.
struct Retired {
    store: ReplacedStore,
    dir: PathBuf,
}

/// The snapshots that a member sends, receives and installs.
pub(crate) struct Snapshots {
    pub(crate) stores: Stores,
    pub(crate) flusher: Flusher,
    /// The space on the volume of the stores.
    pub(crate) space: Arc<Space>,
    observer: Arc<dyn Observer>,
    pins: Arc<LogPins>,
    next_send_id: AtomicU64,
    pub(crate) sessions: Sessions,
    /// Replaced stores that readers may still hold. The housekeeper thread removes each one once it
    /// is no longer in use.
    retired: Mutex<Vec<Retired>>,
    /// A snapshot was installed since the housekeeper last checked.
    installed: AtomicBool,
}

impl Snapshots {
    /// The snapshots of the member that owns `stores`.
    pub(crate) fn new(
        stores: Stores,
        flusher: Flusher,
        space: Arc<Space>,
        observer: Arc<dyn Observer>,
    ) -> Self {
        Self {
            stores,
            flusher,
            space,
            observer,
            pins: Arc::default(),
            next_send_id: AtomicU64::new(0),
            sessions: Sessions::default(),
            retired: Mutex::default(),
            installed: AtomicBool::new(false),
        }
    }

    /// Returns a snapshot of the state at `position`, and pins the log entries after it. The
    /// position must not change during the call.
    pub(crate) fn own(self: &Arc<Self>, position: &Position) -> SnapshotData {
        let index = position.mark.map_or(0, |mark| mark.index);
        SnapshotData::Own(OwnState {
            snapshots: self.clone(),
            pin: Arc::new(self.pins.pin(index)),
        })
    }

    /// The observer of snapshot transfers.
    pub(crate) fn observer(&self) -> Arc<dyn Observer> {
        self.observer.clone()
    }

    /// The last entry that may be purged while snapshots are being sent. Calls `should_keep` with
    /// the last entry of each snapshot, and releases that snapshot's pin if `should_keep` returns
    /// false.
    pub(crate) fn purge_limit(&self, should_keep: impl Fn(u64) -> bool) -> Option<u64> {
        self.pins.lowest(should_keep)
    }

    /// Records that the store in `dir` has been replaced.
    pub(crate) fn retire(&self, store: ReplacedStore, dir: PathBuf) {
        self.retired.lock().push(Retired { store, dir });
        self.installed.store(true, Ordering::Release);
    }

    /// Whether a snapshot was installed since the last call.
    pub(crate) fn take_installed(&self) -> bool {
        self.installed.swap(false, Ordering::AcqRel)
    }

    /// The directory for the next copy of the store that is sent as a snapshot.
    pub(crate) fn outgoing(&self) -> PathBuf {
        let number = self.next_send_id.fetch_add(1, Ordering::Relaxed);
        self.stores.outgoing().join(number.to_string())
    }

    /// Closes and removes replaced stores that no reader holds. Also removes the files of transfers
    /// that were interrupted long ago. Called regularly; may take a while.
    pub(crate) fn clean_up(&self) {
        self.sessions.clean_up(&self.stores);
        let mut retired = self.retired.lock();
        let (held, free): (Vec<_>, Vec<_>) = std::mem::take(&mut *retired)
            .into_iter()
            .partition(|old| old.store.is_in_use());
        *retired = held;
        drop(retired);
        for Retired { store, dir } in free {
            drop(store);
            if let Err(error) = stores::remove_store(&dir) {
                tracing::warn!(dir = %dir.display(), %error, "can't remove a replaced store");
            }
        }
    }
}
