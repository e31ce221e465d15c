//! Frees the space of deleted and replaced rows, in steps whose size doesn't depend on the store's.
//!
//! Tables are merged by RocksDB, a few at a time. A deleted value in a blob file only becomes garbage
//! that way. So the live values of the oldest blob files are copied to a new one, until the files
//! with garbage are gone.

use super::{
    Database,
    files::{Blob, Rewrite, Table},
};
use crate::{
    backend::{DiskUse, FlushPace, Reclaim, compression},
    error::Fault,
    read::DELETION_COPIES,
    schema::Family,
    volume,
};
use rocksdb::properties;
use std::{ffi::CStr, sync::atomic::Ordering};

/// On a roomy volume, `cur` is merged only if at least 1/N of its bytes are in files that overlap
/// older files. After automatic compactions, that share is about 1/10.
const REPLACED_BYTES_DIVISOR: u64 = 4;
/// It is also merged if at least 1/N of its rows are tombstones.
const TOMBSTONE_DIVISOR: u64 = 64;
/// On a roomy volume, garbage in blob files is reclaimed once it exceeds this size and the live values.
const GARBAGE_BYTES_MIN: u64 = 64 << 20;
/// Each flush can leave a blob file. Beyond this number, the files are merged. That copies all values,
/// so it waits until there is a file for every `COPIED_BYTES_PER_FILE` of the store.
pub(super) const SMALL_BLOB_FILES_MAX: u64 = 512;
const COPIED_BYTES_PER_FILE: u64 = 1 << 20;
const NUM_BLOB_FILES: &CStr = c"rocksdb.num-blob-files";
/// Each step for blob files also rewrites a table. So it copies more values if there is space: this
/// fraction of it, up to a limit.
const COPIED_FREE_DIVISOR: u64 = 8;
const COPIED_BYTES_MAX: u64 = 256 << 20;
/// Larger stores have larger tables, so a step may take this fraction of the store more.
const LARGE_TABLES_DIVISOR: u64 = 256;
/// The sizes of two levels may be this much too low.
const ROUNDING_BYTES: u64 = 1 << 20;
/// RocksDB delays a flush that would bring a family close to 20 flushed files.
const FLUSHED_FILES_STALL: u64 = 18;

impl Database {
    /// Implements [`crate::backend::Backend::disk_use`].
    pub(super) fn disk_use(&self, reserve_bytes: u64) -> Result<DiskUse, Fault> {
        let ((blobs, garbage_bytes), file_bytes) = (self.blobs()?, self.file_bytes()?);
        let step_bytes = self.step_bytes + file_bytes / LARGE_TABLES_DIVISOR;
        // A compaction exceeds a step by up to a third, or by the tables at its ends.
        let mut job_bytes = step_bytes * 3 / 2;
        for family in Family::ALL {
            // RocksDB can't divide the merge of flushed files into steps.
            let (levels, base) = (
                self.levels(family)?,
                self.property(family, properties::BASE_LEVEL)?,
            );
            let bytes = |level: u64| levels.get(level as usize).map_or(0, |level| level.1);
            job_bytes = job_bytes.max(bytes(0) + bytes(base) + ROUNDING_BYTES);
        }
        Ok(DiskUse {
            free_bytes: self.free_bytes() + reserve_bytes,
            file_bytes,
            garbage_bytes,
            step_bytes,
            job_bytes: job_bytes.min(file_bytes),
            leased_bytes: DELETION_COPIES * self.attachment_bytes.load(Ordering::Relaxed),
            is_compacting: self.is_ingesting.load(Ordering::Relaxed)
                || self.sum(&Family::ALL, properties::COMPACTION_PENDING)? > 0
                || self.property(Family::Log, properties::NUM_RUNNING_COMPACTIONS)? > 0,
            needs_reserve: self.has_hidden_limit.load(Ordering::Relaxed),
            needs_reclaim: garbage_bytes >= GARBAGE_BYTES_MIN.max(blobs / 2)
                || self.has_many_blob_files()?
                || compression::is_converting(self.db.path()),
        })
    }

    pub(super) fn free_bytes(&self) -> u64 {
        volume::free_bytes(self.db.path()).unwrap_or(volume::UNLIMITED_BYTES)
    }

    /// Fails if a flush would wait for a compaction that has no space.
    pub(super) fn check_flush_ends(&self) -> Result<(), Fault> {
        for family in Family::ALL {
            if self.flushed_files(family)? >= FLUSHED_FILES_STALL
                && let disk = self.disk_use(0)?
                && disk.free_bytes < disk.job_bytes
            {
                let (path, mebibytes) = (self.db.path().display(), disk.job_bytes >> 20);
                return Err(Fault::DiskFull(format!(
                    "a compaction in {path} needs {mebibytes} MiB"
                )));
            }
        }
        Ok(())
    }

    /// The number and the size of the tables in each level. Sizes are rounded to MiB.
    pub(super) fn levels(&self, family: Family) -> Result<Vec<(u64, u64)>, Fault> {
        let text = self
            .db
            .property_value_cf(self.family(family), properties::LEVELSTATS);
        let text = text.map_err(|error| self.fault(error))?.unwrap_or_default();
        let level = |line: &str| {
            let mut numbers = line.split_whitespace().skip(1).map(str::parse::<u64>);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()? << 20))
        };
        Ok(text.lines().filter_map(level).collect())
    }

    fn file_bytes(&self) -> Result<u64, Fault> {
        Ok(self.sum(&Family::ALL, properties::LIVE_SST_FILES_SIZE)? + self.blobs()?.0)
    }

    fn has_many_blob_files(&self) -> Result<bool, Fault> {
        let files_max = SMALL_BLOB_FILES_MAX.max(self.file_bytes()? / COPIED_BYTES_PER_FILE);
        Ok(self.property(Family::Log, NUM_BLOB_FILES)? > files_max)
    }

    /// Implements [`crate::backend::Backend::reclaim`].
    pub(super) fn reclaim(&self, goal: Reclaim, pace: FlushPace) -> Result<(), Fault> {
        let is_cramped = self.free_bytes() < 2 * self.file_bytes()?;
        let work = || match goal {
            Reclaim::History => self.drop_tombstones(Family::Log, |table| table.tombstones > 0),
            Reclaim::Garbage { tolerated_bytes } => self.drop_garbage(tolerated_bytes, is_cramped),
            Reclaim::Compress => self.compress(),
        };
        self.disk_rate.rewriting(pace, work)
    }

    /// The steps that free the most space for the least come first. If one doesn't fit, the later ones
    /// may still free space for the next attempt.
    fn drop_garbage(&self, tolerated_bytes: u64, is_cramped: bool) -> Result<(), Fault> {
        let merge = |family| self.drop_tombstones(family, |_| true);
        let history = merge(Family::Log);
        let blobs = self.copy_blobs(if self.has_many_blob_files()? {
            u64::MAX
        } else {
            last_to_copy(&self.files(Family::Log)?.blobs, tolerated_bytes)
        });
        let current = if is_cramped || self.cur_has_garbage()? {
            merge(Family::Cur)
        } else {
            Ok(())
        };
        let (versions, meta) = (merge(Family::Ver), merge(Family::Meta));
        history.and(blobs).and(current).and(versions).and(meta)?;
        if compression::is_converting(self.db.path()) {
            self.compress()?;
            if !self.is_stopped() {
                compression::end_conversion(self.db.path())?;
            }
        }
        Ok(())
    }

    fn cur_has_garbage(&self) -> Result<bool, Fault> {
        let bytes = self.property(Family::Cur, properties::LIVE_SST_FILES_SIZE)?;
        let live = self.property(Family::Cur, properties::ESTIMATE_LIVE_DATA_SIZE)?;
        let tables = self.files(Family::Cur)?.tables;
        let sum = |count: fn(&Table) -> u64| tables.iter().map(|it| count(&it.0)).sum::<u64>();
        // However few they are, deleted long keys can be the reason why others are refused.
        let has_long_keys = |table: &Table| table.tombstones > 0 && table.key_cost > 0;
        Ok(tables.iter().any(|it| has_long_keys(&it.0))
            || bytes.saturating_sub(live) * REPLACED_BYTES_DIVISOR >= bytes
            || sum(|table| table.tombstones) * TOMBSTONE_DIVISOR >= sum(|table| table.rows))
    }

    /// Merges the selected tables into the last level.
    fn drop_tombstones(&self, family: Family, select: fn(&Table) -> bool) -> Result<(), Fault> {
        if let Some(range) = self.files(family)?.range_of(select) {
            self.compact(family, &range, Rewrite::Overlapping)?;
        }
        // Tombstones remain if a snapshot pinned them during an earlier compaction, or if a table
        // was moved down without being rewritten.
        for (table, range) in &self.files(family)?.tables {
            if table.is_in_last_level && table.tombstones > 0 {
                self.compact(family, range, Rewrite::Tables)?;
            }
        }
        Ok(())
    }

    /// Writes the whole history anew, with the current options.
    fn compress(&self) -> Result<(), Fault> {
        self.copy_blobs(u64::MAX)?;
        let range = self.files(Family::Log)?.range_of(|_| true);
        range.map_or(Ok(()), |range| {
            self.compact(Family::Log, &range, Rewrite::Tables)
        })
    }

    /// Copies the live values of the existing blob files up to the number `last`.
    fn copy_blobs(&self, mut last: u64) -> Result<(), Fault> {
        while !self.is_stopped() {
            let files = self.files(Family::Log)?;
            last = last.min(files.blobs.last().map_or(0, |newest| newest.number));
            let due = &files.blobs[..files.blobs.partition_point(|blob| blob.number <= last)];
            let linked = |blob: &Blob| {
                files
                    .tables
                    .iter()
                    .find(|it| it.0.oldest_blob == blob.number)
            };
            let Some((table, range)) = due.first().and_then(linked) else {
                break;
            };
            let free = self.free_bytes();
            let bytes_max = (free / COPIED_FREE_DIVISOR).min(COPIED_BYTES_MAX);
            let (count, bytes) = next_to_copy(due, bytes_max.max(self.step_bytes));
            if free < bytes + table.bytes {
                return Err(Fault::DiskFull(format!(
                    "rewriting a .blob file needs {} MiB of free space, but {} has {} MiB",
                    (bytes + table.bytes).div_ceil(1 << 20),
                    self.db.path().display(),
                    free >> 20
                )));
            }
            // RocksDB rounds the number of files down.
            let share = ((count as f64 + 0.5) / files.blobs.len() as f64).min(1.0);
            self.compact(Family::Log, range, Rewrite::OldestBlobs(share))?;
        }
        Ok(())
    }

    fn is_stopped(&self) -> bool {
        self.has_stopped_compacting.load(Ordering::SeqCst)
    }
}

/// The number of the newest file that must go, so that at most `tolerated_bytes` of garbage remain.
fn last_to_copy(blobs: &[Blob], tolerated_bytes: u64) -> u64 {
    let mut garbage = 0;
    let last = blobs.iter().rev().find(|blob| {
        garbage += blob.garbage_bytes;
        garbage > tolerated_bytes
    });
    last.map_or(0, |blob| blob.number)
}

/// How many of the first files, at least one, have live values of up to `bytes_max`, and their size.
fn next_to_copy(blobs: &[Blob], bytes_max: u64) -> (usize, u64) {
    let (mut count, mut bytes) = (0, 0);
    for live in blobs
        .iter()
        .map(|blob| blob.bytes.saturating_sub(blob.garbage_bytes))
    {
        if count > 0 && bytes + live > bytes_max {
            break;
        }
        (count, bytes) = (count + 1, bytes + live);
    }
    (count, bytes)
}
