//! Iterates over the rows of a family, and counts the dead rows that it passes in memtables.
//!
//! A memtable keeps every version of a row. So a scan over keys that change often spends most of its
//! time on replaced and deleted rows, until a flush drops them.

use super::Database;
use crate::{backend::Scan, error::Fault};
use rocksdb::{DBRawIterator, ErrorKind, PerfContext, PerfMetric};
use std::sync::atomic::Ordering::Relaxed;

pub(super) struct RocksScan<'a> {
    iterator: DBRawIterator<'a>,
    database: &'a Database,
    /// The scan has reached the limit of consecutive deleted rows.
    hit_limit: bool,
    /// The number of rows that the caller has advanced by.
    steps: u64,
}

impl<'a> RocksScan<'a> {
    /// Begins at the first row at or after `from`.
    pub(super) fn new(
        database: &'a Database,
        iterator: DBRawIterator<'a>,
        from: &[u8],
    ) -> Result<Self, Fault> {
        let mut scan = Self {
            iterator,
            database,
            hit_limit: false,
            steps: 0,
        };
        scan.seek(from)?;
        Ok(scan)
    }

    /// Checks the iterator's status. An iterator becomes invalid both at the end and after an
    /// error, and only the status distinguishes the two.
    fn check(&mut self) -> Result<(), Fault> {
        if self.iterator.valid() {
            return Ok(());
        }
        match self.iterator.status() {
            Err(error) if error.kind() == ErrorKind::Incomplete => {
                self.hit_limit = true;
                Ok(())
            }
            status => status.map_err(|error| self.database.fault(error)),
        }
    }
}

impl Scan for RocksScan<'_> {
    fn item(&self) -> Option<(&[u8], &[u8])> {
        self.iterator.item()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        if self.iterator.valid() {
            self.iterator.next();
            self.steps += 1;
            self.check()?;
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.iterator.seek(key);
        self.check()
    }

    fn hit_limit(&self) -> bool {
        self.hit_limit
    }
}

impl Drop for RocksScan<'_> {
    /// RocksDB counts by thread, so the first of two interleaved scans to end counts the other's
    /// steps as skipped too.
    fn drop(&mut self) {
        let mut counts = PerfContext::default();
        let passed = counts.metric(PerfMetric::NextOnMemtableCount);
        counts.reset();
        let skipped = passed.saturating_sub(self.steps);
        self.database.skipped_rows.fetch_add(skipped, Relaxed);
    }
}
