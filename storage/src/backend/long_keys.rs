//! The memory that long keys take.
//!
//! RocksDB keeps the first and the last key of each table file in memory, in several copies. The longer
//! the keys are, the fewer of them fit into a file. So this memory grows with the square of their length.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};

/// Longer keys count as long. Thousands of files with shorter keys take only a few megabytes.
const SHORT_KEY_BYTES_MAX: usize = 1 << 10;
/// The size of a small file. Keys that compress well count in full, because a flush doesn't gain from
/// that, and their deletion can spread them over such files.
const KEY_BYTES_PER_FILE: u64 = 2 << 20;

// Defined in `long_keys.cc`.
unsafe extern "C" {
    fn sternpost_expect_long_keys(
        options: *mut ffi::rocksdb_options_t,
        cost: extern "C" fn(usize) -> u64,
    );
}

/// Estimates what a row with a key of this length adds to [`crate::ReadHandle::file_key_bytes`]. It is 0
/// unless the key is long.
pub extern "C" fn long_key_cost(key_bytes: usize) -> u64 {
    let bytes = key_bytes as u64;
    if key_bytes > SHORT_KEY_BYTES_MAX {
        2 * bytes * bytes.min(KEY_BYTES_PER_FILE) / KEY_BYTES_PER_FILE
    } else {
        0
    }
}

/// Makes tables record the cost of their keys, and keeps their indexes much smaller than their keys.
/// Must follow the choice of the table format.
pub(super) fn expect_long_keys(options: &mut Options) {
    // SAFETY: the pointer is valid, and the options of the crate always have a block-based table.
    unsafe { sternpost_expect_long_keys(options.as_raw_ptr(), long_key_cost) };
}
