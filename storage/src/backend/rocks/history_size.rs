//! Chooses the options of the history's files by the size of the history.
//!
//! An MVCC compaction mostly deletes the oldest rows, and a defragmentation then has to compress the
//! live rows of the same file again. Small files make that quick. A large store needs larger files,
//! because RocksDB keeps only a limited number of files open.
//!
//! RocksDB also rewrites each file that has no older rows below it, to drop rows that a view had
//! pinned. In the history, that is nearly every file. A small store gets its space back soon that
//! way. In a large one the rewrite is delayed, because most files are rewritten anyway by the next
//! MVCC compaction.
//!
//! Lists read their values from the history. With LZ4 a lookup takes half as long as with zstd, and the
//! files take twice the space. So zstd is used only where space matters: in a *dense* history.

use super::Database;
use crate::{
    backend::rocks_options::{REWRITE_DELAY_OPTION, REWRITE_DELAY_SECS, TARGET_FILE_BYTES},
    error::Fault,
    schema::Family,
};
use rocksdb::properties;
use std::sync::atomic::Ordering;

/// A history of up to this size counts as small.
pub(super) const SMALL_HISTORY_BYTES_MAX: u64 = 512 << 20;
const SMALL_FILE_BYTES: u64 = 4 << 20;
/// A history is dense from this size, or from the quota divided by `DENSE_QUOTA_DIVISOR`.
const DENSE_BYTES_MIN: u64 = 4 << 30;
const DENSE_QUOTA_DIVISOR: u64 = 4;

impl Database {
    /// Sets the options for later compactions of `log`.
    pub(super) fn adapt_to_history_size(&self, small_bytes_max: u64) -> Result<(), Fault> {
        let history = self.property(Family::Log, properties::LIVE_SST_FILES_SIZE)?;
        let is_small = history <= small_bytes_max;
        let quota_share = self.quota_bytes.unwrap_or(u64::MAX) / DENSE_QUOTA_DIVISOR;
        let is_dense = history + self.blobs()?.0 >= quota_share.min(DENSE_BYTES_MIN);
        if self.is_history_small.load(Ordering::Relaxed) == is_small
            && self.is_history_dense.load(Ordering::Relaxed) == is_dense
        {
            return Ok(());
        }
        let (file_bytes, delay_secs) = match is_small {
            true => (SMALL_FILE_BYTES, 0),
            false => (TARGET_FILE_BYTES, REWRITE_DELAY_SECS),
        };
        let compression = match is_dense {
            true => "kZSTD",
            false => "kDisableCompressionOption",
        };
        self.set_log_options(&[
            ("bottommost_compression", compression),
            ("bottommost_compression_opts.enabled", &is_dense.to_string()),
            ("target_file_size_base", &file_bytes.to_string()),
            (REWRITE_DELAY_OPTION, &delay_secs.to_string()),
        ])?;
        self.is_history_small.store(is_small, Ordering::Relaxed);
        self.is_history_dense.store(is_dense, Ordering::Relaxed);
        Ok(())
    }
}
