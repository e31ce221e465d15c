//! Tests that control RocksDB's compactions or read its statistics.

use super::{deferral::FLUSHED_FILES_MAX, rocks_options::BLOB_BYTES_MIN, *};
use crate::{
    StateMachine,
    backend::get_owned,
    fixture::{Store, noise, options, put_op, success},
    state_machine::Flusher,
};
use std::{collections::BTreeSet, thread, time::Duration};
use tempfile::TempDir;

mod reclaim;

/// A database without automatic compactions, so that only the test rewrites files.
struct Manual {
    rocks: Rocks,
    flusher: Flusher,
    directory: TempDir,
}

impl Manual {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let rocks = Rocks::open(&options(directory.path())).unwrap();
        let flusher = StateMachine::on(Arc::new(rocks.clone())).unwrap().flusher();
        let manual = Self {
            rocks,
            flusher,
            directory,
        };
        for family in Family::ALL {
            manual.set(family, "disable_auto_compactions", "true");
        }
        manual
    }

    fn set(&self, family: Family, option: &str, value: &str) {
        let database = &self.rocks.database;
        database.set_options(family, &[(option, value)]).unwrap();
    }

    /// Writes and flushes rows that all have `value`. Deletes the rows if `value` is `None`.
    fn write_file(&self, family: Family, numbers: impl Iterator<Item = u32>, value: Option<&[u8]>) {
        for number in numbers {
            self.rocks.write(&row(family, number, value)).unwrap();
        }
        self.rocks.flush().unwrap();
    }

    /// Merges files as an automatic compaction would. Deleted large values become garbage in their
    /// blob files.
    fn merge(&self, family: Family) {
        let database = &self.rocks.database;
        let (from, to) = (None::<&[u8]>, None::<&[u8]>);
        database
            .db
            .compact_range_cf(database.family(family), from, to);
    }

    /// The names of the live table files of a family.
    fn files(&self, family: Family) -> BTreeSet<String> {
        let files = self.rocks.database.db.live_files().unwrap().into_iter();
        files
            .filter(|file| file.column_family_name == family.name())
            .map(|file| file.name)
            .collect()
    }

    /// Returns a statistic of the table files of a family.
    fn table_property(&self, family: Family, name: &str) -> u64 {
        let database = &self.rocks.database;
        let all = properties::AGGREGATED_TABLE_PROPERTIES;
        let text = database.db.property_value_cf(database.family(family), all);
        let text = text.unwrap().unwrap();
        let value = text.split("; ").find_map(|field| field.strip_prefix(name));
        value.expect(&text).parse().unwrap()
    }
}

fn row(family: Family, number: u32, value: Option<&[u8]>) -> WriteBatch {
    let mut batch = WriteBatch::default();
    match value {
        Some(value) => {
            batch.put(family, &number.to_be_bytes(), value);
        }
        None => batch.delete(family, &number.to_be_bytes()),
    }
    batch
}

#[test]
fn whole_flushes_of_the_history_are_moved_down_without_a_rewrite() {
    let directory = TempDir::new().unwrap();
    let rocks = Rocks::open(&StorageOptions::at(directory.path())).unwrap();
    let (mut number, mut flushed) = (0, BTreeSet::new());
    let tables = || rocks.database.db.live_files().unwrap();
    for _ in 0..3 {
        for _ in 0..14_000 {
            number += 1;
            let value = noise(1 << 10, number.into());
            rocks
                .write(&row(Family::Log, number, Some(&value)))
                .unwrap();
        }
        rocks.flush().unwrap();
        let waited = rocks.database.db.wait_for_compact(&Default::default());
        waited.unwrap();
        flushed.extend(tables().into_iter().map(|it| it.name));
    }
    assert!(tables().iter().any(|it| it.level > 0));
    assert_eq!(flushed.len(), 3);
}

/// Returns a database and the name of a damaged file in it. The family `log` has 100 rows, and a
/// block in the middle of these rows is damaged.
fn with_a_damaged_block() -> (Manual, String) {
    let manual = Manual::new();
    for number in 0..100 {
        let value = noise(BLOB_BYTES_MIN - 1, number.into());
        manual
            .rocks
            .write(&row(Family::Log, number, Some(&value)))
            .unwrap();
    }
    manual.rocks.flush().unwrap();
    manual.rocks.verify_files().unwrap();
    let name = manual.files(Family::Log).pop_first().unwrap();
    let path = manual.directory.path().join(name.trim_start_matches('/'));
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    (manual, name)
}

#[test]
fn verification_names_a_damaged_file() {
    let (manual, name) = with_a_damaged_block();
    let message = manual.rocks.verify_files().unwrap_err().to_string();
    assert!(message.contains(&name), "{message}");
}

/// If the scan ended silently, a range request would return only some of its keys.
#[test]
fn a_scan_fails_at_a_damaged_block() {
    let (manual, name) = with_a_damaged_block();
    let mut scan = manual.rocks.scan(Family::Log, b"", None).unwrap();
    let fault = (0..100).find_map(|_| scan.advance().err());
    let message = fault.expect("the scan must fail").to_string();
    assert!(message.contains(&name), "{message}");
    assert!(!scan.hit_limit());
}

#[test]
fn scans_count_the_dead_rows_that_a_flush_would_drop() {
    let Manual { rocks, .. } = &Manual::new();
    let skipped_after_a_scan = |writes: u32| {
        for number in 0..100 * writes {
            rocks
                .write(&row(Family::Cur, number % 100, Some(b"v")))
                .unwrap();
        }
        let mut scan = rocks.scan(Family::Cur, b"", None).unwrap();
        while scan.item().is_some() {
            scan.advance().unwrap();
        }
        drop(scan);
        rocks.skipped_rows()
    };
    assert_eq!(skipped_after_a_scan(1), 0);
    assert_eq!(skipped_after_a_scan(3), 300);
    rocks.flush().unwrap();
    assert_eq!(skipped_after_a_scan(0), 0);
}

#[test]
fn a_limited_scan_reports_that_it_stopped_among_deleted_rows() {
    let manual = Manual::new();
    manual.write_file(Family::Log, 0..100, Some(b"v"));
    manual.write_file(Family::Log, 1..99, None);
    let snapshot = manual.rocks.snapshot();
    for (deleted_max, expected) in [(10, (1, true)), (1000, (2, false))] {
        let mut scan = snapshot
            .scan_limited(Family::Log, b"", None, deleted_max)
            .unwrap();
        let mut rows = 0;
        while scan.item().is_some() {
            rows += 1;
            scan.advance().unwrap();
        }
        assert_eq!((rows, scan.hit_limit()), expected);
    }
}

/// Returns a database whose writes are stalled. `limit` names a RocksDB option that limits the
/// number of level-0 files; this function sets it to one.
fn stalled_by(limit: &str) -> Manual {
    let manual = Manual::new();
    // RocksDB ignores the limits while automatic compactions are disabled. One file is too few to
    // start a compaction.
    manual.set(Family::Log, "disable_auto_compactions", "false");
    manual.set(Family::Log, limit, "1");
    assert!(!manual.flusher.write_stalled());
    manual.write_file(Family::Log, 0..1, Some(b"v"));
    manual
}

#[test]
fn delayed_and_stopped_writes_are_both_reported_as_a_stall() {
    for limit in [
        "level0_slowdown_writes_trigger",
        "level0_stop_writes_trigger",
    ] {
        let manual = stalled_by(limit);
        assert!(manual.flusher.write_stalled(), "{limit}");
        manual.merge(Family::Log);
        assert!(!manual.flusher.write_stalled(), "{limit}");
    }
}

#[test]
fn try_write_writes_nothing_during_a_stall() {
    let manual = stalled_by("level0_stop_writes_trigger");
    let batch = row(Family::Log, 7, Some(b"v"));
    let read = || get_owned(&manual.rocks, Family::Log, &7u32.to_be_bytes()).unwrap();
    assert!(!manual.rocks.try_write(&batch).unwrap());
    assert_eq!((read(), manual.flusher.unflushed_bytes()), (None, 0));
    manual.merge(Family::Log);
    assert!(manual.rocks.try_write(&batch).unwrap());
    assert_eq!(read(), Some(b"v".to_vec()));
}

#[test]
fn try_write_does_not_mistake_an_error_for_a_stall() {
    let directory = TempDir::new().unwrap();
    drop(Rocks::open(&options(directory.path())).unwrap());
    let rocks = Rocks::open_read_only(&options(directory.path())).unwrap();
    let written = rocks.try_write(&row(Family::Log, 0, Some(b"v")));
    assert!(matches!(written, Err(Fault::Backend(_))), "{written:?}");
}

/// The raft node's housekeeper task uses `unflushed_bytes` to decide when to flush, in order to
/// limit memory use. Small rows take several times their own size in a memtable.
#[test]
fn unflushed_bytes_approximate_the_memory_of_small_rows() {
    let manual = Manual::new();
    let mut batch = WriteBatch::default();
    for number in 0..5000u32 {
        batch.put(Family::Log, &number.to_be_bytes(), b"v");
    }
    manual.rocks.write(&batch).unwrap();
    let memory = manual.rocks.sizes().unwrap().data_bytes;
    let unflushed = manual.flusher.unflushed_bytes();
    assert!(
        (memory / 2..memory * 2).contains(&unflushed),
        "{unflushed} {memory}"
    );
}

#[test]
fn each_memtable_is_nearly_full_at_three_quarters_of_its_own_size() {
    const VALUE_BYTES: usize = 16 << 10;
    let manual = Manual::new();
    let fill_eighths = |family, eighths: std::ops::Range<usize>| {
        let bytes = rocks_options::memtable_bytes(family, manual.rocks.database.write_buffer_bytes);
        let rows = bytes / 8 / VALUE_BYTES;
        for number in eighths.start * rows..eighths.end * rows {
            let batch = row(family, number as u32, Some(&[0; VALUE_BYTES]));
            manual.rocks.write(&batch).unwrap();
        }
    };
    for family in Family::ALL {
        manual.rocks.flush().unwrap();
        for any in Family::ALL {
            fill_eighths(any, 0..5);
        }
        assert!(!manual.flusher.is_nearly_full(), "{family:?}");
        fill_eighths(family, 5..7);
        assert!(manual.flusher.is_nearly_full(), "{family:?}");
    }
}

/// Writes until RocksDB starts a new memtable, but at most 8 MiB. Returns the number of bytes
/// written.
fn memtable_capacity(options: &StorageOptions, family: Family) -> u64 {
    let rocks = Rocks::open(options).unwrap();
    let value = [0; 8 << 10];
    let fitting = (1..=1024).take_while(|&number| {
        rocks.write(&row(family, number, Some(&value))).unwrap();
        let rows = properties::NUM_ENTRIES_ACTIVE_MEM_TABLE;
        rocks.database.property(family, rows).unwrap() == u64::from(number)
    });
    (fitting.count() * value.len()) as u64
}

#[test]
fn families_with_small_rows_have_smaller_memtables() {
    let [log, ver, meta] = [Family::Log, Family::Ver, Family::Meta].map(|family| {
        let directory = TempDir::new().unwrap();
        memtable_capacity(&options(directory.path()), family)
    });
    assert!(log > ver && ver > meta, "{log} {ver} {meta}");
    // When one memtable is full, all families are flushed, so a tiny memtable for one family would
    // cause frequent flushes of all families.
    assert!(meta > log / 8, "{log} {meta}");
}

#[test]
fn default_memtables_absorb_megabytes_of_writes() {
    let directory = TempDir::new().unwrap();
    let capacity = memtable_capacity(&StorageOptions::at(directory.path()), Family::Log);
    assert!(capacity > 4 << 20, "{capacity}");
}

#[test]
fn all_families_use_the_configured_block_cache() {
    let manual = Manual::new();
    let configured = options(manual.directory.path()).block_cache_bytes as u64;
    for family in Family::ALL {
        let capacity = manual
            .rocks
            .database
            .property(family, properties::BLOCK_CACHE_CAPACITY);
        assert_eq!(capacity.unwrap(), configured, "{family:?}");
    }
}

#[test]
fn only_files_of_cur_have_a_filter() {
    let manual = Manual::new();
    let [cur, log] = [Family::Cur, Family::Log].map(|family| {
        manual.write_file(family, 0..100, Some(&[0; 1024]));
        manual.table_property(family, "filter block size=")
    });
    assert!(cur > 0 && log == 0, "{cur} {log}");
}

#[test]
fn a_compaction_does_not_rewrite_values_of_a_few_kilobytes() {
    let manual = Manual::new();
    manual.write_file(Family::Log, 0..100, Some(&noise(4096, 1)));
    let (blobs, _) = manual.rocks.database.blobs().unwrap();
    assert!(blobs > 100 * 4096);
    manual.write_file(Family::Log, (0..100).step_by(2), None);
    manual.merge(Family::Log);
    assert!(manual.table_property(Family::Log, "data block size=") < 4096);
    let (total, dead) = manual.rocks.database.blobs().unwrap();
    assert!(total == blobs && dead > 50 * 4096, "{total} {dead}");
}

fn flushed_files(rocks: &Rocks, family: Family) -> u64 {
    rocks.database.flushed_files(family).unwrap()
}

/// Whether RocksDB's background threads make `condition` true in time.
fn becomes_true(condition: impl Fn() -> bool) -> bool {
    (0..6000).any(|_| {
        thread::sleep(Duration::from_millis(5));
        condition()
    })
}

/// Returns a database that has flushed `files` files of tombstones while it was asked to defer.
fn deferring(files: u32) -> Manual {
    let manual = Manual::new();
    manual.write_file(Family::Log, 0..10_000, Some(b"value"));
    manual.merge(Family::Log);
    manual.set(Family::Log, "disable_auto_compactions", "false");
    manual.flusher.defer_rewrites(true).unwrap();
    for file in 0..files {
        manual.write_file(Family::Log, (file..10_000).step_by(20), None);
        manual.flusher.defer_rewrites(true).unwrap();
    }
    manual
}

#[test]
fn a_deferred_rewrite_begins_when_the_last_rows_are_deleted() {
    let manual = deferring(FLUSHED_FILES_MAX as u32 - 1);
    let flushed = || flushed_files(&manual.rocks, Family::Log);
    assert_eq!(flushed(), FLUSHED_FILES_MAX - 1);
    manual.flusher.defer_rewrites(false).unwrap();
    assert!(becomes_true(|| flushed() == 0));
}

#[test]
fn a_rewrite_is_not_deferred_once_many_files_slow_down_lookups() {
    let manual = deferring(FLUSHED_FILES_MAX as u32);
    assert!(becomes_true(
        || flushed_files(&manual.rocks, Family::Log) == 0
    ));
}

#[test]
fn a_prefetch_caches_the_first_rows_up_to_its_limit() {
    let manual = Manual::new();
    let keys: Vec<_> = (0..512_u128).map(u128::to_be_bytes).collect();
    let mut batch = WriteBatch::default();
    for key in &keys {
        batch.put(Family::Log, key, &[7; 16 << 10]);
    }
    manual.rocks.write(&batch).unwrap();
    let snapshot = manual.rocks.snapshot();
    snapshot.prefetcher().unwrap().prefetch(&keys);
    let is_cached = |key| manual.rocks.database.caches.values.contains_key(key);
    assert!(keys[..200].iter().all(is_cached));
    assert!(!keys[300..].iter().any(is_cached));
}

#[test]
fn a_range_deletion_adds_about_as_much_to_the_size_as_in_etcd() {
    let mut store = Store::rocks();
    let puts = (0..10_000).map(|number| put_op(&format!("/registry/events/e{number:06}"), "v"));
    store.txn(success(puts.collect())).unwrap();
    store.machine.flusher().flush().unwrap();
    store.delete("/", "0");
    let sizes = store.machine.read_handle().sizes();
    assert!(sizes.db_bytes < 10_000 * 120, "{sizes:?}");
}

/// etcd stores each version once, and keeps its index and the keys of each lease in memory.
#[test]
fn indexes_do_not_count_as_data_but_leases_do() {
    let manual = Manual::new();
    let data_after = |family, first_byte| {
        let mut batch = WriteBatch::default();
        for number in 0..200 {
            batch.put(
                family,
                &[&[first_byte], &noise(600, number)[..]].concat(),
                b"",
            );
        }
        manual.rocks.write(&batch).unwrap();
        manual.rocks.flush().unwrap();
        manual.rocks.sizes().unwrap().data_bytes
    };
    assert!(data_after(Family::Ver, b'a') < 20_000);
    assert!(data_after(Family::Meta, meta::LEASE_KEY) < 20_000);
    assert!(data_after(Family::Meta, meta::LEASE) > 110_000);
}

#[test]
fn a_low_limit_of_open_files_holds() {
    let directory = TempDir::new().unwrap();
    let mut options = options(directory.path());
    options.open_files_max = 25;
    let rocks = Rocks::open(&options).unwrap();
    let manual = [("disable_auto_compactions", "true")];
    rocks.database.set_options(Family::Log, &manual).unwrap();
    for number in 0..80 {
        rocks.write(&row(Family::Log, number, Some(b"v"))).unwrap();
        rocks.flush().unwrap();
    }
    let store = directory.path().canonicalize().unwrap();
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let open = open.filter_map(|descriptor| descriptor.path().read_link().ok());
    let tables = open.filter(|file| file.extension().is_some_and(|it| it == "sst"));
    let count = tables.filter(|file| file.starts_with(&store)).count();
    assert!((10..=25).contains(&count), "{count}");
}
