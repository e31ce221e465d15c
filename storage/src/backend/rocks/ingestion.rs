//! Writes more rows atomically than fit into memory (ADR 0046).
//!
//! The rows go to table files in the store's directory. RocksDB then adds the files of all families
//! to the database with one change of its manifest.

use super::Rocks;
use crate::{
    backend::{Backend as _, StagedWrite, WriteBatch, batch::Operation, rocks_options},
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
/// With less free space than this, each batch gets files of its own. A writer can't continue after an
/// error, so only then can a batch be repeated once the disk has been full.
const ROOMY_BYTES: u64 = 512 << 20;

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
    finished_bytes: u64,
}

impl Ingestion {
    pub(super) fn new(rocks: Rocks) -> Self {
        rocks.database.is_ingesting.store(true, Ordering::Relaxed);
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

    /// Writes a batch to new files, with the space of the reserve. An error leaves none of them.
    fn add_separately(&mut self, batch: &WriteBatch) -> Result<(), Fault> {
        let database = self.rocks.database.clone();
        if database.free_bytes() < 2 * batch.bytes() as u64 + database.step_bytes {
            Reserve::of(database.db.path()).release(Reserve::START_BYTES);
        }
        let counts = self.families.each_ref().map(|it| it.paths.len());
        let written = self.append(batch).and_then(|()| self.finish_files());
        written.map_err(|error| {
            for (tables, count) in self.families.iter_mut().zip(counts) {
                tables.open = None;
                for path in tables.paths.drain(count..) {
                    let _ = fs::remove_file(path);
                }
            }
            database.fault(error)
        })
    }
}

impl StagedWrite for Ingestion {
    fn add(&mut self, batch: &WriteBatch) -> Result<(), Fault> {
        if self.rocks.database.free_bytes() >= ROOMY_BYTES {
            return self.append(batch).map_err(write_fault);
        }
        self.finish_files().map_err(write_fault)?;
        match self.add_separately(batch) {
            // The housekeeper may have been refilling the reserve.
            Err(Fault::DiskFull(_)) => self.add_separately(batch),
            result => result,
        }
    }

    fn commit(&mut self) -> Result<(), Fault> {
        self.finish_files().map_err(write_fault)?;
        // The files are durable at once, and must not overtake the earlier writes in the memtables.
        self.rocks.flush()?;
        let database = &self.rocks.database;
        database.ingest(self.families.each_ref().map(|it| &it.paths[..]))?;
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
            && (first.key <= &last_key[..] || writer.file_size() >= file_bytes_max)
        {
            self.finish()?;
        }
        let mut writer = match self.open.take() {
            Some((writer, _)) => writer,
            None => self.create(store, first.family)?,
        };
        for row in rows {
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

/// Never [`Fault::DiskFull`], because the rows that the file already had are lost.
fn write_fault(error: rocksdb::Error) -> Fault {
    Fault::Backend(error.into_string())
}

/// Deletes the files of a write that was not committed. After an error, the next start tries again.
pub(super) fn delete_staged_files(store: &Path) {
    for entry in fs::read_dir(store).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|it| it == STAGED) {
            let _ = fs::remove_file(entry.path());
        }
    }
}
