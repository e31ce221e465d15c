//! Writes more rows atomically than fit into memory (ADR 0046).
//!
//! The rows go to table files in the store's directory. RocksDB then adds the files of all families
//! to the database with one change of its manifest.
//!
//! A file's writer can't continue after an error, and its rows are lost. So while space is short, each
//! batch gets files of its own, and can be repeated. If space ends without warning, the member exits
//! once, and leaves the file [`SHORTAGE`], which tells the replay that space is short.

use super::Rocks;
use crate::{
    backend::{
        Backend as _, StagedWrite, WriteBatch, batch::Operation, long_key_cost,
        rocks_fault::quota_as_full_disk, rocks_options,
    },
    error::Fault,
    schema::Family,
    volume::Reserve,
};
use rocksdb::{Options, SstFileWriter};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{LazyLock, atomic::Ordering},
};

/// The extension of a file that is not part of the database yet.
const STAGED: &str = "staged";
/// The name of an empty file that exists from a failed write until the next successful one.
const SHORTAGE: &str = "SHORTAGE";
/// Space is short if less than this would remain after a batch. It exceeds what a flush and a
/// compaction take meanwhile.
const ROOMY_BYTES: u64 = 64 << 20;
/// The indexes of a file are built in memory, and may take this fraction of its long keys.
const INDEX_DIVISOR: u64 = 4;

/// A writer borrows its options.
static OPTIONS: LazyLock<[Options; Family::ALL.len()]> =
    LazyLock::new(|| Family::ALL.map(rocks_options::external_tables));

pub(super) struct Ingestion {
    rocks: Rocks,
    families: [Tables; Family::ALL.len()],
}

/// The files of one family. A later file takes precedence.
#[derive(Default)]
struct Tables {
    paths: Vec<PathBuf>,
    /// The writer of the last file, and its last key.
    open: Option<(SstFileWriter<'static>, Vec<u8>)>,
    /// The size of the long keys in the open file.
    long_key_bytes: u64,
    finished_bytes: u64,
}

impl Ingestion {
    pub(super) fn new(rocks: Rocks) -> Self {
        let database = &rocks.database;
        database.is_ingesting.store(true, Ordering::Relaxed);
        let has_failed = database.db.path().join(SHORTAGE).exists();
        (database.has_hidden_limit).store(has_failed, Ordering::Relaxed);
        let families = Default::default();
        Self { rocks, families }
    }

    fn append(&mut self, batch: &WriteBatch) -> Result<(), rocksdb::Error> {
        let database = &self.rocks.database;
        // A compaction must be able to merge a file with its neighbours in one step.
        let file_bytes_max = database.step_bytes / 2;
        for (family, tables) in Family::ALL.into_iter().zip(&mut self.families) {
            tables.add(database.db.path(), &batch.sorted(family), file_bytes_max)?;
        }
        Ok(())
    }

    fn finish_files(&mut self) -> Result<(), rocksdb::Error> {
        self.families.iter_mut().try_for_each(Tables::finish)
    }

    fn add_within(&mut self, batch: &WriteBatch, free_bytes: u64) -> Result<(), Fault> {
        let database = self.rocks.database.clone();
        let has_hidden_limit = database.has_hidden_limit.load(Ordering::Relaxed);
        let batch_bytes = 2 * batch.bytes() as u64;
        if !has_hidden_limit && free_bytes >= batch_bytes + ROOMY_BYTES {
            return self.add_with_room(batch);
        }
        self.finish_files().map_err(|error| self.lose(error))?;
        if has_hidden_limit || free_bytes < batch_bytes + database.step_bytes {
            self.release_reserve();
        }
        if has_hidden_limit {
            // Before the files take the space, because a flush can't wait for a user's quota.
            self.rocks.flush().map_err(|fault| self.note(fault))?;
        }
        let separately = |this: &mut Self| this.append(batch).and_then(|()| this.finish_files());
        match self.in_new_files(separately) {
            // The attempt has released the reserve.
            Err(Fault::DiskFull(_)) => self.in_new_files(separately),
            result => result,
        }
    }

    /// Continues the open files, and leaves them open.
    fn add_with_room(&mut self, batch: &WriteBatch) -> Result<(), Fault> {
        if self.families.iter().any(|it| it.open.is_some()) {
            return self.append(batch).map_err(|error| self.lose(error));
        }
        match self.in_new_files(|this| this.append(batch)) {
            Err(Fault::DiskFull(_)) => {
                (self.rocks.database.has_hidden_limit).store(true, Ordering::Relaxed);
                self.add(batch)
            }
            result => result,
        }
    }

    /// Runs `write`, which must begin without an open file. An error leaves none of its files, and
    /// releases the reserve.
    fn in_new_files(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), rocksdb::Error>,
    ) -> Result<(), Fault> {
        let counts = self.families.each_ref().map(|it| it.paths.len());
        write(self).map_err(|error| {
            for (tables, count) in self.families.iter_mut().zip(counts) {
                tables.open = None;
                for path in tables.paths.drain(count..) {
                    let _ = fs::remove_file(path);
                }
            }
            self.release_reserve();
            quota_as_full_disk(self.rocks.database.fault(error))
        })
    }

    fn release_reserve(&self) {
        Reserve::of(self.rocks.database.db.path()).release(Reserve::START_BYTES);
    }

    /// Never [`Fault::DiskFull`], because the rows that the open files already had are lost.
    fn lose(&self, error: rocksdb::Error) -> Fault {
        self.note(Fault::Backend(error.into_string()))
    }

    /// Prepares the replay if the member exits because of this fault.
    fn note(&self, fault: Fault) -> Fault {
        if !matches!(fault, Fault::DiskFull(_)) {
            let store = self.rocks.database.db.path();
            // First, because the new file needs an inode and perhaps a block.
            delete_staged_files(store);
            self.release_reserve();
            let _ = fs::File::create(store.join(SHORTAGE));
        }
        fault
    }
}

impl StagedWrite for Ingestion {
    fn add(&mut self, batch: &WriteBatch) -> Result<(), Fault> {
        self.add_within(batch, self.rocks.database.free_bytes())
    }

    fn commit(&mut self) -> Result<(), Fault> {
        self.finish_files().map_err(|error| self.lose(error))?;
        // The files are durable at once, and must not overtake the earlier writes in the memtables.
        self.rocks.flush().map_err(|fault| self.note(fault))?;
        let database = &self.rocks.database;
        let paths = self.families.each_ref().map(|it| &it.paths[..]);
        database.ingest(paths).map_err(|fault| self.note(fault))?;
        let _ = fs::remove_file(database.db.path().join(SHORTAGE));
        // The housekeeper learns of new files through its next flush.
        let bytes = self.families.iter().map(|it| it.finished_bytes).sum();
        database.unflushed_bytes.fetch_add(bytes, Ordering::Relaxed);
        database.measure_files();
        Ok(())
    }
}

impl Drop for Ingestion {
    fn drop(&mut self) {
        let database = &self.rocks.database;
        delete_staged_files(database.db.path());
        database.is_ingesting.store(false, Ordering::Relaxed);
        database.has_hidden_limit.store(false, Ordering::Relaxed);
    }
}

impl Tables {
    /// Adds sorted rows of the family. They continue the open file if they follow its last key.
    fn add(
        &mut self,
        store: &Path,
        rows: &[Operation<'_>],
        file_bytes_max: u64,
    ) -> Result<(), rocksdb::Error> {
        let (Some(first), Some(last)) = (rows.first(), rows.last()) else {
            return Ok(());
        };
        if let Some((writer, last_key)) = &self.open
            && (first.key <= &last_key[..]
                || writer.file_size() + self.long_key_bytes / INDEX_DIVISOR >= file_bytes_max)
        {
            self.finish()?;
        }
        let mut writer = match self.open.take() {
            Some((writer, _)) => writer,
            None => self.create(store, first.family)?,
        };
        for row in rows {
            if long_key_cost(row.key.len()) > 0 {
                self.long_key_bytes += row.key.len() as u64;
            }
            match row.value {
                Some(value) => writer.put(row.key, value)?,
                None => writer.delete(row.key)?,
            }
        }
        self.open = Some((writer, last.key.to_vec()));
        Ok(())
    }

    fn create(
        &mut self,
        store: &Path,
        family: Family,
    ) -> Result<SstFileWriter<'static>, rocksdb::Error> {
        let path = store.join(format!("{}-{}.{STAGED}", family.name(), self.paths.len()));
        let writer = SstFileWriter::create(&OPTIONS[family as usize]);
        writer.open(&path)?;
        self.paths.push(path);
        self.long_key_bytes = 0;
        Ok(writer)
    }

    fn finish(&mut self) -> Result<(), rocksdb::Error> {
        if let Some((mut writer, _)) = self.open.take() {
            writer.finish()?;
            self.finished_bytes += writer.file_size();
        }
        Ok(())
    }
}

/// Deletes the files of a write that was not committed. After an error, the next start tries again.
pub(super) fn delete_staged_files(store: &Path) {
    for entry in fs::read_dir(store).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|it| it == STAGED) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::options;

    fn row(number: u8) -> WriteBatch {
        let mut batch = WriteBatch::default();
        batch.put(Family::Cur, &[number], b"");
        batch
    }

    /// Stages three batches, and returns the number of their files.
    fn files(rocks: &Rocks, free_bytes: u64) -> usize {
        let mut ingestion = Ingestion::new(rocks.clone());
        for number in 0..3 {
            ingestion.add_within(&row(number), free_bytes).unwrap();
        }
        ingestion.commit().unwrap();
        ingestion.families[Family::Cur as usize].paths.len()
    }

    #[test]
    fn batches_share_a_file_while_space_allows() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(&options(directory.path())).unwrap();
        assert_eq!((files(&rocks, 100 << 20), files(&rocks, 50 << 20)), (1, 3));
    }

    #[test]
    fn only_the_write_after_a_loss_distrusts_the_free_space() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(&options(directory.path())).unwrap();
        let reserve = Reserve::of(directory.path());
        reserve.resize(4 << 20).unwrap();
        let mut ingestion = Ingestion::new(rocks.clone());
        ingestion.add_within(&row(0), 1 << 30).unwrap();
        // The file of the next family can't be created.
        let obstacle = format!("{}-0.{STAGED}", Family::Meta.name());
        fs::create_dir(directory.path().join(obstacle)).unwrap();
        let mut batch = row(1);
        batch.put(Family::Meta, b"key", b"");
        let lost = ingestion.add_within(&batch, 1 << 30);
        assert!(matches!(lost, Err(Fault::Backend(_))), "{lost:?}");
        assert!(reserve.bytes() <= Reserve::START_BYTES);
        drop((ingestion, rocks));

        let rocks = Rocks::open(&options(directory.path())).unwrap();
        assert_eq!((files(&rocks, 1 << 30), files(&rocks, 1 << 30)), (3, 1));
    }
}
