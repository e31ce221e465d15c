//! Writes the files of a snapshot that is being received. They are kept if the transfer is
//! interrupted, and each is verified once it is complete. All functions here are blocking.

use crate::state::{ReceivedSnapshot, Slot};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
};
use sternpost_proto::internal::{self as pb, SnapshotProgress, snapshot_progress::Step};
use sternpost_storage::layout;
use sternpost_storage::{Fault, SnapshotFile, StoreSummary, failpoint, snapshot};
use tokio::sync::mpsc;

/// The maximum size of a file chunk.
pub(super) const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The sender is notified each time this much has been received or verified.
const REPORT_INTERVAL_BYTES: u64 = 1 << 20;

fn invalid(detail: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, detail.into())
}

/// Reports progress to the sender. Reporting fails once the sender has disconnected.
pub(super) struct ProgressSender {
    pub(super) progress: mpsc::Sender<SnapshotProgress>,
    pub(super) bytes: u64,
}

impl ProgressSender {
    fn advance(&mut self, bytes: usize) -> io::Result<()> {
        if self.progress.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let before = self.bytes / REPORT_INTERVAL_BYTES;
        self.bytes += bytes as u64;
        if self.bytes / REPORT_INTERVAL_BYTES > before {
            let working = pb::SnapshotWorking { bytes: self.bytes };
            // If the channel is full, skip this message: the queued ones already show progress.
            let _ = self.progress.try_send(SnapshotProgress {
                step: Some(Step::Working(working)),
            });
        }
        Ok(())
    }
}

/// A file that is being received.
#[derive(Default)]
struct Received {
    bytes: u64,
    crc: u32,
    /// The file is complete and verified.
    complete: bool,
}

/// A complete file that the kernel is writing to the disk.
struct Unsynced {
    file: File,
    path: PathBuf,
}

impl Unsynced {
    /// Starts the writeback without waiting for it.
    #[expect(unsafe_code, reason = "rustix has no sync_file_range")]
    fn start(file: File, path: PathBuf) -> Self {
        // The result is ignored, because `sync` reports a failed writeback.
        // SAFETY: the descriptor is open, and the call touches no memory of ours.
        unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
        Self { file, path }
    }

    /// Makes the file durable.
    fn sync(self) -> io::Result<()> {
        let synced = self.file.sync_all();
        if synced.is_err() {
            // After a failed sync, the kernel considers the pages clean although they may not be
            // on disk. Remove the file, so that the next transfer does not resume from it.
            fs::remove_file(&self.path)?;
        }
        synced
    }
}

/// A snapshot that is being received.
pub(super) struct IncomingState {
    dir: PathBuf,
    slot: Slot,
    files: Vec<SnapshotFile>,
    received: Vec<Received>,
    /// The file that is being written.
    open: Option<(usize, File)>,
    /// The last complete file. It is synced after the next one has been received, so that the
    /// network doesn't wait for the disk.
    unsynced: Option<Unsynced>,
    working: ProgressSender,
}

impl IncomingState {
    /// Starts a transfer. If an earlier transfer left parts of `files` in `dir`, resumes from those
    /// parts. Removes everything else in `dir`.
    pub(super) fn open(
        dir: PathBuf,
        slot: Slot,
        files: Vec<SnapshotFile>,
        mut working: ProgressSender,
    ) -> io::Result<Self> {
        layout::make_dir(&dir)?;
        let mut left = leftovers(&dir, &files)?;
        let mut received = Vec::with_capacity(files.len());
        for file in &files {
            let Some(path) = left.remove(&file.name) else {
                received.push(Received::default());
                continue;
            };
            let advance = &mut |bytes| working.advance(bytes);
            let (bytes, crc) = snapshot::checksum(&path, u64::MAX, advance)?;
            received.push(Received {
                bytes,
                crc,
                complete: false,
            });
        }
        Ok(Self {
            dir,
            slot,
            files,
            received,
            open: None,
            unsynced: None,
            working,
        })
    }

    /// The size of the parts that have not been received.
    pub(super) fn missing_bytes(&self) -> u64 {
        let wanted: u64 = self.files.iter().map(|file| file.bytes).sum();
        wanted.saturating_sub(self.received.iter().map(|received| received.bytes).sum())
    }

    /// The parts of the files that have already been received.
    pub(super) fn parts(&self) -> Vec<pb::SnapshotPart> {
        let received = self.received.iter().enumerate();
        received
            .filter(|(_, received)| received.bytes > 0)
            .map(|(file, received)| pb::SnapshotPart {
                file: file as u32,
                bytes: received.bytes,
                crc32c: received.crc,
            })
            .collect()
    }

    /// Writes a file chunk.
    pub(super) fn write(&mut self, chunk: &pb::SnapshotChunk) -> io::Result<()> {
        failpoint!("snapBeforeReceive", io::Error::other);
        let number = chunk.file as usize;
        let (Some(file), Some(received)) = (self.files.get(number), self.received.get_mut(number))
        else {
            return Err(invalid("received a chunk of a file that was not announced"));
        };
        let path = self.dir.join(&file.name);
        if received.complete || chunk.data.len() > CHUNK_BYTES_MAX {
            return Err(invalid(format!(
                "{}: the file is already complete, or the chunk is too large",
                file.name
            )));
        }
        if self.open.as_ref().is_none_or(|(open, _)| *open != number) {
            let again = chunk.offset > 0;
            let options = &mut File::options();
            options.create(true).append(true);
            let opened = options.open(&path)?;
            if !again {
                opened.set_len(0)?;
                *received = Received::default();
            }
            self.open = Some((number, opened));
        }
        let end = chunk.offset.checked_add(chunk.data.len() as u64);
        if chunk.offset != received.bytes || end.is_none_or(|end| end > file.bytes) {
            return Err(invalid(format!(
                "{}: the chunk does not follow the previous one, or exceeds the file size",
                file.name
            )));
        }
        let Some((_, mut open)) = self.open.take() else {
            return Err(invalid("no file is open"));
        };
        open.write_all(&chunk.data)?;
        received.bytes += chunk.data.len() as u64;
        received.crc = crc32c::crc32c_append(received.crc, &chunk.data);
        if chunk.last {
            if (received.bytes, received.crc) != (file.bytes, chunk.crc32c) {
                fs::remove_file(&path)?;
                return Err(invalid(format!(
                    "{}: checksum or length is wrong",
                    file.name
                )));
            }
            verify_content(&path)?;
            received.complete = true;
            self.sync_last_file()?;
            self.unsynced = Some(Unsynced::start(open, path));
        } else {
            self.open = Some((number, open));
        }
        self.working.advance(chunk.data.len())
    }

    fn sync_last_file(&mut self) -> io::Result<()> {
        self.unsynced.take().map_or(Ok(()), Unsynced::sync)
    }

    /// Verifies that all files are complete, and that they contain the announced state.
    pub(super) fn finish(mut self, state: StoreSummary) -> io::Result<ReceivedSnapshot> {
        if !self.received.iter().all(|received| received.complete) {
            return Err(invalid("the transfer ended before all files were complete"));
        }
        self.sync_last_file()?;
        failpoint!("snapBeforeVerify", io::Error::other);
        self.slot.nothing_left();
        // From here on, the directory is removed if the verification fails.
        let received_snapshot = ReceivedSnapshot::new(self.dir, state, self.slot);
        snapshot::prepare(&received_snapshot.dir, &received_snapshot.state)
            .map_err(io::Error::other)?;
        Ok(received_snapshot)
    }
}

/// Removes a complete file unless it matches RocksDB's own checksums. The transfer's checksum shows
/// only that these are the sender's bytes.
fn verify_content(path: &Path) -> io::Result<()> {
    match snapshot::verify_file(path) {
        Err(Fault::DamagedFiles(text)) => {
            fs::remove_file(path)?;
            Err(invalid(format!(
                "the leader has sent a damaged file ({text}): move the leadership to another member, and replace that one"
            )))
        }
        verified => verified.map_err(io::Error::other),
    }
}

/// Returns the files left by an interrupted transfer of the same state. Removes everything else in
/// `dir`.
fn leftovers(dir: &Path, files: &[SnapshotFile]) -> io::Result<BTreeMap<String, PathBuf>> {
    let wanted: BTreeMap<&str, u64> = files
        .iter()
        .map(|file| (file.name.as_str(), file.bytes))
        .collect();
    let mut left = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (name, path) = (entry.file_name(), entry.path());
        let metadata = fs::symlink_metadata(&path)?;
        let announced = name.to_str().and_then(|name| wanted.get(name));
        if metadata.is_dir() {
            layout::remove_dir(&path)?;
        } else if metadata.is_file() && announced.is_some_and(|bytes| metadata.len() <= *bytes) {
            left.insert(name.to_string_lossy().into_owned(), path);
        } else {
            fs::remove_file(&path)?;
        }
    }
    Ok(left)
}
