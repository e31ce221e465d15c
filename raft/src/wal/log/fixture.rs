//! A log without a writer thread, on a disk that fails on demand. The unit tests run the writer
//! themselves, so they decide which records each batch contains.

use super::Wal;
use crate::{
    types::{Data, Entry, EntryPayload, Identity, Observer, log_id},
    wal::{
        files::{Directory, File, Files},
        record::{self, MARK_LEN},
        segment::SPARE,
        writer::Writer,
    },
};
use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
use std::{io, sync::Arc, thread, time::Duration};
use tempfile::TempDir;

/// Small segments, so that a few entries fill one.
pub const SEGMENT_BYTES: u64 = 4096;

pub const IDENTITY: Identity = Identity {
    member_id: 1,
    cluster_id: 7,
};

/// The faults to inject into a disk, and a record of the operations on it.
#[derive(Default)]
pub struct DiskState {
    /// The size of the largest file that can be created. `None` if there is no limit.
    pub free_bytes: Option<u64>,
    /// The next write fails with this error.
    pub write_error: Option<io::ErrorKind>,
    /// Larger writes find the disk full.
    pub write_bytes_max: Option<usize>,
    /// The minimum duration of a sync.
    pub sync_latency: Duration,
    /// After this many further syncs, each one fails.
    pub syncs_left: Option<usize>,
    /// The bytes of all writes that a sync has covered.
    pub synced: Vec<u8>,
    /// The size of each file that the log has tried to create.
    pub requested: Vec<u64>,
    pub reads: usize,
    pub syncs: usize,
}

/// A temporary directory with injected faults.
pub struct Disk {
    files: Directory,
    state: Arc<Mutex<DiskState>>,
    _dir: TempDir,
}

impl Disk {
    pub fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }

    /// The length of a file. `None` if the file does not exist.
    pub fn file_len(&self, name: &str) -> Option<u64> {
        Some(self.files.open(name).ok()?.len().unwrap())
    }

    pub fn has_spare(&self) -> bool {
        self.file_len(SPARE).is_some()
    }
}

impl Files for Disk {
    fn path_of(&self, name: &str) -> String {
        self.files.path_of(name)
    }

    fn lock(&self) -> io::Result<Box<dyn Send>> {
        Ok(Box::new(()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn File>> {
        self.state().requested.push(bytes);
        if self.free_bytes().is_some_and(|free| free < bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // The file is sparse, so that a large segment takes no space.
        self.files.create(name, 1)?.write_all_at(&[0], bytes - 1)?;
        self.open(name)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(DiskFile {
            file: self.files.open(name)?,
            state: self.state.clone(),
            unsynced: Mutex::default(),
        }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.state().free_bytes
    }
}

struct DiskFile {
    file: Arc<dyn File>,
    state: Arc<Mutex<DiskState>>,
    /// The bytes of the writes since the last sync.
    unsynced: Mutex<Vec<u8>>,
}

impl File for DiskFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.state.lock().reads += 1;
        self.file.read_exact_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.write_bytes_max.is_some_and(|max| bytes.len() > max) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some(kind) = state.write_error.take() {
            return Err(kind.into());
        }
        self.unsynced.lock().extend_from_slice(bytes);
        self.file.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.syncs += 1;
        thread::sleep(state.sync_latency);
        if let Some(left) = &mut state.syncs_left {
            *left = left.checked_sub(1).ok_or(io::ErrorKind::Other)?;
        }
        state.synced.append(&mut self.unsynced.lock());
        Ok(())
    }

    fn clear(&self) -> io::Result<()> {
        self.file.clear()
    }
}

/// Keeps the text of a fatal error.
#[derive(Default)]
pub struct FatalObserver(pub Mutex<Option<String>>);

impl Observer for FatalObserver {
    fn fatal(&self, text: &str) {
        *self.0.lock() = Some(text.into());
    }
}

/// An open log, its disk and its observer.
pub struct TestLog {
    pub wal: Wal,
    pub disk: Arc<Disk>,
    pub fatal: Arc<FatalObserver>,
}

impl TestLog {
    /// An empty log.
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self::open(Arc::new(Disk {
            files: Directory::open(dir.path(), false).unwrap(),
            state: Arc::default(),
            _dir: dir,
        }))
    }

    /// A log with the entries 0 and 1 in its first segment, entry 2 in its second segment, and no
    /// spare segment.
    pub fn with_two_segments() -> Self {
        let log = Self::new();
        log.append(1, 10);
        log.append_leaving(MARK_LEN as u64);
        log.append(1, 100);
        assert!(log.wal.turn());
        assert_eq!(log.writer().active.segment.sequence, 2);
        assert!(!log.disk.has_spare());
        log
    }

    fn open(disk: Arc<Disk>) -> Self {
        let fatal = Arc::new(FatalObserver::default());
        let wal = Wal::open_idle(disk.clone(), SEGMENT_BYTES, Some(IDENTITY), fatal.clone());
        let wal = wal.unwrap();
        Self { wal, disk, fatal }
    }

    /// Opens the log again, as after a crash of the process.
    pub fn reopen(self) -> Self {
        drop(self.wal);
        Self::open(self.disk)
    }

    pub fn writer(&self) -> MutexGuard<'_, Writer> {
        self.wal.writer.lock()
    }

    /// Queues `count` entries of term 1, each with a payload of `bytes` bytes.
    pub fn append(&self, count: u64, bytes: usize) {
        let end = self.wal.marks().end();
        let entries = (end..end + count).map(|index| entry(index, bytes));
        self.wal.append(entries, IOFlushed::noop()).unwrap();
    }

    /// Queues one entry, sized so that the next batch leaves exactly `remaining` bytes of the
    /// active segment free.
    pub fn append_leaving(&self, remaining: u64) {
        let queued = self.wal.shared.inner.lock().pending.bytes.len();
        let length = (self.writer().active.remaining() - remaining) as usize - queued.max(MARK_LEN);
        let fits = |bytes: &usize| record::push_entry(&mut Vec::new(), &entry(0, *bytes)) == length;
        self.append(1, (0..length).rev().find(fits).unwrap());
    }
}

/// An entry of term 1 with a payload of `bytes` bytes.
pub fn entry(index: u64, bytes: usize) -> Entry {
    Entry {
        log_id: log_id(1, index),
        payload: EntryPayload::Normal(Data::from_encoded(vec![1; bytes].into())),
    }
}
