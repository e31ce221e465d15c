use super::*;
use crate::{
    backend::{Backend, Memory, WriteBatch},
    fixture::{Store, put_op, success, text},
    mvcc::{
        metered::{Metered, Reads},
        overlay::Overlay,
    },
};
use std::{collections::BTreeSet, ops::Bound};

/// A set of keys with its store and count table.
struct Fixture {
    backend: Memory,
    overlay: Overlay,
    counts: Counts,
    keys: BTreeSet<Vec<u8>>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            backend: Memory::default(),
            overlay: Overlay::default(),
            counts: Counts::default(),
            keys: BTreeSet::new(),
        }
    }

    fn create(&mut self, key: &[u8]) {
        if self.keys.insert(key.to_vec()) {
            let key = &Bytes::copy_from_slice(key);
            self.overlay.put_current(key, &Default::default(), |_| {});
            self.counts.created(key);
        }
    }

    fn delete(&mut self, key: &[u8]) {
        if self.keys.remove(key) {
            self.overlay.delete_current(&Bytes::copy_from_slice(key));
            self.counts.deleted(key, 2).unwrap();
        }
    }

    fn store(&mut self) {
        self.counts.store(&mut self.overlay, &self.backend).unwrap();
        self.backend.write(self.overlay.changes()).unwrap();
        self.overlay.clear();
        self.counts.search_gaps(&self.backend).unwrap();
    }

    fn count(&self, from: &[u8], until: &[u8]) -> u64 {
        let pending = self.overlay.over(&self.backend);
        self.counts
            .table()
            .count(&pending, KeySpan::new(from, until))
            .unwrap()
    }

    /// Checks the total count, and the counts of all spans between a sample of the keys.
    fn check(&self) {
        let table = self.counts.table();
        let sizes: Vec<u64> = blocks(table).iter().map(|block| block.keys).collect();
        assert_eq!(table.total(), self.keys.len() as u64);
        assert_eq!(sizes.iter().sum::<u64>(), self.keys.len() as u64);
        assert!(
            sizes.iter().all(|&keys| keys <= BLOCK_KEYS_MAX),
            "{sizes:?}"
        );
        let mut bounds: Vec<Vec<u8>> = self
            .keys
            .iter()
            .step_by(self.keys.len() / 9 + 1)
            .cloned()
            .collect();
        bounds.extend(
            blocks(table)
                .iter()
                .step_by(3)
                .map(|block| block.first.to_vec()),
        );
        bounds.extend([b"".to_vec(), b"\0".to_vec(), b"\xff\xff".to_vec()]);
        for from in &bounds {
            let open = self.keys.range::<Vec<u8>, _>(from..).count() as u64;
            assert_eq!(self.count(from, b"\0"), open);
            for until in bounds
                .iter()
                .filter(|until| until.len() > 1 && *until >= from)
            {
                let expected = self.keys.range::<Vec<u8>, _>(from..until).count() as u64;
                assert_eq!(self.count(from, until), expected, "{from:?} {until:?}");
            }
        }
    }

    fn check_stored(&self) {
        let loaded = CountTable::load(&self.backend).unwrap();
        let pairs = |table: &CountTable| -> Vec<(Bytes, u64)> {
            blocks(table)
                .into_iter()
                .map(|block| (block.first, block.keys))
                .collect()
        };
        assert_eq!(pairs(&loaded), pairs(self.counts.table()));
    }
}

fn blocks(table: &CountTable) -> Vec<Block> {
    table
        .runs
        .iter()
        .flat_map(|run| run.blocks.clone())
        .collect()
}

fn key(number: u32) -> Vec<u8> {
    format!("/registry/{number:06}").into_bytes()
}

#[test]
fn grows_and_shrinks_in_order() {
    let mut live = Fixture::new();
    for chunk in 0..30 {
        for number in 0..500 {
            live.create(&key(chunk * 500 + number));
        }
        live.store();
    }
    live.check();
    live.check_stored();
    assert!(blocks(live.counts.table()).len() > 29);
    for chunk in 0..30 {
        for number in 0..495 {
            live.delete(&key(chunk * 500 + number));
        }
        live.store();
    }
    live.check();
    live.check_stored();
    assert!(blocks(live.counts.table()).len() < 10, "small blocks merge");
    for number in 0..15_000 {
        live.delete(&key(number));
    }
    live.store();
    live.check();
    live.check_stored();
}

#[test]
fn random_changes_in_chunks_of_all_sizes() {
    let mut live = Fixture::new();
    let mut seed = 7u32;
    let mut random = |below: u32| {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (seed >> 8) % below
    };
    for round in 0..40 {
        let grow = round % 20 < 12;
        for _ in 0..random(2000) {
            let number = random(30_000);
            if grow || random(3) == 0 {
                live.create(&key(number))
            } else {
                live.delete(&key(number))
            }
        }
        if round % 7 == 0 {
            assert_eq!(
                live.count(b"\0", b"\0"),
                live.keys.len() as u64,
                "counted before it is stored"
            );
        }
        live.store();
        live.check_stored();
        if round % 10 == 9 {
            live.check();
        }
    }
}

impl Fixture {
    /// Creates a key with a row of `bytes` bytes.
    fn create_large(&mut self, key: &[u8], bytes: usize) {
        assert!(self.keys.insert(key.to_vec()));
        let key = Bytes::copy_from_slice(key);
        self.overlay.put_current(&key, &Default::default(), |row| {
            row.resize(row.len() + bytes, 7)
        });
        self.counts.created(&key);
    }

    /// Returns the number of bytes that are read to count a span.
    fn read_to_count(&self, from: &[u8], until: &[u8]) -> u64 {
        self.reads_of_count(from, until).bytes
    }

    /// Counts the keys in `[from, until)` and checks the count. Returns statistics on the reads of
    /// the `cur` column family.
    fn reads_of_count(&self, from: &[u8], until: &[u8]) -> Reads {
        let metered = Metered::new(&self.backend);
        let span = KeySpan::new(from, until);
        let count = self.counts.table().count(&metered, span).unwrap();
        let keys = self
            .keys
            .range::<[u8], _>((Bound::Included(from), Bound::Excluded(until)));
        assert_eq!(count, keys.count() as u64);
        metered.reads(Family::Cur)
    }

    /// Loads a stored table with one block per element of `sizes`, which gives the block's number
    /// of keys. The keys start at `key(0)`.
    fn with_blocks(sizes: &[u32]) -> Self {
        let mut live = Self::new();
        let mut next = 0;
        for &size in sizes {
            let first = if next == 0 { Vec::new() } else { key(next) };
            let mut row = Vec::new();
            varint::put(&mut row, u64::from(size));
            live.overlay.put_meta(&meta::count(&first), &row);
            (next..next + size).for_each(|number| live.create(&key(number)));
            next += size;
        }
        live.backend.write(live.overlay.changes()).unwrap();
        live.overlay.clear();
        live.counts = Counts::new(CountTable::load(&live.backend).unwrap());
        live
    }

    /// Stores the changes and returns the number of keys in each block.
    fn stored_sizes(&mut self) -> Vec<u64> {
        self.store();
        self.check_stored();
        let blocks = blocks(self.counts.table());
        blocks.iter().map(|block| block.keys).collect()
    }
}

/// A count reads rows from the blocks at the ends of its range. These blocks may contain large
/// values just outside the range. If the count read those values, counting a few small keys would
/// take tens of milliseconds on an RPC thread.
#[test]
fn counting_small_rows_does_not_read_adjacent_large_ones() {
    let mut live = Fixture::new();
    for number in 0..50 {
        live.create_large(format!("a{number:02}").as_bytes(), 100_000);
        live.create_large(format!("c{number:02}").as_bytes(), 100_000);
        live.create_large(format!("b{number:02}").as_bytes(), 100);
    }
    live.store();
    assert!(live.read_to_count(b"b", b"c") < 10_000);
    assert!(live.read_to_count(b"b10", b"b20") < 10_000);
    live.check();
    live.check_stored();
}

/// RocksDB visits deleted keys one by one until a compaction has removed them. Without the table of
/// blocks, each range request over the deleted keys would be slow for minutes.
#[test]
fn scans_skip_blocks_of_deleted_keys() {
    let mut live = Fixture::new();
    for number in 0..40_000 {
        live.create(&key(number));
    }
    live.store();
    let deleted: BTreeSet<_> = (1000..39_000).map(key).collect();
    for (number, key) in deleted.iter().enumerate() {
        live.delete(key);
        if number % 100 == 0 {
            live.store();
        }
    }
    live.store();
    live.check();
    let (mut from, mut passed, mut left) = (key(0), 0, 0);
    while let Some((begin, end)) = live.counts.table().next_nonempty(&from, None) {
        let part = (
            Bound::Included(begin),
            end.map_or(Bound::Unbounded, Bound::Excluded),
        );
        passed += deleted.range::<[u8], _>(part).count() as u64;
        left += live.keys.range::<[u8], _>(part).count();
        let Some(end) = end else { break };
        from = end.to_vec();
    }
    assert_eq!(left, 2000);
    assert!(passed <= 3 * BLOCK_DELETED_MAX, "{passed}");
}

#[test]
fn one_huge_batch_is_split_into_blocks_immediately() {
    let mut live = Fixture::new();
    for number in 0..30_000 {
        live.create(&key(number));
    }
    live.store();
    live.check();
    live.check_stored();
    assert!(live.counts.table().runs.len() > 1);
    let first = live.count(b"/registry/", b"/registry0");
    assert_eq!(first, 30_000);
}

#[test]
fn views_keep_their_table() {
    let mut live = Fixture::new();
    live.create(b"a");
    live.store();
    let seen = live.counts.table().clone();
    live.create(b"b");
    live.delete(b"a");
    live.create(b"c");
    assert_eq!((seen.total(), live.counts.table().total()), (1, 2));
}

#[test]
fn a_damaged_count_table_is_rejected() {
    let backend = Memory::default();
    let mut batch = WriteBatch::default();
    batch.put(Family::Meta, &meta::count(b"x"), &[1]);
    backend.write(&batch).unwrap();
    assert!(CountTable::load(&backend).is_err(), "no first block");
    batch.put(Family::Meta, &meta::count(b""), &[0x80]);
    backend.write(&batch).unwrap();
    assert!(CountTable::load(&backend).is_err(), "cut number");
    batch.put_with(
        Family::Meta,
        |key| key.extend(meta::count(b"")),
        |value| varint::put(value, 1 << 32),
    );
    backend.write(&batch).unwrap();
    assert!(CountTable::load(&backend).is_err(), "impossible count");
    assert!(
        Counts::default().deleted(b"x", 2).is_err(),
        "a key that was never counted"
    );
}

#[test]
fn a_range_that_ends_in_a_block_before_its_start_is_empty() {
    let live = Fixture::with_blocks(&[300, 300, 300]);
    assert_eq!(live.count(&key(700), &key(100)), 0);
}

#[test]
fn a_full_block_is_split_evenly_by_the_next_key() {
    let mut live = Fixture::with_blocks(&[511]);
    live.create(&key(511));
    assert_eq!(live.stored_sizes(), [512]);
    live.create(&key(512));
    assert_eq!(live.stored_sizes(), [257, 256]);
}

#[test]
fn a_block_is_merged_only_below_the_minimum_number_of_keys() {
    let mut live = Fixture::with_blocks(&[65, 100]);
    live.delete(&key(0));
    assert_eq!(live.stored_sizes(), [64, 100]);
    live.delete(&key(1));
    assert_eq!(live.stored_sizes(), [163]);
}

#[test]
fn the_first_block_of_a_run_merges_into_the_previous_run() {
    let boundary = RUN_BLOCKS_MAX / 2;
    let mut sizes = vec![1; boundary + 3];
    (sizes[boundary - 1], sizes[boundary]) = (100, 10);
    let mut live = Fixture::with_blocks(&sizes);
    assert_eq!(live.counts.table().runs[1].blocks[0].keys, 10);
    live.delete(&key(boundary as u32 + 100));
    assert_eq!(live.stored_sizes()[boundary - 1..], [109, 1, 1]);
    live.check();
}

/// Changing a block copies the whole run (group of consecutive blocks) that contains it, so runs
/// must stay short.
#[test]
fn a_run_with_too_many_blocks_is_split_in_half() {
    let empty_blocks = |numbers: std::ops::Range<u32>| -> Vec<Block> {
        numbers
            .map(|number| Block::new(key(number).into(), 0))
            .collect()
    };
    let lengths = |table: &CountTable| -> Vec<usize> {
        table.runs.iter().map(|run| run.blocks.len()).collect()
    };
    let mut table = CountTable::default();
    table.replace(table.locate(b""), empty_blocks(0..64));
    assert_eq!(lengths(&table), [64]);
    table.replace(table.locate(&key(63)), empty_blocks(63..66));
    assert_eq!(lengths(&table), [33, 33]);
}

#[test]
fn the_upper_bound_for_an_empty_span_is_zero() {
    let live = Fixture::with_blocks(&[10, 10]);
    for (from, until) in [(5, 5), (6, 5), (15, 5)] {
        let (from, until) = (key(from), key(until));
        let span = KeySpan::new(&from, &until);
        assert_eq!(live.counts.table().count_at_most(span), 0);
    }
}

#[test]
fn counting_whole_blocks_reads_nothing() {
    let live = Fixture::with_blocks(&[10, 10, 10, 10]);
    assert_eq!(live.reads_of_count(&key(10), &key(30)), Reads::default());
}

#[test]
fn a_count_scans_the_cheaper_side_of_a_block() {
    let mut live = Fixture::new();
    for number in 0..500 {
        live.create_large(&key(number), 1000);
    }
    assert_eq!(live.stored_sizes(), [500]);
    let most = live.reads_of_count(&key(2), &key(498));
    assert!(most.rows < 50, "{most:?}");
    let few = live.reads_of_count(&key(200), &key(220));
    assert_eq!((few.scans, few.rows), (1, 20));
}

/// A list at an old revision looks for deleted keys only if the table suspects one. The search of
/// the table is limited, and giving up must count as a suspicion.
#[test]
fn a_deletion_is_suspected_however_many_blocks_away_it_is() {
    let last = 2 * LOOKAHEAD_BLOCKS_MAX as u32;
    let mut live = Fixture::with_blocks(&vec![1; last as usize + 2]);
    live.counts.loaded_at(1);
    live.delete(&key(last));
    let table = live.counts.table();
    for first in 0..=last {
        for until in [None, Some(&key(last + 1)[..])] {
            assert!(table.may_have_lost_keys(&key(first), until, 1), "{first}");
        }
    }
}

#[test]
fn no_deletion_is_suspected_in_other_blocks_or_at_its_own_revision() {
    let mut live = Fixture::with_blocks(&[10; 5]);
    live.counts.loaded_at(1);
    live.delete(&key(25));
    for (from, until, revision, expected) in [
        (0, 19, 1, false),
        (30, 49, 1, false),
        (0, 26, 1, true),
        (0, 49, 2, false),
        // The deletions before the table was loaded are unknown.
        (0, 19, 0, true),
    ] {
        let table = live.counts.table();
        let found = table.may_have_lost_keys(&key(from), Some(&key(until)), revision);
        assert_eq!(found, expected, "{from}..{until} at {revision}");
    }
}

#[test]
fn a_list_at_an_old_revision_finds_a_deleted_key_beyond_the_lookahead() {
    let keys = (LOOKAHEAD_BLOCKS_MAX as u32 + 8) * BLOCK_KEYS_TARGET as u32;
    let mut store = Store::memory();
    let puts = (0..keys).map(|number| put_op(&text(&key(number)), ""));
    store.txn(success(puts.collect())).unwrap();
    let (revision, last) = (store.view().revision(), text(&key(keys - 1)));
    store.delete(&last, "");
    let blocks = blocks(store.view().source().counts.unwrap());
    assert!(blocks.len() > LOOKAHEAD_BLOCKS_MAX + 1);
    let listed = store.list("/", "0", revision);
    assert_eq!(listed.len(), keys as usize);
    assert_eq!(listed[listed.len() - 1].0, last);
}
