//! Caches the rows of the history that ranges have read their values from.
//!
//! A lookup in RocksDB searches memtables, files and two levels of an index, even if all its blocks are
//! cached. A row of the history never changes, so one cache can serve all snapshots. The rows of
//! compacted versions are no longer requested, and get evicted.

use crate::schema::rows::LOG_KEY_BYTES;
use quick_cache::{Weighter, sync::Cache};
use std::sync::Arc;

/// The cache's own memory for each row, including the allocator's rounding.
const OVERHEAD_BYTES: usize = 128;
const OVERHEAD_DIVISOR: usize = 4;
const TYPICAL_ROW_BYTES: usize = 4 << 10;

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
