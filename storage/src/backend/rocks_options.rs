//! Configures RocksDB. Memory use doesn't depend on the number of keys, the write-ahead log is
//! disabled, and all column families are flushed atomically.

use super::{
    disk_rate::{DiskRate, PIECE_BYTES},
    long_keys::expect_long_keys,
};
use crate::{
    options::{Compression, StorageOptions},
    schema::{Family, rows::LARGE_VALUE_BYTES},
};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache,
    ColumnFamilyDescriptor, DBCompressionType, LogLevel, Options,
};
use std::sync::Arc;

/// The maximum number of memtables of a family, including those that wait for a flush. RocksDB
/// slows writes down at the second-to-last memtable and stops them at the last. The memtables
/// before these two must be able to absorb one second of writes while the disk is busy.
const BUFFERS_MAX: i32 = 6;
/// The families `ver` (the index of older versions) and `meta` have small rows, so their memtable
/// size is the configured size divided by these numbers.
const VER_BUFFER_DIVISOR: usize = 2;
const META_BUFFER_DIVISOR: usize = 4;
/// Memtables grow in steps of this size, the smallest that RocksDB accepts. The steps must be small
/// because memtables count towards dbSize, and so towards the quota. Tests written for etcd set
/// quotas of only a few pages, and a new member must accept its first keys even with such a quota.
const ARENA_BLOCK_BYTES: usize = 4 << 10;
/// The family `cur` (the current version of each key) isn't part of dbSize, so its memtable may
/// grow in larger steps.
const CUR_ARENA_BLOCK_BYTES: usize = 64 << 10;
/// RocksDB rounds up the capacity of each shard of its table cache. With its default of 64 shards,
/// 64 files would stay open, however low the limit.
const FILES_PER_SHARD_MIN: i32 = 8;
/// Larger blocks compress better, but each lookup decompresses a whole block.
const BLOCK_BYTES: usize = 4 << 10;
const METADATA_BLOCK_BYTES: usize = 4 << 10;
/// The fastest regular level of zstd.
const ZSTD_LEVEL: i32 = 1;
/// A sample of each file serves as its dictionary, which makes up for the small blocks.
const DICTIONARY_BYTES: i32 = 16 << 10;
/// RocksDB's default, which zstd ignores.
const WINDOW_BITS: i32 = -14;
/// With LZ4, rows of the history go to blob files from this size on. They hardly share a block with
/// other rows, so they compress as well there.
pub(super) const BLOB_BYTES_MIN: usize = BLOCK_BYTES / 2;
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// The share of `cur`'s memtable that its Bloom filter takes.
const MEMTABLE_BLOOM_RATIO: f64 = 0.02;
/// An insert into a memtable searches from the last inserted row with the same prefix, instead of from
/// the top of the skip list. All rows share the empty prefix. The `rocksdb` crate has no method for
/// this setting.
const INSERT_FROM_LAST_ROW: &str = "memtable_insert_with_hint_prefix_extractor=fixed:0";
/// Short-lived keys, such as Kubernetes leases and events, leave runs of tombstones in frequently
/// read prefixes. MVCC compactions also leave runs of tombstones in the history. RocksDB promptly
/// compacts a file that has `DELETION_TRIGGER` deletions within `DELETION_WINDOW` consecutive rows,
/// which reclaims the space without a defragmentation.
const DELETION_WINDOW: usize = 128;
const DELETION_TRIGGER: usize = 64;
const DELETION_RATIO: f64 = 0.5;
/// RocksDB rewrites each file of the last level once, to drop rows that a view may have pinned. Most
/// files of the history are rewritten sooner anyway. The `rocksdb` crate has no method for this setting.
const DELAY_REWRITES: &str = "bottommost_file_compaction_delay=3600";
/// The blocks of a deleted file leave the cache, however few of them are cached. By default they stay
/// until the cache is full. The `rocksdb` crate has no method for this setting.
const UNCACHE_DELETED_FILES: &str = "uncache_aggressiveness=10000";
/// A compaction counts a file's index towards the file's size. The index is built in memory, and with
/// long keys it can be far larger than the compressed rows. The `rocksdb` crate has no method for this
/// setting.
const COUNT_INDEXES: &str = "target_file_size_is_upper_bound=true";
/// Files are rewritten in steps of this fraction of the volume, within these limits. A step needs that
/// much free space, and smaller steps mean more files.
const STEPS_PER_VOLUME: u64 = 32;
const STEP_BYTES_MIN: u64 = 4 << 20;
/// RocksDB moves a file to the next level without rewriting it only if the file is no larger than a
/// compaction, which is two thirds of a step. A flush of the history can have 16 MiB.
const STEP_BYTES_MAX: u64 = 24 << 20;
/// The files of the two highest levels take this fraction of a step, and those of each further level
/// are twice as large. Tombstones then cause short rewrites, yet a large store has few files.
const FILES_PER_STEP: u64 = 8;
/// The manifest lists each change of the files. RocksDB starts a new one at this size, or at six times
/// the size of a new one if that is more. By default it could grow to 1 GiB.
const MANIFEST_BYTES: usize = 256 << 10;
/// One flush and one compaction. Compactions run one at a time, so that only one needs free space.
const BACKGROUND_JOBS: i32 = 2;
const INFO_LOG_BYTES_MAX: usize = 1 << 20;
const INFO_LOGS_KEPT: usize = 2;

/// The settings that depend on the store's directory.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub compression: Compression,
    pub step_bytes: u64,
}

impl Layout {
    pub(super) fn new(compression: Compression, volume_bytes: Option<u64>) -> Self {
        let step_bytes = volume_bytes.unwrap_or(u64::MAX) / STEPS_PER_VOLUME;
        Self {
            compression,
            step_bytes: step_bytes.clamp(STEP_BYTES_MIN, STEP_BYTES_MAX),
        }
    }
}

/// Returns the options of the database.
pub(super) fn database(storage: &StorageOptions, rate: &Arc<DiskRate>) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // Flushes all families together. Without a write-ahead log, a crash would
    // otherwise reset each family to a different state.
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_max_open_files(storage.open_files_max);
    let shards = (storage.open_files_max / FILES_PER_SHARD_MIN).max(1);
    options.set_table_cache_num_shard_bits(shards.ilog2().cast_signed());
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_max_subcompactions(1);
    // Not `strict_bytes_per_sync`, whose system call fails under gVisor.
    options.set_bytes_per_sync(PIECE_BYTES as u64);
    options.set_writable_file_max_buffer_size(PIECE_BYTES as u64);
    // Let the kernel read ahead. Long scans open a new iterator for each step, so RocksDB's
    // readahead keeps starting over.
    options.set_advise_random_on_open(false);
    rate.apply_to(&mut options);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_keep_log_file_num(INFO_LOGS_KEPT);
    // Delete files in the background, not on the thread that drops a view or an iterator.
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_manifest_preallocation_size(MANIFEST_BYTES);
    options
}

/// The size at which RocksDB flushes a memtable of this family.
pub(super) fn memtable_bytes(family: Family, write_buffer_bytes: usize) -> usize {
    match family {
        Family::Cur | Family::Log => write_buffer_bytes,
        Family::Ver => write_buffer_bytes / VER_BUFFER_DIVISOR,
        Family::Meta => write_buffer_bytes / META_BUFFER_DIVISOR,
    }
}

/// Returns the options of all column families.
pub(super) fn families(
    options: &StorageOptions,
    layout: Layout,
    cache: &Cache,
) -> Vec<ColumnFamilyDescriptor> {
    let mut all: Vec<_> = Family::ALL
        .into_iter()
        .map(|family| {
            ColumnFamilyDescriptor::new(family.name(), one_family(family, options, layout, cache))
        })
        .collect();
    // RocksDB requires the default family. It has no part of the state.
    all.push(ColumnFamilyDescriptor::new(
        rocksdb::DEFAULT_COLUMN_FAMILY_NAME,
        Options::default(),
    ));
    all
}

fn one_family(family: Family, options: &StorageOptions, layout: Layout, cache: &Cache) -> Options {
    let setting = match family {
        // New rows of the history go to its end, which RocksDB tries first by default.
        Family::Log => DELAY_REWRITES,
        Family::Cur | Family::Ver | Family::Meta => {
            &format!("{INSERT_FROM_LAST_ROW};{COUNT_INDEXES}")
        }
    };
    let mut family_options = Options::default()
        .get_options_from_string(format!("{setting};{UNCACHE_DELETED_FILES}"))
        .expect("RocksDB knows the option");
    let mut table = table(family);
    table.set_block_cache(cache);
    family_options.set_block_based_table_factory(&table);
    expect_long_keys(&mut family_options);
    family_options.set_write_buffer_size(memtable_bytes(family, options.write_buffer_bytes));
    family_options.set_max_write_buffer_number(BUFFERS_MAX);
    family_options.set_arena_block_size(match family {
        Family::Cur => CUR_ARENA_BLOCK_BYTES,
        Family::Log | Family::Ver | Family::Meta => ARENA_BLOCK_BYTES,
    });
    family_options.set_level_compaction_dynamic_level_bytes(true);
    // Each merge of flushed files rewrites this level.
    family_options.set_max_bytes_for_level_base(layout.step_bytes);
    // RocksDB extends a compaction to twice this size.
    family_options.set_max_compaction_bytes(layout.step_bytes * 2 / 3);
    family_options.set_target_file_size_base(layout.step_bytes / FILES_PER_STEP);
    family_options.set_target_file_size_multiplier(2);
    family_options.set_compression_type(DBCompressionType::Lz4);
    family_options.add_compact_on_deletion_collector_factory(
        DELETION_WINDOW,
        DELETION_TRIGGER,
        DELETION_RATIO,
    );
    match family {
        Family::Log => set_history_options(&mut family_options, layout),
        Family::Cur => {
            // Add a Bloom filter to the memtable, because every put looks up its key, and most keys
            // aren't in a memtable.
            family_options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
            family_options.set_memtable_whole_key_filtering(true);
        }
        Family::Ver | Family::Meta => {}
    }
    family_options
}

fn set_history_options(options: &mut Options, layout: Layout) {
    // Large values are written once, during the flush. Compactions only move the rows that refer to
    // them.
    options.set_enable_blob_files(true);
    options.set_blob_file_size(layout.step_bytes);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    options.set_min_blob_size(BLOB_BYTES_MIN as u64);
    if layout.compression == Compression::Zstd {
        // Blob files have no dictionary.
        options.set_min_blob_size(LARGE_VALUE_BYTES as u64);
        options.set_bottommost_compression_type(DBCompressionType::Zstd);
        options.set_bottommost_compression_options(
            WINDOW_BITS,
            ZSTD_LEVEL,
            0,
            DICTIONARY_BYTES,
            true,
        );
    }
}

/// Returns the options for table files of a family that are written outside of the database.
pub(super) fn external_tables(family: Family) -> Options {
    let mut options = Options::default();
    options.set_block_based_table_factory(&table(family));
    expect_long_keys(&mut options);
    options.set_compression_type(DBCompressionType::Lz4);
    options
}

fn table(family: Family) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(BLOCK_BYTES);
    table.set_format_version(6);
    // Index and filter are partitioned and kept in the block cache, so that
    // memory use doesn't grow with the data.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_metadata_block_size(METADATA_BLOCK_BYTES);
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    // A flushed file stays pinned when it moves to another level. So only the history is pinned, whose
    // indexes are small whatever the users' keys are.
    let is_pinned = family == Family::Log;
    table.set_top_level_index_pinning_tier(if is_pinned {
        BlockBasedTablePinningTier::FlushAndSimilar
    } else {
        BlockBasedTablePinningTier::None
    });
    table.set_pin_l0_filter_and_index_blocks_in_cache(is_pinned);
    // Only `cur` gets a filter, because lookups of missing keys are rare in the other families.
    if family == Family::Cur {
        table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
        table.set_partition_filters(true);
        table.set_optimize_filters_for_memory(true);
    }
    table
}
