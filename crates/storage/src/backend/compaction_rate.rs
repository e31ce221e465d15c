//! Limits the rate at which RocksDB's compactions read, and so the rate at which they write.
//!
//! Flushes must not be limited, because puts wait for them. They read no files, so this limit
//! doesn't affect them. RocksDB's auto-tuned limiter isn't used: it starts at a twentieth of the
//! maximum and grows every ten seconds, which would stall a burst of puts.

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};

/// Half of the throughput of a common cloud disk.
const BYTES_PER_SEC: i64 = 64 << 20;
/// More than one thread can compact.
const UNLIMITED_BYTES_PER_SEC: i64 = 4 << 30;
/// The limiter is refilled in small increments, so that compactions never occupy the disk for long.
const REFILL_US: i64 = 10_000;
const FAIRNESS: i32 = 10;
/// RocksDB's `RateLimiter::Mode::kReadsOnly`.
const READS_ONLY: i32 = 0;

// Defined in `compaction_rate.cc`.
unsafe extern "C" {
    fn sternpost_swap_rate(limiter: *mut ffi::rocksdb_ratelimiter_t, bytes_per_sec: i64) -> i64;
}

/// The rate limiter of one database.
pub(super) struct CompactionRate(*mut ffi::rocksdb_ratelimiter_t);

// SAFETY: RocksDB's limiter is thread-safe.
unsafe impl Send for CompactionRate {}
// SAFETY: as above.
unsafe impl Sync for CompactionRate {}

impl CompactionRate {
    pub(super) fn new() -> Self {
        // SAFETY: the call takes only numbers. `drop` releases the result.
        Self(unsafe {
            ffi::rocksdb_ratelimiter_create_with_mode(
                BYTES_PER_SEC,
                REFILL_US,
                FAIRNESS,
                READS_ONLY,
                false,
            )
        })
    }

    /// Makes a database use this limiter. The method in the `rocksdb` crate would limit flushes, too.
    pub(super) fn apply_to(&self, options: &mut Options) {
        // SAFETY: both pointers are valid. The options keep their own reference to the limiter.
        unsafe { ffi::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), self.0) };
    }

    /// Lifts the limit while `work` runs.
    pub(super) fn lifted<T>(&self, work: impl FnOnce() -> T) -> T {
        self.swap(UNLIMITED_BYTES_PER_SEC);
        let result = work();
        self.swap(BYTES_PER_SEC);
        result
    }

    /// Sets the rate, and returns the previous one.
    fn swap(&self, bytes_per_sec: i64) -> i64 {
        // SAFETY: the limiter lives as long as `self`.
        unsafe { sternpost_swap_rate(self.0, bytes_per_sec) }
    }
}

impl Drop for CompactionRate {
    fn drop(&mut self) {
        // SAFETY: this releases only our reference, which isn't used again.
        unsafe { ffi::rocksdb_ratelimiter_destroy(self.0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_returns_after_it_was_lifted() {
        let rate = CompactionRate::new();
        assert_eq!(rate.swap(BYTES_PER_SEC), 64 << 20);
        assert_eq!(rate.lifted(|| rate.swap(1 << 20)), 4 << 30);
        assert_eq!(rate.swap(1 << 20), 64 << 20);
    }
}
