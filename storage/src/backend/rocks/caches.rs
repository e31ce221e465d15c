//! The caches of a database, which hold only what can be read again.
//!
//! RocksDB's block cache drops the blocks of a file when that file is deleted. The value cache has the
//! rows of the history that ranges have read their values from, until a compaction deletes them.
//!
//! A lookup in RocksDB searches memtables, files and two levels of an index, even if all its blocks are
//! cached. A row of the history never changes, so one value cache can serve all snapshots.

use super::RocksSnapshot;
use crate::{
    backend::{CacheUse, Prefetch, Read as _, WriteBatch, read_on_threads},
    options::{StorageOptions, write_buffer_bytes},
    schema::{Family, rows::LOG_KEY_BYTES},
};
use quick_cache::{Weighter, sync::Cache};
use rocksdb::WriteBufferManager;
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
/// A row that enters the value cache needn't stay in the block cache too. But RocksDB keeps either all
/// blocks of a lookup or none, and the index is worth keeping. So one lookup in this many keeps them,
/// which soon finds the blocks that many rows share.
const MISSES_PER_KEPT_BLOCKS: usize = 32;

type ValueCache = Cache<[u8; LOG_KEY_BYTES], Arc<[u8]>, RowBytes>;

#[derive(Clone)]
pub(super) struct RowBytes;

impl Weighter<[u8; LOG_KEY_BYTES], Arc<[u8]>> for RowBytes {
    fn weight(&self, _: &[u8; LOG_KEY_BYTES], row: &Arc<[u8]>) -> u64 {
        (row.len() + row.len() / OVERHEAD_DIVISOR + OVERHEAD_BYTES) as u64
    }
}

pub(super) struct Caches {
    pub blocks: rocksdb::Cache,
    /// Limits the memtables of all families together, and charges them to the block cache.
    pub memtables: WriteBufferManager,
    pub values: ValueCache,
    value_misses: AtomicUsize,
}

impl Caches {
    pub(super) fn new(options: &StorageOptions) -> Self {
        let blocks = rocksdb::Cache::new_lru_cache(options.block_cache_bytes);
        let memtables = WriteBufferManager::new_write_buffer_manager_with_cache(
            memtable_bytes_max(options.write_buffer_bytes),
            false,
            blocks.clone(),
        );
        let bytes = options.value_cache_bytes;
        Self {
            blocks,
            memtables,
            values: Cache::with_weighter(bytes / TYPICAL_ROW_BYTES, bytes as u64, RowBytes),
            value_misses: AtomicUsize::new(0),
        }
    }

    /// Whether the lookup of a row that the value cache lacks should fill the block cache.
    pub(super) fn next_miss_keeps_blocks(&self) -> bool {
        let earlier = self.value_misses.fetch_add(1, Ordering::Relaxed);
        earlier.is_multiple_of(MISSES_PER_KEPT_BLOCKS)
    }

    /// Drops the rows of the history that a batch has deleted.
    pub(super) fn forget_deleted(&self, batch: &WriteBatch) {
        for (key, value) in batch.positions(Family::Log) {
            if let (Ok(key), None) = (<&[u8; LOG_KEY_BYTES]>::try_from(key), value) {
                self.values.remove(key);
            }
        }
    }

    pub(super) fn used(&self) -> CacheUse {
        let memtable_bytes = self.memtables.get_usage() as u64;
        CacheUse {
            block_bytes: (self.blocks.get_usage() as u64).saturating_sub(memtable_bytes),
            value_bytes: self.values.weight(),
            memtable_bytes,
        }
    }

    pub(super) fn resize(&self, block_bytes: usize, value_bytes: usize) {
        self.blocks.clone().set_capacity(block_bytes);
        self.memtables
            .set_buffer_size(memtable_bytes_max(write_buffer_bytes(block_bytes)));
        self.values.set_capacity(value_bytes as u64);
    }
}

/// The raft crate normally flushes earlier, so only bursts of writes reach this limit.
fn memtable_bytes_max(write_buffer_bytes: usize) -> usize {
    (4 * write_buffer_bytes).max(16 << 20)
}

impl Prefetch for RocksSnapshot {
    fn prefetch(&self, keys: &[[u8; LOG_KEY_BYTES]]) {
        let share = (self.database.caches.values.capacity() / PREFETCH_DIVISOR) as usize;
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

#[cfg(test)]
mod tests {
    use super::MISSES_PER_KEPT_BLOCKS;
    use crate::{Revision, fixture::Store, schema::rows::log_key};

    /// Writes and reads 100 keys with values of this size.
    fn replace_keys(store: &mut Store, round: u32, value_bytes: usize) {
        store.delete("\0", "\0");
        for key in 0..100 {
            store.put(&format!("{round}-{key}"), &"v".repeat(value_bytes));
        }
        store.machine.flusher().flush().unwrap();
        assert_eq!(store.list("\0", "\0", 0).len(), 100);
    }

    #[test]
    fn the_caches_follow_the_live_data() {
        let mut store = Store::rocks();
        let reads = store.machine.read_handle();
        replace_keys(&mut store, 0, 1000);
        let first = reads.cache_use();
        assert!(first.value_bytes > 100_000, "{first:?}");
        for round in 1..=20 {
            replace_keys(&mut store, round, 1000);
            store.compact(store.view().revision()).unwrap();
            store.run_compaction();
            store.machine.flusher().flush().unwrap();
            store.machine.flusher().defragment().unwrap();
        }
        // All rounds together have read 2 MB of blocks. Memtables are charged in steps of 256 KiB.
        let last = reads.cache_use();
        assert!(last.value_bytes < first.value_bytes * 11 / 10, "{last:?}");
        assert!(last.block_bytes < 1 << 20, "{last:?}");
    }

    /// Writes and reads 2 MB of values, which stay in the tables of the history.
    fn read_store() -> Store {
        let mut store = Store::rocks();
        for key in 0..2000 {
            store.put(&format!("{key:04}"), &"v".repeat(1000));
        }
        store.machine.flusher().flush().unwrap();
        assert_eq!(store.list("\0", "\0", 0).len(), 2000);
        store
    }

    #[test]
    fn a_value_is_cached_once() {
        let used = read_store().machine.read_handle().cache_use();
        assert!(used.value_bytes > 2_000_000, "{used:?}");
        assert!(used.block_bytes < 1_000_000, "{used:?}");
    }

    #[test]
    fn lookups_of_values_bring_an_evicted_index_back() {
        let store = read_store();
        let (reads, view) = (store.machine.read_handle(), store.view());
        reads.resize_caches(0, 0);
        reads.resize_caches(64 << 20, 0);
        let before = reads.cache_use().block_bytes;
        for _ in 0..MISSES_PER_KEPT_BLOCKS {
            let key = log_key(Revision { main: 2, sub: 0 });
            assert!(view.snapshot().get_referenced(&key, &mut |_| ()).unwrap());
        }
        assert!(reads.cache_use().block_bytes > before);
    }

    #[test]
    fn a_smaller_size_evicts_at_once() {
        let store = read_store();
        let reads = store.machine.read_handle();
        let before = reads.cache_use();
        reads.resize_caches(0, 0);
        let after = reads.cache_use();
        assert!(after.block_bytes + 50_000 < before.block_bytes, "{after:?}");
        assert_eq!(after.value_bytes, 0);
    }
}
