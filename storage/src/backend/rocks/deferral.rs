//! Defers RocksDB's compactions of `log` and `ver` while an MVCC compaction deletes their rows.
//!
//! The deleted rows are spread over the whole history. Each flush of their tombstones would make
//! RocksDB rewrite all of it, so one MVCC compaction would cause many rewrites.

use super::Database;
use crate::{error::Fault, schema::Family};
use std::sync::atomic::Ordering;

/// A lookup searches every flushed file that has tombstones. So from this number of flushed files on,
/// RocksDB compacts until the next flush.
pub(in crate::backend) const FLUSHED_FILES_MAX: u64 = 6;

impl Database {
    /// Implements [`crate::backend::Backend::defer_rewrites`].
    pub(super) fn defer_rewrites(&self, is_wanted: bool) -> Result<(), Fault> {
        let defers = is_wanted && self.flushed_files(Family::Log)? < FLUSHED_FILES_MAX;
        // A call that fails may have applied the option. So the flag is set before the call and
        // cleared after it, and compactions never stay off unnoticed.
        if self.defers_rewrites.fetch_or(defers, Ordering::Relaxed) != defers {
            for family in [Family::Log, Family::Ver] {
                self.set_options(family, &[("disable_auto_compactions", &defers.to_string())])?;
            }
            self.defers_rewrites.store(defers, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The number of flushed files that no compaction has merged yet.
    pub(super) fn flushed_files(&self, family: Family) -> Result<u64, Fault> {
        Ok(self.levels(family)?.first().map_or(0, |level| level.0))
    }
}
