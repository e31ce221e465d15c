//! Chooses the size of the history's files by the size of the history.
//!
//! An MVCC compaction mostly deletes the oldest rows, and a defragmentation then has to compress the
//! live rows of the same file again. Small files make that quick. A large store needs larger files,
//! because RocksDB keeps only a limited number of files open.

use super::Database;
use crate::{backend::rocks_options::TARGET_FILE_BYTES, error::Fault, schema::Family};
use rocksdb::properties;
use std::sync::atomic::Ordering;

/// A history of up to this size gets small files.
pub(super) const SMALL_HISTORY_BYTES_MAX: u64 = 512 << 20;
const SMALL_FILE_BYTES: u64 = 4 << 20;

impl Database {
    /// Sets the size of the files that later compactions of `log` write.
    pub(super) fn adjust_file_size(&self, small_history_bytes_max: u64) -> Result<(), Fault> {
        let history = self.property(Family::Log, properties::LIVE_SST_FILES_SIZE)?;
        let size = match history <= small_history_bytes_max {
            true => SMALL_FILE_BYTES,
            false => TARGET_FILE_BYTES,
        };
        if self.log_file_bytes.load(Ordering::Relaxed) != size {
            self.set_log_options(&[("target_file_size_base", &size.to_string())])?;
            self.log_file_bytes.store(size, Ordering::Relaxed);
        }
        Ok(())
    }
}
