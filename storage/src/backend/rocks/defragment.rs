//! Reclaims the space of deleted rows on request.
//!
//! A defragmentation is faster the fewer files it reads, and a large store is read at a limited rate.
//! A defragmentation removes all garbage from the three column families that count towards the
//! quota. `meta` is small and is always rewritten. `log` (the history of events) and `ver` (the
//! index of older versions) are rewritten only if they contain garbage. The fourth family, `cur`
//! (the current version of each key), doesn't count towards the quota, and is rewritten only if
//! much of it is garbage.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

use super::{Database, fault};
use crate::{
    backend::{
        free_bytes,
        rocks_options::{BACKGROUND_JOBS, TARGET_FILE_BYTES},
    },
    error::Fault,
    schema::Family,
};
use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef as _, AsRawPtr as _, BottommostLevelCompaction, properties};
use std::{
    ffi::{CStr, CString},
    ptr::{null, null_mut},
    sync::atomic::Ordering,
    thread,
};

/// `cur` is rewritten if at least 1/N of its bytes are in files that overlap older files, where N
/// is this constant. After automatic compactions, that share is about 1/10.
const REPLACED_BYTES_DIVISOR: u64 = 4;
/// `cur` is also rewritten if at least 1/N of its rows are tombstones, where N is this constant.
const TOMBSTONE_DIVISOR: u64 = 64;

/// A store with at most this many bytes in files is defragmented without a rate limit, and on
/// several threads. The disk is then busy for a second or two, and scripts wait no longer than for
/// etcd.
const UNTHROTTLED_BYTES_MAX: u64 = 512 << 20;
/// The number of threads for each column family.
const UNTHROTTLED_THREADS: i32 = 2;

/// The minimum amount of garbage in blob files that is worth a rewrite.
pub(super) const DEAD_BLOBS_MIN: u64 = 64 << 20;
/// Each flush can leave a blob file. Beyond this number, the files are merged. That rewrites the whole
/// history, so it waits until there is a file for every `REWRITTEN_BYTES_PER_FILE` of it.
pub(super) const SMALL_BLOB_FILES_MAX: u64 = 512;
const REWRITTEN_BYTES_PER_FILE: u64 = 1 << 20;
const NUM_BLOB_FILES: &CStr = c"rocksdb.num-blob-files";

/// RocksDB's limit for the tables that one compaction reads.
const COMPACTED_TABLE_BYTES_MAX: u64 = 25 * TARGET_FILE_BYTES;
/// A rewrite of the blob files leaves this fraction of its own size free for writes.
const SPARE_SPACE_DIVISOR: u64 = 4;

/// The number of rows in the files of a family.
struct RowCounts {
    all: u64,
    tombstones: u64,
}

impl Database {
    /// Rewrites the files that contain garbage.
    pub(super) fn defragment(&self) -> Result<(), Fault> {
        let bytes = self.sum(&Family::ALL, properties::LIVE_SST_FILES_SIZE)? + self.blobs()?.0;
        let defragment = || {
            if bytes <= UNTHROTTLED_BYTES_MAX {
                return self.disk_rate.lifted(|| self.defragment_in_parallel());
            }
            self.defragment_cur(1)?;
            self.defragment_others(1)
        };
        self.with_extra_job(|| self.checked(defragment))
    }

    fn defragment_in_parallel(&self) -> Result<(), Fault> {
        thread::scope(|scope| {
            let cur = || self.defragment_cur(UNTHROTTLED_THREADS);
            let helper = thread::Builder::new().spawn_scoped(scope, cur);
            self.defragment_others(UNTHROTTLED_THREADS)?;
            match helper {
                Ok(helper) => helper.join().expect("a compaction does not panic"),
                Err(_) => cur(),
            }
        })
    }

    fn defragment_cur(&self, threads: i32) -> Result<(), Fault> {
        if self.cur_needs_rewrite()? {
            self.rewrite(Family::Cur, threads);
        }
        Ok(())
    }

    fn defragment_others(&self, threads: i32) -> Result<(), Fault> {
        self.drop_tombstones(Family::Ver, threads)?;
        self.rewrite(Family::Meta, threads);
        self.defragment_log(threads)
    }

    fn defragment_log(&self, threads: i32) -> Result<(), Fault> {
        let (blobs, dead_blobs) = self.blobs()?;
        let may_have_garbage = dead_blobs > 0 || self.row_counts(Family::Log)?.tombstones > 0;
        let is_wanted = blobs > 0 && (may_have_garbage || self.needs_dense_rewrite()?);
        if is_wanted && self.check_space_for_rewrite().is_ok() {
            return self.rewrite_large_values(threads);
        }
        // This needs little space. Afterwards, deleted values no longer count as live.
        self.drop_tombstones(Family::Log, threads)?;
        if self.blobs()?.1 > 0 {
            self.check_space_for_rewrite()?;
            self.rewrite_large_values(threads)?;
        }
        Ok(())
    }

    /// Fails unless the disk has space for a copy of all live large values. The old files may be
    /// deleted only at the end, and a rewrite that filled the disk would block writes.
    fn check_space_for_rewrite(&self) -> Result<(), Fault> {
        let (blobs, dead_blobs) = self.blobs()?;
        let tables = self.property(Family::Log, properties::LIVE_SST_FILES_SIZE)?;
        let copied = blobs - dead_blobs + tables.min(COMPACTED_TABLE_BYTES_MAX);
        let needed = copied + copied / SPARE_SPACE_DIVISOR;
        match free_bytes(self.db.path()) {
            Some(free) if free < needed => Err(Fault::DiskFull(format!(
                "rewriting the .blob files needs {} MiB of free space, but {} has {} MiB",
                needed.div_ceil(1 << 20),
                self.db.path().display(),
                free >> 20
            ))),
            _ => Ok(()),
        }
    }

    /// Whether the blob files should be rewritten: half of their content is garbage, there are many
    /// small ones, or a dense history would store their values in less space.
    pub(super) fn needs_blob_gc(&self) -> Result<bool, Fault> {
        let (total, dead) = self.blobs()?;
        let files = self.property(Family::Log, NUM_BLOB_FILES)?;
        let history = total + self.property(Family::Log, properties::LIVE_SST_FILES_SIZE)?;
        Ok(dead >= DEAD_BLOBS_MIN && dead >= total / 2
            || files > SMALL_BLOB_FILES_MAX.max(history / REWRITTEN_BYTES_PER_FILE)
            || total > 0 && self.needs_dense_rewrite()?)
    }

    /// Rewrites `log`, including the blob files that hold its large values.
    pub(super) fn reclaim_large_values(&self) -> Result<(), Fault> {
        self.check_space_for_rewrite()?;
        self.with_extra_job(|| self.rewrite_large_values(1))
    }

    /// Runs `compact`, and fails if RocksDB has counted a background error in the meantime. This
    /// check is needed because manual compactions don't return their errors.
    fn checked(&self, compact: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
        let errors_before = self.background_errors()?;
        compact()?;
        if self.background_errors()? > errors_before {
            let log = self.db.path().join("LOG");
            let text = format!("compaction of the data files failed; see {}", log.display());
            return Err(Fault::Backend(text));
        }
        Ok(())
    }

    /// RocksDB counts background errors for the whole database, under its default family.
    fn background_errors(&self) -> Result<Option<u64>, Fault> {
        let errors = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        errors.map_err(fault)
    }

    /// Lets RocksDB run one more compaction during `compact`. It counts manual compactions towards
    /// its limit, and one of them can take minutes. Without automatic ones, flushed files would pile
    /// up until RocksDB stalls all writes.
    pub(super) fn with_extra_job<T>(&self, compact: impl FnOnce() -> T) -> T {
        self.set_background_jobs(BACKGROUND_JOBS + 1);
        let result = compact();
        self.set_background_jobs(BACKGROUND_JOBS);
        result
    }

    /// The `rocksdb` crate has no method for this. Errors are ignored, because RocksDB applies the
    /// option even if it then fails to save it.
    fn set_background_jobs(&self, jobs: i32) {
        let jobs = CString::new(jobs.to_string()).expect("digits aren't zero bytes");
        let (names, values) = ([c"max_background_jobs".as_ptr()], [jobs.as_ptr()]);
        let mut error = null_mut();
        // SAFETY: `self` keeps the database open, and each array has one string that outlives the
        // call. The call sets `error` to a string that the caller must free, or leaves it null.
        unsafe {
            let db = self.db.as_raw_ptr();
            ffi::rocksdb_set_db_options(db, 1, names.as_ptr(), values.as_ptr(), &raw mut error);
            ffi::rocksdb_free(error.cast());
        }
    }

    fn cur_needs_rewrite(&self) -> Result<bool, Fault> {
        let bytes = self.property(Family::Cur, properties::LIVE_SST_FILES_SIZE)?;
        let live = self.property(Family::Cur, properties::ESTIMATE_LIVE_DATA_SIZE)?;
        let rows = self.row_counts(Family::Cur)?;
        Ok(bytes.saturating_sub(live) * REPLACED_BYTES_DIVISOR >= bytes
            || rows.tombstones * TOMBSTONE_DIVISOR >= rows.all)
    }

    /// Drops tombstones by merging the newer files with the bottommost files that they overlap.
    /// Meant for families whose rows are never overwritten.
    fn drop_tombstones(&self, family: Family, threads: i32) -> Result<(), Fault> {
        self.compact(family, BottommostLevelCompaction::Skip, threads);
        // Tombstones remain if a snapshot pinned them during an earlier compaction, or if a file
        // was moved down a level without being rewritten.
        if self.row_counts(family)?.tombstones > 0 {
            self.rewrite(family, threads);
        }
        Ok(())
    }

    /// Copies the live large values to new files, so that files with garbage can be deleted.
    fn rewrite_large_values(&self, threads: i32) -> Result<(), Fault> {
        let is_dense = || self.is_history_dense.load(Ordering::Relaxed);
        let was_dense = is_dense();
        let rewritten = self.checked(|| {
            self.set_blob_collection("true")?;
            self.rewrite(Family::Log, threads);
            Ok(())
        });
        // Turn blob garbage collection off again, also after an error. Otherwise every compaction
        // would copy all the large values that it comes across.
        rewritten.and(self.set_blob_collection("false"))?;
        if was_dense && is_dense() && !self.has_stopped_compacting.load(Ordering::SeqCst) {
            // If this fails, the rewrite is merely repeated.
            let _ = self.mark_blobs_dense(true);
        }
        Ok(())
    }

    fn set_blob_collection(&self, enabled: &str) -> Result<(), Fault> {
        self.set_options(
            Family::Log,
            &[
                ("enable_blob_garbage_collection", enabled),
                ("blob_garbage_collection_age_cutoff", "1.0"),
            ],
        )
    }

    /// Rewrites all files of a family.
    fn rewrite(&self, family: Family, threads: i32) {
        self.compact(family, BottommostLevelCompaction::ForceOptimized, threads);
    }

    /// Compacts a whole family. The `rocksdb` crate has no method for the number of threads.
    fn compact(&self, family: Family, bottommost: BottommostLevelCompaction, threads: i32) {
        let family = self.family(family).inner();
        // SAFETY: `self` keeps the database and the family open, and the options are freed after
        // their last use. Null keys stand for an unbounded range.
        unsafe {
            let options = ffi::rocksdb_compactoptions_create();
            ffi::rocksdb_compactoptions_set_bottommost_level_compaction(options, bottommost as u8);
            // Automatic compactions continue meanwhile.
            ffi::rocksdb_compactoptions_set_exclusive_manual_compaction(options, 0);
            ffi::rocksdb_compactoptions_set_max_subcompactions(options, threads);
            let db = self.db.as_raw_ptr();
            ffi::rocksdb_compact_range_cf_opt(db, family, options, null(), 0, null(), 0);
            ffi::rocksdb_compactoptions_destroy(options);
        }
    }

    /// Reads the row counts from the properties of all table files. RocksDB's numeric properties
    /// are not used, because they only sample some of the files.
    fn row_counts(&self, family: Family) -> Result<RowCounts, Fault> {
        let text = self
            .db
            .property_value_cf(self.family(family), properties::AGGREGATED_TABLE_PROPERTIES)
            .map_err(|error| self.fault(error))?
            .unwrap_or_default();
        let count = |name| {
            let mut fields = text.split("; ");
            fields.find_map(|field| field.strip_prefix(name)?.parse().ok())
        };
        // The counts are missing if a file is unreadable. Default to 1, which triggers a rewrite,
        // and let that rewrite report the error.
        Ok(RowCounts {
            all: count("# entries=").unwrap_or(1),
            tombstones: count("# deletions=").unwrap_or(1),
        })
    }
}

#[cfg(test)]
impl super::Rocks {
    /// The names of the live files that hold the state.
    pub(crate) fn file_names(&self) -> std::collections::BTreeSet<String> {
        let files = self.database.db.live_files().unwrap();
        let has_state = |file: &rocksdb::LiveFile| file.column_family_name != "default";
        let files = files.into_iter().filter(has_state);
        files.map(|file| file.name).collect()
    }
}
