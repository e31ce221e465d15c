//! The options of a store.

use crate::DiskPace;
use std::{path::PathBuf, sync::Arc};

/// The options for opening a store. They must not affect the result of any command.
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// The directory of the RocksDB database, created if missing.
    pub path: PathBuf,
    /// The size of the block cache, which all column families share.
    pub block_cache_bytes: usize,
    /// The size of the cache for values that are stored only in the history.
    pub value_cache_bytes: usize,
    /// The memtable size of each of the column families `cur` (current key versions) and `log` (the
    /// history).
    pub write_buffer_bytes: usize,
    /// The compression of the history. `None` keeps that of an existing store, and means LZ4 for a
    /// new one.
    pub compression: Option<Compression>,
    /// The maximum number of open table files, each of which takes a file descriptor.
    pub open_files_max: i32,
    /// Whether a flush is synced to the disk.
    pub durability: Durability,
    /// Whether entries are recorded in the [`crate::Journal`].
    pub keeps_journal: bool,
    /// The pace of flushes and rewrites.
    pub pace: Arc<DiskPace>,
}

/// The compression of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// For speed. Values of a few kilobytes are in blob files, so that an MVCC compaction rewrites
    /// only references.
    Lz4,
    /// For space. Such values are in the tables, where a dictionary at least halves their size. A
    /// lookup takes twice as long, and each MVCC compaction rewrites most of the history.
    Zstd,
}

/// Whether data survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Data is synced to the disk.
    Synced,
    /// etcd's `--unsafe-no-fsync`: data need not be synced. Only the raft log
    /// skips its syncs; RocksDB still syncs its flushes, because they are rare.
    UnsafeNoFsync,
}

impl StorageOptions {
    /// Returns the options for a store that is only being built, and so needs less cache.
    pub fn for_import(path: impl Into<PathBuf>) -> Self {
        Self::with_cache(path, 64 << 20)
    }

    /// Returns the default options for a store at `path`.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self::with_cache(path, 96 << 20)
    }

    /// Returns the options for a store whose block cache, including the memtables, has this size.
    pub fn with_cache(path: impl Into<PathBuf>, cache_bytes: usize) -> Self {
        Self {
            path: path.into(),
            block_cache_bytes: cache_bytes,
            write_buffer_bytes: write_buffer_bytes(cache_bytes),
            value_cache_bytes: cache_bytes / 3,
            compression: None,
            open_files_max: 1000,
            durability: Durability::Synced,
            keeps_journal: false,
            pace: Arc::default(),
        }
    }
}

/// The memtable size that suits a block cache of this size.
pub(crate) fn write_buffer_bytes(cache_bytes: usize) -> usize {
    cache_bytes / 6
}
