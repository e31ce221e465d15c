//! Caches the rows of the history that ranges have read their values from.
//!
//! A lookup in RocksDB searches memtables, files and two levels of an index, even if all its blocks are
//! cached. A row of the history never changes, so one cache can serve all snapshots. The rows of
//! compacted versions are no longer requested, and get evicted.

use super::RocksSnapshot;
use crate::{
    backend::{Prefetch, Read as _, read_on_threads},
    schema::rows::LOG_KEY_BYTES,
};
use quick_cache::{Weighter, sync::Cache};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// The cache's own memory for each row, including the allocator's rounding.
const OVERHEAD_BYTES: usize = 128;
const OVERHEAD_DIVISOR: usize = 4;
const TYPICAL_ROW_BYTES: usize = 4 << 10;
const PREFETCH_THREADS_MAX: usize = 8;
/// A prefetch ends after this size, or after the cache's size divided by `PREFETCH_DIVISOR`.
const PREFETCH_BYTES_MAX: usize = 4 << 20;
const PREFETCH_DIVISOR: u64 = 8;

pub(super) type ValueCache = Cache<[u8; LOG_KEY_BYTES], Arc<[u8]>, RowBytes>;

#[derive(Clone)]
pub(super) struct RowBytes;

impl Weighter<[u8; LOG_KEY_BYTES], Arc<[u8]>> for RowBytes {
    fn weight(&self, _: &[u8; LOG_KEY_BYTES], row: &Arc<[u8]>) -> u64 {
        (row.len() + row.len() / OVERHEAD_DIVISOR + OVERHEAD_BYTES) as u64
    }
}

pub(super) fn new(bytes: usize) -> ValueCache {
    Cache::with_weighter(bytes / TYPICAL_ROW_BYTES, bytes as u64, RowBytes)
}

impl Prefetch for RocksSnapshot {
    fn prefetch(&self, keys: &[[u8; LOG_KEY_BYTES]]) {
        let share = (self.database.values.capacity() / PREFETCH_DIVISOR) as usize;
        let (next, bytes) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let read = || {
            while bytes.load(Ordering::Relaxed) < share.min(PREFETCH_BYTES_MAX)
                && let Some(key) = keys.get(next.fetch_add(1, Ordering::Relaxed))
            {
                let _ = self.get_referenced(key, &mut |row| {
                    bytes.fetch_add(row.len(), Ordering::Relaxed);
                });
            }
        };
        read_on_threads(keys.len(), PREFETCH_THREADS_MAX, read);
    }
}
