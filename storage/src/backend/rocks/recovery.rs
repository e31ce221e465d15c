//! Resumes a database that a full disk has stopped.

use super::Database;
use crate::{backend::WriteBatch, error::Fault, volume::Reserve};
use rocksdb::ErrorKind;
use std::sync::{PoisonError, RwLockReadGuard, atomic::Ordering};

/// Each failed attempt leaves empty memtables behind. After this many, the store must be reopened.
const FAILURES_MAX: u32 = 60;
/// While the flush may not fit, another attempt needs this much more space than the last.
const GAIN_BYTES_MIN: u64 = 512 << 10;

/// The failed attempts since the database last ran.
#[derive(Default)]
pub(super) struct Attempts {
    failures: u32,
    /// The free space that the next attempt needs, unless the flush is sure to fit.
    free_bytes_min: u64,
}

impl Database {
    /// Runs `work`. If the disk is full, or was full for an earlier flush, draws on the reserve and
    /// tries once more.
    pub(super) fn resuming(
        &self,
        work: impl Fn() -> Result<(), rocksdb::Error>,
    ) -> Result<(), Fault> {
        let attempt = || work().map_err(|error| self.fault(error));
        match attempt() {
            Err(Fault::DiskFull(_)) if self.try_resume()? => attempt(),
            result => result,
        }
    }

    /// Fails while the database is stopped. Hold the result during anything that flushes or compacts:
    /// such a job must not overlap with a recovery, and would delay the next by a second.
    pub(super) fn running(&self) -> Result<RwLockReadGuard<'_, Attempts>, rocksdb::Error> {
        let guard = self.recovery.read().unwrap_or_else(PoisonError::into_inner);
        match self.write(&WriteBatch::default(), &self.try_write_options) {
            Err(error) if error.kind() != ErrorKind::Incomplete => Err(error),
            _ => Ok(guard),
        }
    }

    fn try_resume(&self) -> Result<bool, Fault> {
        let Ok(mut attempts) = self.recovery.try_write() else {
            return Ok(false);
        };
        Reserve::of(self.db.path()).release(Reserve::START_BYTES);
        let free = self.free_bytes();
        let unflushed = self.unflushed_bytes.load(Ordering::Relaxed);
        if free < attempts.free_bytes_min.min(unflushed + GAIN_BYTES_MIN) {
            return Ok(false);
        }
        match self.resume() {
            Ok(()) => *attempts = Attempts::default(),
            Err(Fault::DiskFull(text)) if attempts.failures >= FAILURES_MAX => {
                return Err(Fault::Backend(text));
            }
            Err(Fault::DiskFull(_)) => {
                attempts.failures += 1;
                attempts.free_bytes_min = free.saturating_add(GAIN_BYTES_MIN);
            }
            Err(fault) => return Err(fault),
        }
        Ok(attempts.failures == 0)
    }
}
