//! Limits the rate at which RocksDB's background jobs use the disk, which they share with the raft
//! log.
//!
//! Compactions read and write at a fixed rate. A routine flush writes at a base rate plus twice the
//! rate of new writes. So it doesn't queue megabytes ahead of the log's next fdatasync, but it ends
//! long before the next memtable is full. All other flushes are unlimited.
//!
//! RocksDB's auto-tuned limiter isn't used: it starts at a twentieth of the maximum and grows every
//! ten seconds, which would stall a burst of puts.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};

/// Half of the throughput of a common cloud disk.
const READ_BYTES_PER_SEC: i64 = 64 << 20;
/// In effect no limit: a compaction thread can't read this fast.
const UNLIMITED_BYTES_PER_SEC: i64 = 4 << 30;
/// The base rate of a routine flush, at which it takes at most half a second.
const FLUSH_BYTES_PER_SEC: i64 = 32 << 20;
/// For each byte that is written to a memtable, a routine flush may write this many more.
const CREDIT_PER_BYTE: i64 = 2;
/// More credit than flushes can use up, and far enough from an overflow.
const UNLIMITED_CREDIT: i64 = i64::MAX / 2;

type Limiter = *mut ffi::rocksdb_ratelimiter_t;

// Defined in `disk_rate.cc`.
unsafe extern "C" {
    safe fn sternpost_disk_rate_create(read_rate: i64, flush_rate: i64) -> Limiter;
    fn sternpost_swap_read_rate(limiter: Limiter, bytes_per_sec: i64) -> i64;
    fn sternpost_swap_flush_credit(limiter: Limiter, bytes: i64) -> i64;
    fn sternpost_add_flush_credit(limiter: Limiter, bytes: i64);
}

/// Whether a flush may be spread out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushPace {
    /// As fast as the disk allows, because something waits for the flush.
    Full,
    /// Slowly enough not to delay writes to the raft log.
    Routine,
}

/// The rate limiter of one database.
pub(super) struct DiskRate(Limiter);

// SAFETY: the limiter is thread-safe.
unsafe impl Send for DiskRate {}
// SAFETY: as above.
unsafe impl Sync for DiskRate {}

impl DiskRate {
    pub(super) fn new() -> Self {
        let limiter = sternpost_disk_rate_create(READ_BYTES_PER_SEC, FLUSH_BYTES_PER_SEC);
        let rate = Self(limiter);
        rate.swap_credit(UNLIMITED_CREDIT);
        rate
    }

    /// Makes a database use this limiter.
    pub(super) fn apply_to(&self, options: &mut Options) {
        // SAFETY: both pointers are valid. The options keep their own reference to the limiter.
        unsafe { ffi::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), self.0) };
    }

    /// Lifts the limit of compactions while `work` runs.
    pub(super) fn lifted<T>(&self, work: impl FnOnce() -> T) -> T {
        self.swap_read_rate(UNLIMITED_BYTES_PER_SEC);
        let result = work();
        self.swap_read_rate(READ_BYTES_PER_SEC);
        result
    }

    /// Runs `flush` at this pace. A flush at full pace also speeds up a routine flush that is
    /// running, because it has to wait for that one.
    pub(super) fn paced<T>(&self, pace: FlushPace, flush: impl FnOnce() -> T) -> T {
        self.swap_credit(match pace {
            FlushPace::Full => UNLIMITED_CREDIT,
            FlushPace::Routine => 0,
        });
        let result = flush();
        self.swap_credit(UNLIMITED_CREDIT);
        result
    }

    /// Counts bytes that were written to the memtables.
    pub(super) fn count_written(&self, bytes: usize) {
        // SAFETY: the limiter lives as long as `self`.
        unsafe { sternpost_add_flush_credit(self.0, bytes as i64 * CREDIT_PER_BYTE) };
    }

    fn swap_read_rate(&self, bytes_per_sec: i64) -> i64 {
        // SAFETY: the limiter lives as long as `self`.
        unsafe { sternpost_swap_read_rate(self.0, bytes_per_sec) }
    }

    fn swap_credit(&self, bytes: i64) -> i64 {
        // SAFETY: the limiter lives as long as `self`.
        unsafe { sternpost_swap_flush_credit(self.0, bytes) }
    }
}

impl Drop for DiskRate {
    fn drop(&mut self) {
        // SAFETY: this releases only our reference, which isn't used again.
        unsafe { ffi::rocksdb_ratelimiter_destroy(self.0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::{DB, DBCompressionType};

    #[test]
    fn the_limit_returns_after_it_was_lifted() {
        let rate = DiskRate::new();
        assert_eq!(rate.swap_read_rate(READ_BYTES_PER_SEC), 64 << 20);
        assert_eq!(rate.lifted(|| rate.swap_read_rate(1 << 20)), 4 << 30);
        assert_eq!(rate.swap_read_rate(1 << 20), 64 << 20);
    }

    #[test]
    fn a_routine_flush_spends_the_credit_of_new_writes() {
        let (dir, rate) = (tempfile::tempdir().unwrap(), DiskRate::new());
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_compression_type(DBCompressionType::None);
        rate.apply_to(&mut options);
        let db = DB::open(&options, dir.path()).unwrap();
        let credit_left = |written| {
            db.put("key", vec![0; 1 << 20]).unwrap();
            rate.paced(FlushPace::Routine, || {
                rate.count_written(written);
                db.flush().unwrap();
                rate.swap_credit(0)
            })
        };
        assert_eq!(credit_left(0), 0);
        let left = credit_left(1 << 20);
        assert!((1000 << 10..1 << 20).contains(&left), "{left}");
        assert_eq!(rate.swap_credit(0), UNLIMITED_CREDIT);
    }

    #[test]
    fn a_flush_at_full_pace_ends_the_limit_of_a_routine_one() {
        let rate = DiskRate::new();
        let credit = || rate.paced(FlushPace::Full, || rate.swap_credit(0));
        assert_eq!(rate.paced(FlushPace::Routine, credit), UNLIMITED_CREDIT);
    }
}
