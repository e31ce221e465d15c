//! The store's ordered key-value engine, which is accessed through three traits. [`Read`] reads a
//! snapshot or the current state, [`Scan`] iterates in key order, and [`Backend`] adds the
//! operations that the writer needs.
//!
//! To the engine, keys and values are opaque bytes. `schema` defines their meaning.

mod batch;
mod checksums;
mod compression;
mod disk_rate;
#[cfg(test)]
mod instrumented;
mod layered;
mod long_keys;
#[cfg(feature = "testing")]
mod memory;
mod open;
mod pace;
mod rocks;
mod rocks_fault;
mod rocks_options;
mod threads;
mod timed;

pub(crate) use batch::WriteBatch;
pub use checksums::verify_file;
pub use disk_rate::FlushPace;
#[cfg(test)]
pub(crate) use instrumented::Instrumented;
pub(crate) use layered::Layered;
pub use long_keys::long_key_cost;
#[cfg(feature = "testing")]
pub(crate) use memory::Memory;
#[cfg(feature = "testing")]
pub(crate) use memory::ROWS;
pub(crate) use open::{open, open_read_only};
pub use pace::{DiskPace, Job};
#[cfg(test)]
pub(crate) use rocks::Rocks;
pub use threads::read_on_threads;
pub(crate) use timed::Timed;

use crate::{
    error::Fault,
    schema::{
        Family,
        rows::{Header, LOG_KEY_BYTES},
    },
    volume::Reserve,
};
use std::{path::Path, sync::Arc};

/// A consistent state of the four column families.
pub(crate) trait Read: Send + Sync {
    /// Passes the value of `key` to `found`, without copying it. Returns whether the key exists.
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault>;

    /// Like [`Self::get`], for a row of `log` that a row of this state refers to. It may come from a
    /// cache that doesn't know which rows this state contains.
    fn get_referenced(
        &self,
        key: &[u8; LOG_KEY_BYTES],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Fault> {
        self.get(Family::Log, key, found)
    }

    /// The cache of [`Self::get_referenced`], if there is one.
    fn prefetcher(&self) -> Option<&dyn Prefetch> {
        None
    }

    /// The header (revisions, version and lease) of a key's current version, if it is cached.
    /// `None` means that the caller has to look the key up.
    fn cached_header(&self, _key: &[u8]) -> Option<Header> {
        None
    }

    /// Returns a scan of the keys in `[from, until)`, positioned at the first key. If `until` is
    /// `None`, there is no upper bound.
    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault>;

    /// Like [`Self::scan`], but the scan may stop after about `deleted_max`
    /// consecutive deleted rows. If it does, [`Scan::hit_limit`] returns true.
    fn scan_limited<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
        _deleted_max: u64,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.scan(family, from, until)
    }

    /// Like [`Self::scan`], but doesn't evict other data from the block cache. Use it for a single
    /// pass over all data.
    fn scan_uncached<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.scan(family, from, until)
    }

    /// Whether reads have stopped early at a limit, so that their results must not be kept.
    fn has_skipped_rows(&self) -> bool {
        false
    }

    /// Verifies the checksums of all files except blob files, which hold the
    /// large values. A large value is verified when it is read.
    fn verify_files(&self) -> Result<(), Fault> {
        Ok(())
    }
}

/// A cache of rows of `log`.
pub(crate) trait Prefetch {
    /// Reads these rows concurrently, or as many of the first ones as are likely to stay cached.
    /// Errors are left for the read that needs the row.
    fn prefetch(&self, keys: &[[u8; LOG_KEY_BYTES]]);
}

/// A state whose scans all use [`Read::scan_uncached`].
pub(crate) struct Uncached<'r>(pub &'r dyn Read);

impl Read for Uncached<'_> {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        self.0.get(family, key, found)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.0.scan_uncached(family, from, until)
    }
}

/// An iterator over rows. It can't seek to a key that is lower than its start key.
pub(crate) trait Scan {
    /// The current row; `None` at the end.
    fn item(&self) -> Option<(&[u8], &[u8])>;

    /// Advances to the next row.
    fn advance(&mut self) -> Result<(), Fault>;

    /// Moves to the first row at or after `key`.
    fn seek(&mut self, key: &[u8]) -> Result<(), Fault>;

    /// Whether the scan has stopped before the last row, as [`Read::scan_limited`] permits.
    fn hit_limit(&self) -> bool {
        false
    }
}

/// The engine. Reads return the latest written state.
pub(crate) trait Backend: Read {
    /// Returns a snapshot of the current state.
    fn snapshot(&self) -> Arc<dyn Read>;

    /// Writes the whole batch atomically. A crash before the next flush may
    /// lose the batch, but then all later batches are lost too.
    fn write(&self, batch: &WriteBatch) -> Result<(), Fault>;

    /// Like [`Self::write`], but doesn't wait: writes nothing and returns false
    /// if the engine delays writes or the disk is full.
    fn try_write(&self, batch: &WriteBatch) -> Result<bool, Fault>;

    /// Begins a write that is too large for memory. `None` if the engine keeps its rows there anyway.
    fn stage(&self) -> Option<Box<dyn StagedWrite>> {
        None
    }

    /// Makes all writes before this call durable.
    fn flush_at(&self, pace: FlushPace) -> Result<(), Fault>;

    /// Flushes at full pace.
    fn flush(&self) -> Result<(), Fault> {
        self.flush_at(FlushPace::Full)
    }

    /// Tells the engine whether more rows of the history are about to be deleted, so that it needn't
    /// rewrite their files yet. Must be called again after each flush.
    fn defer_rewrites(&self, _is_wanted: bool) -> Result<(), Fault> {
        Ok(())
    }

    /// Rewrites files, a few at a time. Returns [`Fault::DiskFull`] if a step doesn't fit.
    fn reclaim(&self, _goal: Reclaim, _pace: FlushPace) -> Result<(), Fault> {
        Ok(())
    }

    /// Cancels all file rewrites and rejects new ones.
    fn stop_compacting(&self) {}

    /// Measures the files and their volume. `None` if there are none.
    fn disk_use(&self) -> Result<Option<(DiskUse, Reserve)>, Fault> {
        Ok(None)
    }

    /// Returns the sizes of the data and the files.
    fn sizes(&self) -> Result<EngineSizes, Fault>;

    /// The memory that the engine's caches hold.
    fn cache_use(&self) -> CacheUse {
        CacheUse::default()
    }

    /// See [`crate::ReadHandle::file_key_bytes`].
    fn file_key_bytes(&self) -> Result<u64, Fault> {
        Ok(0)
    }

    /// See [`crate::ReadHandle::resize_caches`].
    fn resize_caches(&self, _block_bytes: usize, _value_bytes: usize) {}

    /// Bytes written since the last explicit flush. May be slightly too high.
    fn unflushed_bytes(&self) -> u64;

    /// Whether the engine will soon flush on its own, at full pace.
    fn is_nearly_full(&self) -> bool {
        false
    }

    /// Roughly how many replaced and deleted rows scans have passed in memory since the last flush.
    /// A flush would spare later scans that work.
    fn skipped_rows(&self) -> u64 {
        0
    }

    /// Whether the engine delays or blocks writes.
    fn write_stalled(&self) -> bool;

    /// Creates an independent store in `dir`, which must not exist. It contains
    /// everything that was written before the call, and possibly later writes.
    /// Immutable files are shared with this store instead of copied.
    fn checkpoint(&self, dir: &Path) -> Result<(), Fault>;

    /// The number of snapshots that are in use.
    fn snapshots_held(&self) -> usize;
}

/// A write whose rows are collected in files. Until it is committed, readers don't see them, and a
/// crash drops them. After [`Fault::DiskFull`], a call may be repeated.
pub(crate) trait StagedWrite: Send {
    /// Adds rows, which replace earlier ones with the same keys.
    fn add(&mut self, batch: &WriteBatch) -> Result<(), Fault>;

    /// Writes all rows atomically, and makes them and all earlier writes durable.
    fn commit(&mut self) -> Result<(), Fault>;
}

/// The memory of a store's caches, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheUse {
    /// Blocks of the table files, with their indexes and filters.
    pub block_bytes: u64,
    /// Values that ranges have read from the history.
    pub value_bytes: u64,
    /// Rows that are not flushed yet.
    pub memtable_bytes: u64,
}

/// The purpose of a rewrite of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reclaim {
    /// Drop the deleted rows of the history, so that they no longer count as data.
    History,
    /// Free the space of all deleted and replaced rows. Blob files may keep this much garbage.
    Garbage { tolerated_bytes: u64 },
    /// Give all files of the history the store's compression.
    Compress,
}

/// The disk space of a store, and the space that its background work needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUse {
    /// The free space of the volume, including the reserve.
    pub free_bytes: u64,
    /// The size of the live files.
    pub file_bytes: u64,
    /// The part of `file_bytes` that deleted values take in blob files.
    pub garbage_bytes: u64,
    /// The size of the steps in which files are rewritten.
    pub step_bytes: u64,
    /// The space that the largest compaction of the present files may need.
    pub job_bytes: u64,
    /// The space that the deletion of all keys with a lease would take.
    pub leased_bytes: u64,
    /// Whether a compaction is running or due, or the files of a large write are being staged.
    pub is_compacting: bool,
    /// Whether a large write needs the reserve, whatever `free_bytes` says.
    pub needs_reserve: bool,
    /// Whether the files should be rewritten, however much space is free.
    pub needs_reclaim: bool,
}

/// The sizes that an engine reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EngineSizes {
    /// Live bytes of the data that etcd keeps in its file: the history, leases, users and roles.
    /// Indexes don't count, because etcd keeps them in memory.
    pub data_bytes: u64,
    /// An estimate of `data_bytes` without the deleted rows.
    pub data_in_use_bytes: u64,
    /// Live bytes of the column family `cur` (a copy of each key's current version), including
    /// memtables.
    pub current_copy_bytes: u64,
    /// The total size of all files.
    pub disk_bytes: u64,
}

/// Returns the first key after all keys that start with `prefix`; `None` if there is none.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Reads a value into a new buffer.
pub(crate) fn get_owned(
    read: &dyn Read,
    family: Family,
    key: &[u8],
) -> Result<Option<Vec<u8>>, Fault> {
    let mut value = None;
    read.get(family, key, &mut |bytes| value = Some(bytes.to_vec()))?;
    Ok(value)
}

#[cfg(test)]
mod tests;
