//! Wakes the housekeeper (the background thread that flushes and compacts the store), and counts
//! how much was applied since the last flush. Also reports whether there are dead rows to remove,
//! that is, rows that a compaction has made obsolete.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Duration,
};

/// After this many applied entries, or `WAKE_BYTES` bytes, the housekeeper is woken to check
/// whether a flush is due.
const WAKE_ENTRIES: u64 = 256;
/// An eighth of the smallest memtable, so that the housekeeper flushes it before it is full.
const WAKE_BYTES: u64 = 256 << 10;

/// Wakes the housekeeper. The apply worker and the node hold it.
#[derive(Clone)]
pub(crate) struct HousekeeperSignal {
    wake: SyncSender<()>,
    shared: Arc<SignalState>,
}

#[derive(Default)]
struct SignalState {
    stop: AtomicBool,
    compaction_wanted: AtomicBool,
    entries: AtomicU64,
    bytes: AtomicU64,
    /// Entries and bytes applied since the last wake-up.
    entries_quiet: AtomicU64,
    bytes_quiet: AtomicU64,
}

impl HousekeeperSignal {
    /// Counts applied entries. Only the apply worker calls this.
    pub(crate) fn applied(&self, entries: u64, bytes: u64) {
        let shared = &self.shared;
        shared.entries.fetch_add(entries, Ordering::AcqRel);
        shared.bytes.fetch_add(bytes, Ordering::AcqRel);
        let entries = shared.entries_quiet.fetch_add(entries, Ordering::Relaxed) + entries;
        let bytes = shared.bytes_quiet.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if entries >= WAKE_ENTRIES || bytes >= WAKE_BYTES {
            shared.entries_quiet.store(0, Ordering::Relaxed);
            shared.bytes_quiet.store(0, Ordering::Relaxed);
            self.wake();
        }
    }

    /// The compact revision has changed, so there are dead rows to remove.
    pub(crate) fn compacted(&self) {
        self.shared.compaction_wanted.store(true, Ordering::Release);
        self.wake();
    }

    /// Stops the housekeeper thread.
    pub(crate) fn stop(&self) {
        self.shared.stop.store(true, Ordering::Release);
        self.wake();
    }

    /// Wakes the housekeeper, unless a wake-up is already pending.
    pub(crate) fn wake(&self) {
        let _ = self.wake.try_send(());
    }
}

/// The housekeeper's side of [`HousekeeperSignal`].
pub(crate) struct HousekeeperWakeups {
    wakes: Receiver<()>,
    shared: Arc<SignalState>,
}

impl HousekeeperWakeups {
    /// Sleeps until a wake-up, but not longer than `max`. In both cases, the housekeeper then runs
    /// all of its checks.
    pub(crate) fn sleep(&self, max: Duration) {
        let _ = self.wakes.recv_timeout(max);
    }

    /// Whether the housekeeper must stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.shared.stop.load(Ordering::Acquire)
    }

    /// Returns whether a compaction has left new dead rows, and resets the flag.
    pub(crate) fn take_compaction_wanted(&self) -> bool {
        self.shared.compaction_wanted.swap(false, Ordering::AcqRel)
    }

    /// The number of entries that were applied since the last flush, and their bytes in the log.
    pub(crate) fn unflushed(&self) -> (u64, u64) {
        let shared = &self.shared;
        (
            shared.entries.load(Ordering::Acquire),
            shared.bytes.load(Ordering::Acquire),
        )
    }

    /// Resets the counters before a flush. Entries that are applied from now on count toward the
    /// next flush.
    pub(crate) fn begin_flush(&self) {
        self.shared.entries.store(0, Ordering::Release);
        self.shared.bytes.store(0, Ordering::Release);
    }
}

/// Creates the signal and its receiving side.
pub(crate) fn housekeeper_signal() -> (HousekeeperSignal, HousekeeperWakeups) {
    // One pending wake-up is enough, because the housekeeper runs all of its checks each time.
    let (wake, wakes) = sync_channel(1);
    let shared = Arc::new(SignalState::default());
    (
        HousekeeperSignal {
            wake,
            shared: shared.clone(),
        },
        HousekeeperWakeups { wakes, shared },
    )
}
