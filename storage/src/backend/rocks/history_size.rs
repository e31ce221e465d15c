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
//! The history is built for speed at first. It is compressed with LZ4, and values of a few kilobytes
//! are in blob files, so that an MVCC compaction rewrites only references. A *dense* history is built
//! for space: such values are in the tables, where zstd with a dictionary at least halves their size.
//! A lookup then takes twice as long, and each MVCC compaction rewrites most of the history.

use super::Database;
use crate::{
    backend::rocks_options::{
        BLOB_BYTES_MIN, REWRITE_DELAY_OPTION, REWRITE_DELAY_SECS, TARGET_FILE_BYTES,
    },
    error::Fault,
    schema::{Family, rows::LARGE_VALUE_BYTES},
};
use rocksdb::properties;
use std::sync::atomic::Ordering;

/// A history of up to this size counts as small.
pub(super) const SMALL_HISTORY_BYTES_MAX: u64 = 512 << 20;
const SMALL_FILE_BYTES: u64 = 4 << 20;
/// A history is dense from this size, or from the quota divided by `DENSE_QUOTA_DIVISOR`.
const DENSE_BYTES_MIN: u64 = 4 << 30;
const DENSE_QUOTA_DIVISOR: u64 = 4;
/// A history is also dense while its tables alone take this fraction of that size. Otherwise it would
/// stop being dense as soon as zstd had shrunk it.
const DENSE_TABLES_DIVISOR: u64 = 4;
/// The only row of RocksDB's default family; see [`Database::mark_blobs_dense`].
const DENSE_BLOBS: &str = "dense-blobs";

impl Database {
    /// Continues with the options of a dense history, if it is one. Other options can wait for the
    /// first flush, which keeps the start short.
    pub(super) fn resume_dense_history(&self) -> Result<(), Fault> {
        match self.should_be_dense()? {
            true => self.adapt_to_history_size(SMALL_HISTORY_BYTES_MAX),
            false => self.mark_blobs_dense(false),
        }
    }

    /// Whether the history is dense, but its blob files may still have values of a few kilobytes.
    pub(super) fn needs_dense_rewrite(&self) -> Result<bool, Fault> {
        Ok(self.is_history_dense.load(Ordering::Relaxed) && !self.are_blobs_dense()?)
    }

    fn are_blobs_dense(&self) -> Result<bool, Fault> {
        let mark = self.db.get_pinned(DENSE_BLOBS);
        Ok(mark.map_err(|error| self.fault(error))?.is_some())
    }

    /// Records whether all blob files were written for a dense history. The next flush saves that.
    pub(super) fn mark_blobs_dense(&self, are_dense: bool) -> Result<(), Fault> {
        let options = &self.try_write_options;
        let written = match (self.are_blobs_dense()?, are_dense) {
            (false, true) => self.db.put_opt(DENSE_BLOBS, [], options),
            (true, false) => self.db.delete_opt(DENSE_BLOBS, options),
            _ => Ok(()),
        };
        written.map_err(|error| self.fault(error))
    }

    fn should_be_dense(&self) -> Result<bool, Fault> {
        let quota_share = self.quota_bytes.unwrap_or(u64::MAX) / DENSE_QUOTA_DIVISOR;
        let bytes_min = quota_share.min(DENSE_BYTES_MIN);
        let tables = self.property(Family::Log, properties::LIVE_SST_FILES_SIZE)?;
        let (blobs, dead_blobs) = self.blobs()?;
        Ok(tables + blobs - dead_blobs >= bytes_min || tables >= bytes_min / DENSE_TABLES_DIVISOR)
    }

    /// Sets the options for later flushes and compactions of `log`.
    pub(super) fn adapt_to_history_size(&self, small_bytes_max: u64) -> Result<(), Fault> {
        let tables = self.property(Family::Log, properties::LIVE_SST_FILES_SIZE)?;
        let (is_small, is_dense) = (tables <= small_bytes_max, self.should_be_dense()?);
        if self.is_history_small.load(Ordering::Relaxed) != is_small
            || self.is_history_dense.load(Ordering::Relaxed) != is_dense
        {
            self.set_layout(is_small, is_dense)?;
        }
        if !is_dense || self.blobs()?.0 == 0 {
            self.mark_blobs_dense(is_dense)?;
        }
        Ok(())
    }

    fn set_layout(&self, is_small: bool, is_dense: bool) -> Result<(), Fault> {
        let (file_bytes, delay_secs) = match is_small {
            true => (SMALL_FILE_BYTES, 0),
            false => (TARGET_FILE_BYTES, REWRITE_DELAY_SECS),
        };
        let (compression, blob_bytes_min) = match is_dense {
            true => ("kZSTD", LARGE_VALUE_BYTES),
            false => ("kDisableCompressionOption", BLOB_BYTES_MIN),
        };
        self.set_options(
            Family::Log,
            &[
                ("bottommost_compression", compression),
                ("bottommost_compression_opts.enabled", &is_dense.to_string()),
                ("min_blob_size", &blob_bytes_min.to_string()),
                ("target_file_size_base", &file_bytes.to_string()),
                (REWRITE_DELAY_OPTION, &delay_secs.to_string()),
            ],
        )?;
        self.is_history_small.store(is_small, Ordering::Relaxed);
        self.is_history_dense.store(is_dense, Ordering::Relaxed);
        Ok(())
    }
}
