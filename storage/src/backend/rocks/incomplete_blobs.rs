//! Deletes the blob files of jobs that have failed, were cancelled, or were cut off by a crash.
//!
//! RocksDB deletes the other files of such a job, but keeps a blob file without a footer forever. Each
//! can take 256 MiB, and after a failure on a full disk it takes all the space that was left.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, DB, Options};
use std::{collections::BTreeSet, ffi::CStr, fs, path::Path, ptr::null_mut};

// Defined in `incomplete_blobs.cc`.
unsafe extern "C" {
    fn sternpost_delete_abandoned_blobs(options: *mut ffi::rocksdb_options_t);
}

/// Makes a database delete a blob file as soon as a job gives it up.
pub(super) fn delete_when_abandoned(options: &mut Options) {
    // SAFETY: the pointer is valid, and the options own the listener.
    unsafe { sternpost_delete_abandoned_blobs(options.as_raw_ptr()) };
}

/// The numbered blob files in a store's directory before it is opened. No job of this process
/// writes them, because RocksDB gives new files higher numbers.
pub(super) struct EarlierBlobs(Vec<fs::DirEntry>);

impl EarlierBlobs {
    pub(super) fn list(store: &Path) -> Self {
        let is_blob = |entry: &fs::DirEntry| {
            let name = entry.file_name();
            let number = name.to_str().and_then(|it| it.strip_suffix(".blob"));
            number.is_some_and(|it| it.parse::<u64>().is_ok())
        };
        let entries = fs::read_dir(store).into_iter().flatten().flatten();
        Self(entries.filter(is_blob).collect())
    }

    /// Deletes the files that aren't part of the store. After an error, the next start tries again.
    pub(super) fn delete_unused(&self, db: &DB) {
        if !self.0.is_empty()
            && let Some(live) = live_files(db)
        {
            for entry in &self.0 {
                if !live.contains(&*entry.file_name().to_string_lossy()) {
                    let _ = fs::remove_file(entry.path());
                }
            }
        }
    }
}

/// The names of all files of the store. The `rocksdb` crate lists only the tables.
fn live_files(db: &DB) -> Option<BTreeSet<String>> {
    let mut error = null_mut();
    // SAFETY: `db` is open. The call returns a list, or sets `error` to a string that the caller must
    // free. The names are copied before the list is destroyed.
    unsafe {
        let options = ffi::rocksdb_livefiles_storage_info_options_create();
        let files =
            ffi::rocksdb_get_livefiles_storage_info(db.as_raw_ptr(), options, &raw mut error);
        ffi::rocksdb_livefiles_storage_info_options_destroy(options);
        if !error.is_null() {
            ffi::rocksdb_free(error.cast());
            return None;
        }
        let names = (0..ffi::rocksdb_livefiles_storage_info_count(files)).map(|index| {
            let name = ffi::rocksdb_livefiles_storage_info_relative_filename(files, index);
            CStr::from_ptr(name).to_string_lossy().into_owned()
        });
        let names = names.collect();
        ffi::rocksdb_livefiles_storage_info_destroy(files);
        Some(names)
    }
}

#[cfg(test)]
mod tests;
