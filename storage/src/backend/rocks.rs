//! The RocksDB engine.
//!
//! RocksDB's write-ahead log is disabled, because the raft log is replayed
//! after a crash. A crash rolls all column families back to the same point, the
//! last flush.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

mod caches;
mod deferral;
mod file_keys;
mod files;
mod incomplete_blobs;
mod ingestion;
mod manifest;
mod reclaim;
mod recovery;
mod scan;

pub(super) use deferral::FLUSHED_FILES_MAX;

use super::{
    Backend, CacheUse, DiskUse, EngineSizes, FlushPace, Prefetch, Read, Reclaim, Scan, StagedWrite,
    WriteBatch, compression,
    disk_rate::DiskRate,
    long_key_cost,
    rocks_fault::{check_current, fault, fault_in},
    rocks_options::{self, Layout},
};
use crate::{
    error::Fault,
    options::StorageOptions,
    schema::{Family, meta, rows::LOG_KEY_BYTES},
    volume::{self, Reserve},
};
use caches::Caches;
use incomplete_blobs::EarlierBlobs;
use librocksdb_sys as ffi;
use rocksdb::{
    AsRawPtr as _, ColumnFamily, ColumnFamilyDescriptor, DB, DBPinnableSlice, ErrorKind,
    FlushOptions, Options, Range, ReadOptions, Snapshot, WriteOptions, checkpoint::Checkpoint,
    properties,
};
use std::{
    ffi::CStr,
    path::Path,
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// The on-disk engine. Clones share the database.
#[derive(Clone)]
pub(crate) struct Rocks {
    database: Arc<Database>,
}

/// The database, with read and write options that are reused across calls.
struct Database {
    db: DB,
    disk_rate: Arc<DiskRate>,
    caches: Caches,
    write_options: WriteOptions,
    /// With these options, a write fails instead of waiting.
    try_write_options: WriteOptions,
    read_options: ReadOptions,
    /// Bytes written since the last explicit flush. RocksDB's automatic flushes
    /// aren't subtracted, so the number may be too high.
    unflushed_bytes: AtomicU64,
    file_keys: file_keys::FileKeys,
    /// See [`StorageOptions::write_buffer_bytes`].
    write_buffer_bytes: usize,
    /// See [`Backend::skipped_rows`].
    skipped_rows: AtomicU64,
    /// The size of the leases, users and roles in the files, as of the last flush or rewrite.
    record_bytes: AtomicU64,
    /// Likewise, the size of the rows that attach keys to leases.
    attachment_bytes: AtomicU64,
    recovery: RwLock<recovery::Attempts>,
    /// Whether manual compactions are cancelled.
    has_stopped_compacting: AtomicBool,
    /// Whether the automatic compactions of `log` and `ver` may be off.
    defers_rewrites: AtomicBool,
    /// Whether a large write is being staged, which needs the space of the reserve.
    is_ingesting: AtomicBool,
    /// Whether that write has met a limit that the free space doesn't show: a user's quota, or the
    /// number of inodes.
    has_hidden_limit: AtomicBool,
    /// The size of the steps in which files are rewritten.
    step_bytes: u64,
}

impl Rocks {
    /// Opens or creates the database.
    pub(crate) fn open(options: &StorageOptions) -> Result<Self, Fault> {
        std::fs::create_dir_all(&options.path).map_err(|error| {
            Fault::Backend(format!("creating {}: {error}", options.path.display()))
        })?;
        check_current(&options.path)?;
        // First, because they may have taken the space that opening needs.
        ingestion::delete_staged_files(&options.path);
        Reserve::of(&options.path).release_for_start();
        let earlier_blobs = EarlierBlobs::list(&options.path);
        let rocks = Self::open_with(options, |db_options, families| {
            DB::open_cf_descriptors(db_options, &options.path, families)
        });
        // A user's disk quota doesn't show as free space, so the next attempt gets the reserve.
        let rocks = rocks.inspect_err(|_| Reserve::of(&options.path).release(0))?;
        earlier_blobs.delete_unused(&rocks.database.db);
        Ok(rocks)
    }

    /// Opens an existing database read-only. RocksDB still writes its info log (`LOG`).
    pub(crate) fn open_read_only(options: &StorageOptions) -> Result<Self, Fault> {
        Self::open_with(options, |db_options, families| {
            DB::open_cf_descriptors_read_only(db_options, &options.path, families, false)
        })
    }

    fn open_with(
        options: &StorageOptions,
        open: impl FnOnce(&Options, Vec<ColumnFamilyDescriptor>) -> Result<DB, rocksdb::Error>,
    ) -> Result<Self, Fault> {
        manifest::check(&options.path)?;
        let caches = Caches::new(options);
        let disk_rate = DiskRate::new(options.pace.clone());
        let mut db_options = rocks_options::database(options, &disk_rate);
        db_options.set_write_buffer_manager(&caches.memtables);
        incomplete_blobs::delete_when_abandoned(&mut db_options);
        files::add_listeners(&mut db_options);
        let compression = compression::choose(&options.path, options.compression)?;
        let layout = Layout::new(compression, volume::total_bytes(&options.path));
        let db = open(
            &db_options,
            rocks_options::families(options, layout, &caches.blocks),
        )
        .map_err(|error| fault_in(&options.path, error))?;
        let [write_options, try_write_options] = [false, true].map(|fails| {
            let mut options = WriteOptions::default();
            options.disable_wal(true);
            options.set_no_slowdown(fails);
            options
        });
        let database = Database {
            db,
            disk_rate,
            caches,
            write_options,
            try_write_options,
            read_options: ReadOptions::default(),
            unflushed_bytes: AtomicU64::new(0),
            file_keys: file_keys::FileKeys::default(),
            write_buffer_bytes: options.write_buffer_bytes,
            skipped_rows: AtomicU64::new(0),
            record_bytes: AtomicU64::new(0),
            attachment_bytes: AtomicU64::new(0),
            recovery: RwLock::default(),
            has_stopped_compacting: AtomicBool::new(false),
            defers_rewrites: AtomicBool::new(false),
            is_ingesting: AtomicBool::new(false),
            has_hidden_limit: AtomicBool::new(false),
            step_bytes: layout.step_bytes,
        };
        database.measure_files();
        Ok(Self {
            database: Arc::new(database),
        })
    }
}

impl Database {
    fn family(&self, family: Family) -> &ColumnFamily {
        self.db
            .cf_handle(family.name())
            .expect("every family was opened")
    }

    /// Converts the error of a write or flush. The error may stem from an earlier failure of a
    /// background job.
    fn fault(&self, error: rocksdb::Error) -> Fault {
        fault_in(self.db.path(), error)
    }

    fn write(&self, batch: &WriteBatch, options: &WriteOptions) -> Result<(), rocksdb::Error> {
        // RocksDB's batch has a header of 12 bytes, and each row needs a few extra bytes for the
        // lengths of its key and value.
        let mut rocks_batch =
            rocksdb::WriteBatch::with_capacity_bytes(12 + batch.bytes() + batch.len() * 8);
        let mut key_cost = 0;
        for family in Family::ALL {
            let handle = self.family(family);
            // In key order, each insert into the memtable starts near its place
            // (`rocks_options::INSERT_FROM_LAST_ROW`).
            for operation in batch.sorted(family) {
                key_cost += long_key_cost(operation.key.len());
                match operation.value {
                    Some(value) => rocks_batch.put_cf(handle, operation.key, value),
                    None => rocks_batch.delete_cf(handle, operation.key),
                }
            }
        }
        self.disk_rate.pace.count_written(batch.bytes());
        self.db.write_opt(rocks_batch, options)?;
        self.caches.forget_deleted(batch);
        let bytes = batch.bytes() + batch.len() * MEMTABLE_ROW_BYTES;
        self.unflushed_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        (self.file_keys.unflushed).fetch_add(key_cost, Ordering::SeqCst);
        Ok(())
    }

    fn get(
        &self,
        options: &ReadOptions,
        family: Family,
        key: &[u8],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Fault> {
        let value: Option<DBPinnableSlice<'_>> = self
            .db
            .get_pinned_cf_opt(self.family(family), key, options)
            .map_err(|error| self.fault(error))?;
        if let Some(value) = &value {
            found(value);
        }
        Ok(value.is_some())
    }

    fn scan<'a>(
        &'a self,
        mut options: ReadOptions,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        // With bounds on both sides, the iterator doesn't read the tombstones of adjacent ranges.
        options.set_iterate_lower_bound(from);
        if let Some(until) = until {
            options.set_iterate_upper_bound(until);
        }
        let iterator = self.db.raw_iterator_cf_opt(self.family(family), options);
        Ok(Box::new(scan::RocksScan::new(self, iterator, from)?))
    }

    /// Changes options of a family. RocksDB writes and syncs a file on every call.
    fn set_options(&self, family: Family, options: &[(&str, &str)]) -> Result<(), Fault> {
        self.db
            .set_options_cf(self.family(family), options)
            .map_err(|error| self.fault(error))
    }

    fn property(&self, family: Family, name: &CStr) -> Result<u64, Fault> {
        let value = self
            .db
            .property_int_value_cf(self.family(family), name)
            .map_err(fault)?;
        Ok(value.unwrap_or(0))
    }

    fn sum(&self, families: &[Family], name: &CStr) -> Result<u64, Fault> {
        families
            .iter()
            .try_fold(0, |sum, &family| Ok(sum + self.property(family, name)?))
    }

    fn measure_files(&self) {
        // The rows of `meta` before the leases are indexes, or very few.
        let ranges = [
            Range::new(&[meta::LEASE_KEY], &[meta::LEASE]),
            Range::new(&[meta::LEASE], &[u8::MAX]),
        ];
        let meta = self.family(Family::Meta);
        let sizes = self.db.get_approximate_sizes_cf(meta, &ranges);
        self.attachment_bytes.store(sizes[0], Ordering::Relaxed);
        self.record_bytes.store(sizes[1], Ordering::Relaxed);
        let flushed = Family::ALL.map(|family| self.flushed_files(family).unwrap_or(0));
        self.disk_rate
            .set_flushed_files(flushed.into_iter().fold(0, u64::max));
    }

    /// Returns the total size of the blob files, which hold the large values, and the number of
    /// bytes of garbage in those files.
    fn blobs(&self) -> Result<(u64, u64), Fault> {
        let total = self.property(Family::Log, LIVE_BLOB_FILE_SIZE)?;
        let dead = self.property(Family::Log, LIVE_BLOB_FILE_GARBAGE_SIZE)?;
        Ok((total, dead.min(total)))
    }
}

impl Read for Rocks {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        self.database
            .get(&self.database.read_options, family, key, found)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.scan_limited(family, from, until, 0)
    }

    fn scan_limited<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
        deleted_max: u64,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let mut options = ReadOptions::default();
        options.set_max_skippable_internal_keys(deleted_max);
        self.database.scan(options, family, from, until)
    }

    fn verify_files(&self) -> Result<(), Fault> {
        let mut error = std::ptr::null_mut();
        // SAFETY: `self` keeps the database open. The call sets `error` to a
        // string that the caller must free, or leaves it null.
        unsafe {
            ffi::rocksdb_verify_checksum(self.database.db.as_raw_ptr(), &raw mut error);
            self.database.result(error)
        }
    }
}

/// The approximate memory that a row takes in a memtable in addition to its key and value.
const MEMTABLE_ROW_BYTES: usize = 32;

/// A pass over all data reads this much at once, instead of making a system call for each block.
const PASS_READ_BYTES: usize = 64 << 10;

/// Properties that the `rocksdb` crate has no constants for.
const LIVE_BLOB_FILE_SIZE: &CStr = c"rocksdb.live-blob-file-size";
const LIVE_BLOB_FILE_GARBAGE_SIZE: &CStr = c"rocksdb.live-blob-file-garbage-size";
const TOTAL_BLOB_FILE_SIZE: &CStr = c"rocksdb.total-blob-file-size";

/// This fraction of the blob files doesn't count as data. It covers their headers, and the growth of
/// incompressible values in LZ4, which together can exceed etcd's overhead for a value.
const BLOB_OVERHEAD_DIVISOR: u64 = 64;

impl Backend for Rocks {
    fn snapshot(&self) -> Arc<dyn Read> {
        Arc::new(RocksSnapshot::new(self.database.clone()))
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), Fault> {
        let database = &self.database;
        database.resuming(|| database.write(batch, &database.write_options))
    }

    fn try_write(&self, batch: &WriteBatch) -> Result<bool, Fault> {
        let options = &self.database.try_write_options;
        let Err(error) = self.database.write(batch, options) else {
            return Ok(true);
        };
        if error.kind() == ErrorKind::Incomplete {
            return Ok(false);
        }
        match self.database.fault(error) {
            Fault::DiskFull(_) => Ok(false),
            fault => Err(fault),
        }
    }

    fn stage(&self) -> Option<Box<dyn StagedWrite>> {
        Some(Box::new(ingestion::Ingestion::new(self.clone())))
    }

    fn flush_at(&self, pace: FlushPace) -> Result<(), Fault> {
        self.database.check_flush_ends()?;
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families = Family::ALL.map(|family| self.database.family(family));
        let unflushed = [
            &self.database.unflushed_bytes,
            &self.database.file_keys.unflushed,
        ];
        let unflushed = unflushed.map(|counter| (counter, counter.load(Ordering::SeqCst)));
        let flush = || {
            let _running = self.database.running()?;
            self.database.db.flush_cfs_opt(&families, &options)
        };
        self.database
            .disk_rate
            .flushing(pace, || self.database.resuming(flush))?;
        // Writes made during this flush may not be part of it, so subtract only the bytes that were
        // written before the flush. The subtraction saturates at 0, because concurrent flushes may
        // subtract the same bytes twice.
        for (counter, before) in unflushed {
            let subtract = |bytes: u64| Some(bytes.saturating_sub(before));
            let _ = counter.try_update(Ordering::SeqCst, Ordering::SeqCst, subtract);
        }
        self.database.skipped_rows.store(0, Ordering::Relaxed);
        self.database.measure_files();
        Ok(())
    }

    fn defer_rewrites(&self, is_wanted: bool) -> Result<(), Fault> {
        self.database.defer_rewrites(is_wanted)
    }

    fn reclaim(&self, goal: Reclaim, pace: FlushPace) -> Result<(), Fault> {
        let result = self.database.reclaim(goal, pace);
        self.database.measure_files();
        result
    }

    fn disk_use(&self) -> Result<Option<(DiskUse, Reserve)>, Fault> {
        let reserve = Reserve::of(self.database.db.path());
        Ok(Some((self.database.disk_use(reserve.bytes())?, reserve)))
    }

    fn stop_compacting(&self) {
        let has_stopped = &self.database.has_stopped_compacting;
        has_stopped.store(true, Ordering::SeqCst);
        // SAFETY: the database is open for as long as `self` is borrowed.
        unsafe { ffi::rocksdb_disable_manual_compaction(self.database.db.as_raw_ptr()) };
    }

    fn sizes(&self) -> Result<EngineSizes, Fault> {
        let database = &self.database;
        let history = |name| database.property(Family::Log, name);
        let others = history(properties::CUR_SIZE_ALL_MEM_TABLES)?
            + database.record_bytes.load(Ordering::Relaxed);
        // Count only live files, because the total size would include files that are kept only for
        // old snapshots. Garbage in blob files isn't counted, because it is reclaimed
        // automatically.
        let values = database.blobs().map(|(all, garbage)| all - garbage)?;
        let data_bytes = others + history(properties::LIVE_SST_FILES_SIZE)? + values
            - values / BLOB_OVERHEAD_DIVISOR;
        let in_use = others + history(properties::ESTIMATE_LIVE_DATA_SIZE)?;
        Ok(EngineSizes {
            data_bytes,
            data_in_use_bytes: in_use.min(data_bytes),
            current_copy_bytes: database
                .property(Family::Cur, properties::CUR_SIZE_ALL_MEM_TABLES)?
                + database.property(Family::Cur, properties::LIVE_SST_FILES_SIZE)?,
            disk_bytes: database.sum(&Family::ALL, properties::TOTAL_SST_FILES_SIZE)?
                + database.property(Family::Log, TOTAL_BLOB_FILE_SIZE)?,
        })
    }

    fn cache_use(&self) -> CacheUse {
        self.database.caches.used()
    }

    fn file_key_bytes(&self) -> Result<u64, Fault> {
        self.database.file_key_bytes()
    }

    fn resize_caches(&self, block_bytes: usize, value_bytes: usize) {
        self.database.caches.resize(block_bytes, value_bytes);
    }

    fn unflushed_bytes(&self) -> u64 {
        self.database.unflushed_bytes.load(Ordering::Relaxed)
    }

    fn is_nearly_full(&self) -> bool {
        let database = &self.database;
        let is_nearly_full = |family| {
            let full = rocks_options::memtable_bytes(family, database.write_buffer_bytes) as u64;
            let used = database.property(family, properties::CUR_SIZE_ACTIVE_MEM_TABLE);
            used.is_ok_and(|used| used >= full / 4 * 3)
        };
        Family::ALL.into_iter().any(is_nearly_full)
    }

    fn skipped_rows(&self) -> u64 {
        self.database.skipped_rows.load(Ordering::Relaxed)
    }

    fn write_stalled(&self) -> bool {
        let is_nonzero = |name| {
            self.database
                .property(Family::Log, name)
                .is_ok_and(|value| value > 0)
        };
        is_nonzero(properties::IS_WRITE_STOPPED)
            || is_nonzero(properties::ACTUAL_DELAYED_WRITE_RATE)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), Fault> {
        // Without a write-ahead log, recent writes reach the files only after a flush.
        self.flush()?;
        let _running = self.database.running().map_err(fault)?;
        Checkpoint::new(&self.database.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(dir))
            .map_err(fault)
    }

    fn snapshots_held(&self) -> usize {
        Arc::strong_count(&self.database) - 1
    }
}

/// A snapshot that keeps its database open.
struct RocksSnapshot {
    // Fields are dropped in this order. `database` must be the last, because
    // the others point into it.
    read_options: ReadOptions,
    snapshot: Snapshot<'static>,
    database: Arc<Database>,
}

impl RocksSnapshot {
    fn new(database: Arc<Database>) -> Self {
        // SAFETY: the reference points into the allocation that `database`
        // owns. The allocation doesn't move, and it outlives the snapshot,
        // which is dropped first and never moved out of the struct.
        let db: &'static DB = unsafe { &*std::ptr::from_ref(&database.db) };
        let snapshot = db.snapshot();
        let mut read_options = ReadOptions::default();
        read_options.set_snapshot(&snapshot);
        Self {
            read_options,
            snapshot,
            database,
        }
    }
}

impl Read for RocksSnapshot {
    fn get_referenced(
        &self,
        key: &[u8; LOG_KEY_BYTES],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Fault> {
        let cache = &self.database.caches.values;
        if let Some(row) = cache.get(key) {
            found(&row);
            return Ok(true);
        }
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options.fill_cache(self.database.caches.next_miss_keeps_blocks());
        self.database.get(&options, Family::Log, key, &mut |row| {
            cache.insert(*key, row.into());
            found(row);
        })
    }

    fn prefetcher(&self) -> Option<&dyn Prefetch> {
        Some(self)
    }

    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        self.database.get(&self.read_options, family, key, found)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.scan_limited(family, from, until, 0)
    }

    fn scan_limited<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
        deleted_max: u64,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        // RocksDB treats a `deleted_max` of 0 as no limit.
        options.set_max_skippable_internal_keys(deleted_max);
        self.database.scan(options, family, from, until)
    }

    fn scan_uncached<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options.fill_cache(false);
        options.set_readahead_size(PASS_READ_BYTES);
        self.database.scan(options, family, from, until)
    }
}

#[cfg(test)]
mod tests;
