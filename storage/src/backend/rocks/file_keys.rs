//! Measures the keys that RocksDB keeps in memory for its files (`long_keys.rs`).

use super::Database;
use crate::{error::Fault, schema::Family};
use rocksdb::properties;
use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};

#[derive(Default)]
pub(super) struct FileKeys {
    /// The cost of the long keys that were written since the last explicit flush.
    pub unflushed: AtomicU64,
    /// The version of the set of files that was measured last, and the result.
    measured: Mutex<Option<(u64, u64)>>,
}

impl Database {
    /// Implements [`crate::backend::Backend::file_key_bytes`].
    pub(super) fn file_key_bytes(&self) -> Result<u64, Fault> {
        // First, so that a concurrent flush can't hide its keys from both parts.
        let unflushed = self.file_keys.unflushed.load(Ordering::SeqCst);
        let measured = self.file_keys.measured.lock();
        let mut measured = measured.unwrap_or_else(PoisonError::into_inner);
        let version = self.sum(&Family::ALL, properties::CURRENT_SUPER_VERSION_NUMBER)?;
        let bytes = match *measured {
            Some((known, bytes)) if known == version => bytes,
            _ => self.measure_file_keys()?,
        };
        *measured = Some((version, bytes));
        Ok(bytes + unflushed)
    }

    fn measure_file_keys(&self) -> Result<u64, Fault> {
        Family::ALL.into_iter().try_fold(0, |sum, family| {
            let tables = self.files(family)?.tables.into_iter();
            let costs = tables.map(|(table, range)| table.key_cost.max(range.bytes()));
            Ok(sum + costs.sum::<u64>())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Rocks, files::Rewrite};
    use crate::{
        backend::{Backend as _, WriteBatch},
        fixture::{Store, options},
        long_key_cost,
        schema::Family,
    };
    use std::ops::Range;

    const KEY_BYTES: usize = 100_000;

    /// Rows whose keys differ only at their ends, and compress well.
    fn rows(numbers: Range<u64>) -> WriteBatch {
        let mut batch = WriteBatch::default();
        for number in numbers {
            let key = [vec![b'k'; KEY_BYTES - 8], number.to_be_bytes().to_vec()];
            batch.put(Family::Cur, &key.concat(), b"");
        }
        batch
    }

    fn tables(rocks: &Rocks) -> usize {
        rocks.database.files(Family::Cur).unwrap().tables.len()
    }

    #[test]
    fn long_keys_count_in_memtables_and_in_files() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(&options(directory.path())).unwrap();
        rocks.write(&rows(0..1)).unwrap();
        assert_eq!(rocks.file_key_bytes().unwrap(), long_key_cost(KEY_BYTES));
        rocks.flush().unwrap();
        let bounds = 2 * KEY_BYTES as u64;
        assert_eq!(rocks.file_key_bytes().unwrap(), bounds);
        rocks.write(&rows(1..101)).unwrap();
        rocks.flush().unwrap();
        drop(rocks);
        let rocks = Rocks::open(&options(directory.path())).unwrap();
        let expected = bounds + 100 * long_key_cost(KEY_BYTES);
        assert_eq!(rocks.file_key_bytes().unwrap(), expected);
    }

    #[test]
    fn a_deleted_long_key_leaves_no_boundary_of_a_count_block() {
        let mut store = Store::rocks();
        let key = |number: usize| match number {
            255..=258 => format!("{number:03}{}", "k".repeat(KEY_BYTES)),
            _ => format!("{number:03}"),
        };
        for number in 0..600 {
            store.put(&key(number), "");
        }
        assert_eq!(store.list("257", "300", 0).len(), 43);
        store.delete("255", "259");
        store.put("later", "");
        store.compact(store.view().revision()).unwrap();
        store.run_compaction();
        store.machine.flusher().flush().unwrap();
        store.machine.flusher().defragment().unwrap();
        let bytes = store.machine.read_handle().file_key_bytes().unwrap();
        assert!(bytes < 1000, "{bytes}");
    }

    #[test]
    fn indexes_of_long_keys_stay_small() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(&options(directory.path())).unwrap();
        let mut staged = rocks.stage().unwrap();
        for first in (0..1600).step_by(40) {
            staged.add(&rows(first..first + 40)).unwrap();
        }
        staged.commit().unwrap();
        assert!((2..=30).contains(&tables(&rocks)), "{}", tables(&rocks));
        let files = rocks.database.files(Family::Cur).unwrap();
        let all = files.range_of(|_| true).unwrap();
        let compacted = rocks.database.compact(Family::Cur, &all, Rewrite::Tables);
        compacted.unwrap();
        assert!((2..=30).contains(&tables(&rocks)), "{}", tables(&rocks));
        let files = rocks.database.files(Family::Cur).unwrap();
        let bytes: u64 = files.tables.iter().map(|it| it.0.bytes).sum();
        assert!(bytes < 1600 * KEY_BYTES as u64 / 4, "{bytes}");
    }
}
