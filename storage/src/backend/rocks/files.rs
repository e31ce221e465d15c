//! Lists, compacts and ingests the files of a column family, and resumes a database after a full disk.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

use super::Database;
use crate::{backend::rocks_fault::fault_of_text, error::Fault, schema::Family};
use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef as _, AsRawPtr as _, Options};
use std::{
    ffi::{CStr, c_char, c_void},
    os::unix::ffi::OsStrExt as _,
    path::PathBuf,
};

#[repr(C)]
struct Key(*const u8, usize);

/// A table file that is added to a family.
#[repr(C)]
struct Ingested {
    family: Handle,
    path: Key,
    has_tombstones: bool,
}

/// The figures of a table file.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Table {
    pub bytes: u64,
    pub rows: u64,
    pub tombstones: u64,
    /// The sum of [`crate::long_key_cost`] over its rows; 0 if the file doesn't record it.
    pub key_cost: u64,
    /// The number of the oldest blob file that the table refers to; 0 for none.
    pub oldest_blob: u64,
    pub is_in_last_level: bool,
}

/// A blob file.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Blob {
    pub number: u64,
    pub bytes: u64,
    pub garbage_bytes: u64,
}

/// The first and the last key of one or more tables.
#[derive(Clone)]
pub(super) struct KeyRange(Vec<u8>, Vec<u8>);

impl KeyRange {
    pub(super) fn bytes(&self) -> u64 {
        (self.0.len() + self.1.len()) as u64
    }
}

/// The live files of a family.
#[derive(Default)]
pub(super) struct Files {
    pub tables: Vec<(Table, KeyRange)>,
    /// Oldest first.
    pub blobs: Vec<Blob>,
}

impl Files {
    /// The range that covers the selected tables, if there are any.
    pub(super) fn range_of(&self, select: impl Fn(&Table) -> bool) -> Option<KeyRange> {
        let selected = self.tables.iter().filter(|(table, _)| select(table));
        let ranges = selected.map(|(_, range)| range.clone());
        ranges.reduce(|a, b| KeyRange(a.0.min(b.0), a.1.max(b.1)))
    }
}

/// The files that a compaction writes anew.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rewrite {
    /// The tables above the last level, and those that they overlap.
    Overlapping,
    /// All tables.
    Tables,
    /// All tables, and their values in this share of the blob files, counted from the oldest.
    OldestBlobs(f64),
}

type Db = *mut ffi::rocksdb_t;
type Handle = *mut ffi::rocksdb_column_family_handle_t;

// Defined in `files.cc`. Each result is null, or the text of an error.
unsafe extern "C" {
    fn sternpost_add_listeners(options: *mut ffi::rocksdb_options_t);
    fn sternpost_resume(db: Db) -> *mut c_char;
    fn sternpost_list_files(
        db: Db,
        family: Handle,
        files: *mut c_void,
        add_table: unsafe extern "C" fn(*mut c_void, Table, Key, Key),
        add_blob: unsafe extern "C" fn(*mut c_void, Blob),
    ) -> *mut c_char;
    fn sternpost_ingest(db: Db, files: *const Ingested, count: usize) -> *mut c_char;
    fn sternpost_compact(
        db: Db,
        family: Handle,
        first: Key,
        last: Key,
        rewrites_last_level: bool,
        oldest_blobs: f64,
    ) -> *mut c_char;
}

unsafe extern "C" fn add_table(files: *mut c_void, table: Table, first: Key, last: Key) {
    // SAFETY: `files` comes from `Database::files`, and the keys are valid during the call.
    unsafe {
        let copy = |key: Key| std::slice::from_raw_parts(key.0, key.1).to_vec();
        let range = KeyRange(copy(first), copy(last));
        (*files.cast::<Files>()).tables.push((table, range));
    }
}

unsafe extern "C" fn add_blob(files: *mut c_void, blob: Blob) {
    // SAFETY: `files` comes from `Database::files`.
    unsafe { (*files.cast::<Files>()).blobs.push(blob) };
}

/// Makes a database wait for [`Database::resume`] after a full disk, and keeps [`Database::ingest`]
/// apart from the commits of compactions.
pub(super) fn add_listeners(options: &mut Options) {
    // SAFETY: the pointer is valid, and the options own the listeners.
    unsafe { sternpost_add_listeners(options.as_raw_ptr()) };
}

impl Database {
    pub(super) fn files(&self, family: Family) -> Result<Files, Fault> {
        let (mut files, family) = (Files::default(), self.family(family).inner());
        // SAFETY: `self` keeps the database and the family open, and `files` outlives the call.
        unsafe {
            let (db, out) = (self.db.as_raw_ptr(), (&raw mut files).cast());
            self.result(sternpost_list_files(db, family, out, add_table, add_blob))?;
        }
        Ok(files)
    }

    /// Moves a range of keys to the last level. RocksDB divides the work into steps.
    pub(super) fn compact(
        &self,
        family: Family,
        range: &KeyRange,
        rewrite: Rewrite,
    ) -> Result<(), Fault> {
        let _running = self.running().map_err(|error| self.fault(error))?;
        let [first, last] = [&range.0, &range.1].map(|key| Key(key.as_ptr(), key.len()));
        let (is_forced, blobs) = match rewrite {
            Rewrite::Overlapping => (false, 0.0),
            Rewrite::Tables => (true, 0.0),
            Rewrite::OldestBlobs(share) => (true, share),
        };
        // SAFETY: `self` keeps the database and the family open, and the keys outlive the call.
        unsafe {
            let (db, family) = (self.db.as_raw_ptr(), self.family(family).inner());
            self.result(sternpost_compact(db, family, first, last, is_forced, blobs))
        }
    }

    /// Moves table files into each family, all or none of them.
    pub(super) fn ingest(&self, paths: [&[PathBuf]; Family::ALL.len()]) -> Result<(), Fault> {
        let _running = self.running().map_err(|error| self.fault(error))?;
        let mut files = Vec::new();
        for (family, paths) in Family::ALL.into_iter().zip(paths) {
            let paths = paths.iter().map(|path| path.as_os_str().as_bytes());
            files.extend(paths.map(|path| Ingested {
                family: self.family(family).inner(),
                path: Key(path.as_ptr(), path.len()),
                has_tombstones: matches!(family, Family::Cur | Family::Meta),
            }));
        }
        // SAFETY: `self` keeps the database and the families open, and the paths outlive the call.
        unsafe {
            let db = self.db.as_raw_ptr();
            self.result(sternpost_ingest(db, files.as_ptr(), files.len()))
        }
    }

    /// Repeats the flush that a full disk has stopped, after which RocksDB accepts writes again.
    pub(super) fn resume(&self) -> Result<(), Fault> {
        // SAFETY: `self` keeps the database open.
        unsafe { self.result(sternpost_resume(self.db.as_raw_ptr())) }
    }

    /// Converts and frees an error.
    ///
    /// # Safety
    /// `error` is null, or a null-terminated string from `malloc`.
    pub(super) unsafe fn result(&self, error: *mut c_char) -> Result<(), Fault> {
        if error.is_null() {
            return Ok(());
        }
        // SAFETY: see above. The string is copied before it is freed.
        let text = unsafe {
            let text = CStr::from_ptr(error).to_string_lossy().into_owned();
            ffi::rocksdb_free(error.cast());
            text
        };
        Err(fault_of_text(self.db.path(), text))
    }
}
