//! Gives readers the newest view (a consistent snapshot of the store), and the sizes and digests of
//! the store.

use super::{
    digests::{Digests, StateDigest},
    view::ReadView,
};
use crate::{CacheUse, Fault, Journal, backend::Backend};
use arc_swap::ArcSwap;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use sternpost_proto::etcdserverpb::AlarmType;

/// Gives readers access to the newest published view. Cheap to clone.
#[derive(Clone)]
pub struct ReadHandle {
    shared: Arc<PublishedState>,
}

/// The data that the writer shares with all handles.
pub(crate) struct PublishedState {
    newest: ArcSwap<ReadView>,
    /// The storage engine. It is replaced when a snapshot from another member is installed.
    backend: ArcSwap<Arc<dyn Backend>>,
    /// The number of existing views, including the newest.
    live_views: Arc<AtomicU64>,
    /// The last measurement of `dbSize`.
    db_bytes: AtomicU64,
    /// See [`Sizes::db_reported_bytes`].
    peak_bytes: AtomicU64,
    /// The state digests for comparison with other members.
    digests: Digests,
    /// The recent entries, for the backup archive.
    pub journal: Journal,
}

impl PublishedState {
    /// Creates the shared state with `view` as the newest view. The view must already be counted in
    /// `live_views`.
    pub(crate) fn new(
        backend: Arc<dyn Backend>,
        view: Arc<ReadView>,
        live_views: Arc<AtomicU64>,
    ) -> Self {
        let shared = Self {
            newest: ArcSwap::new(view),
            backend: ArcSwap::from_pointee(backend),
            live_views,
            db_bytes: AtomicU64::new(1),
            peak_bytes: AtomicU64::new(0),
            digests: Digests::default(),
            journal: Journal::default(),
        };
        shared.measure();
        shared
    }

    /// Returns the newest view.
    pub(crate) fn view(&self) -> Arc<ReadView> {
        self.newest.load_full()
    }

    /// Publishes `view` as the newest.
    pub(crate) fn publish(&self, view: Arc<ReadView>) {
        self.newest.store(view);
    }

    /// The counter of live views, which each view updates when it is created and dropped.
    pub(crate) fn live_views(&self) -> &Arc<AtomicU64> {
        &self.live_views
    }

    /// Returns the current engine. Don't hold on to it for more than one call.
    pub(crate) fn backend(&self) -> Arc<dyn Backend> {
        Arc::clone(&self.backend.load())
    }

    /// Replaces the engine. The caller must immediately publish a view of the new engine.
    pub(crate) fn set_backend(&self, backend: Arc<dyn Backend>) {
        self.backend.store(Arc::new(backend));
    }

    /// The state digests after the newest entries.
    pub(crate) fn digests(&self) -> &Digests {
        &self.digests
    }

    /// The last measurement of `dbSize`.
    pub(crate) fn db_bytes(&self) -> u64 {
        self.db_bytes.load(Ordering::Relaxed)
    }

    /// Lets the reported `dbSize` fall to the present one.
    pub(crate) fn forget_peak(&self) {
        self.peak_bytes.store(0, Ordering::Relaxed);
    }

    /// Measures all sizes, and caches the ones that are checked on every request.
    pub(crate) fn measure(&self) -> Sizes {
        // Ignore an error, because the sizes are used only for reports and for the quota. If the
        // engine has failed, the next read or write returns the error.
        let sizes = self.backend.load().sizes().unwrap_or_default();
        // Never 0, because tools divide by this number.
        let db_bytes = sizes.data_bytes.max(1);
        self.db_bytes.store(db_bytes, Ordering::Relaxed);
        let view = self.newest.load();
        if !view
            .alarms()
            .iter()
            .any(|it| it.alarm() == AlarmType::Nospace)
        {
            self.forget_peak();
        }
        let peak_bytes = self.peak_bytes.fetch_max(db_bytes, Ordering::Relaxed);
        Sizes {
            db_bytes,
            db_reported_bytes: peak_bytes.max(db_bytes),
            db_in_use_bytes: sizes.data_in_use_bytes.clamp(1, db_bytes),
            current_copy_bytes: sizes.current_copy_bytes,
            disk_bytes: sizes.disk_bytes,
            pinned_views: self.live_views.load(Ordering::Relaxed).saturating_sub(1),
        }
    }
}

impl ReadHandle {
    /// Creates a handle for the views that the writer publishes.
    pub(crate) fn new(shared: Arc<PublishedState>) -> Self {
        Self { shared }
    }

    /// Returns the newest view. Drop it soon after reading: while a view exists, the engine can't
    /// reclaim the space of rows that the view can see.
    pub fn view(&self) -> Arc<ReadView> {
        self.shared.view()
    }

    /// The recent entries, for the backup archive.
    pub fn journal(&self) -> &Journal {
        &self.shared.journal
    }

    /// Returns the state digest after the entry with this log index. If that entry hasn't been
    /// applied yet, returns the digest after the last applied entry. Returns `None` if nothing was
    /// applied, if the entry is more than about 16,000 entries old, or if the digest can't be
    /// compared with the digests of other members.
    pub fn digest_at(&self, index: u64) -> Option<StateDigest> {
        let view = self.shared.view();
        if !view.digest_is_comparable() {
            return None;
        }
        let newest = view.applied()?.index;
        if index >= newest {
            return Some(StateDigest {
                index: newest,
                digest: view.state_digest(),
            });
        }
        let digest = self.shared.digests.at(index)?;
        Some(StateDigest { index, digest })
    }

    /// Measures the sizes that the Status RPC and the metrics report. For checks that run on each
    /// request, use the cached [`Self::db_bytes`] instead.
    pub fn sizes(&self) -> Sizes {
        self.shared.measure()
    }

    /// The memory that the store's caches hold.
    pub fn cache_use(&self) -> CacheUse {
        self.shared.backend().cache_use()
    }

    /// The size of the first and the last keys of all files, which stay in memory. Long keys count at
    /// least with their [`crate::long_key_cost`], also before they are flushed. May take milliseconds.
    pub fn file_key_bytes(&self) -> Result<u64, Fault> {
        self.shared.backend().file_key_bytes()
    }

    /// Changes the sizes of the block cache, which includes the memtables, and of the cache of values.
    /// A store that replaces this one starts with the sizes of its own options.
    pub fn resize_caches(&self, block_bytes: usize, value_bytes: usize) {
        self.shared
            .backend()
            .resize_caches(block_bytes, value_bytes);
    }

    /// The cached `dbSize`, which every write checks against the quota. It is updated after each
    /// flush and on each call of [`ReadHandle::sizes`]. It is also updated after a few kilobytes of
    /// writes or, in a large store, after writes that add up to 0.2 % of the store's size.
    pub fn db_bytes(&self) -> u64 {
        self.shared.db_bytes()
    }
}

/// Sizes on disk and in memtables, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The live bytes of the history, leases, users and roles. Never 0. Compared with the quota.
    pub db_bytes: u64,
    /// `dbSize`. It equals `db_bytes`, but during a NOSPACE alarm only a defragmentation lowers it, as
    /// in etcd. Tools that see no free space in it neither defragment nor disarm.
    pub db_reported_bytes: u64,
    /// `dbSizeInUse`: an estimate of `db_bytes` without the deleted rows.
    pub db_in_use_bytes: u64,
    /// The size of the column family `cur`, which holds a copy of each key's current version. It
    /// could be rebuilt from the other families.
    pub current_copy_bytes: u64,
    /// The total size of all database files.
    pub disk_bytes: u64,
    /// The number of old views that readers still use. The newest view isn't counted.
    pub pinned_views: u64,
}
