//! The sender's file I/O: copies the store, and streams the parts that the receiver lacks. The
//! functions are blocking, and are paced to protect the leader's own writes.
//!
//! A file is completed only if it matches RocksDB's own checksums. So a leader finds its damage
//! itself, and passes it on to no version of the receiver.

use crate::{
    state::{LogPin, Snapshots},
    types::Observer,
};
use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};
use sternpost_proto::internal::{
    self as pb, SnapshotChunk, SnapshotPart, SnapshotUpload, snapshot_upload::Part,
};
use sternpost_storage::layout;
use sternpost_storage::{Checkpoint, DiskPace, Fault, Job, failpoint, snapshot};
use tokio::sync::{mpsc, oneshot};

/// The size of a file chunk: small enough not to delay other messages for long, and large enough to
/// keep the overhead low.
const CHUNK_BYTES: usize = 256 << 10;
const _: () = assert!(CHUNK_BYTES <= super::incoming::CHUNK_BYTES_MAX);

/// This much is sent without pacing, which takes a few seconds. Most stores are smaller, so their
/// clusters regain a member as soon as possible.
const UNPACED_BYTES: u64 = 512 << 20;

/// The error message for a snapshot that was sent completely but must not be installed.
const LOG_PURGED: &str = "the log after the snapshot was purged; sending a newer snapshot next";
const SPACE_NEEDED: &str = "a rewrite needs the snapshot's space; sending a newer snapshot next";

/// Sends the files of a store.
pub(super) struct Upload {
    pub(super) snapshots: Arc<Snapshots>,
    /// The leader's vote.
    pub(super) vote: pb::Vote,
    pub(super) uploads: mpsc::Sender<SnapshotUpload>,
    /// The parts that the receiver has already.
    pub(super) have: oneshot::Receiver<Vec<SnapshotPart>>,
    /// Keeps the log after the snapshot.
    pub(super) pin: Arc<LogPin>,
}

/// A temporary checkpoint. Dropping this value removes the checkpoint's directory.
struct TempCheckpoint {
    dir: PathBuf,
}

impl Drop for TempCheckpoint {
    fn drop(&mut self) {
        if let Err(error) = layout::remove_dir(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "can't remove the copy of a sent snapshot");
        }
    }
}

fn gone<T>(_: T) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the transfer was aborted")
}

/// Converts a fault of this member's store. Only damage becomes `InvalidData`.
fn store_error(fault: Fault) -> io::Error {
    match fault {
        Fault::DamagedFiles(text) => io::Error::new(io::ErrorKind::InvalidData, text),
        other => io::Error::other(other),
    }
}

/// Tells the observer if a transfer has failed because a file of the store is damaged or unreadable.
fn report_damage(observer: &dyn Observer, error: &io::Error) {
    if error.kind() == io::ErrorKind::InvalidData || error.raw_os_error() == Some(libc::EIO) {
        observer.store_damaged(&error.to_string());
    }
}

impl Upload {
    /// Copies the store and sends its files. This call blocks, and returns early if the receiver
    /// stops accepting chunks.
    pub(super) fn run(self) -> io::Result<()> {
        let observer = self.snapshots.observer();
        self.send_store()
            .inspect_err(|error| report_damage(&*observer, error))
    }

    /// If the log entries that follow the snapshot have been purged, the receiver does not install
    /// the snapshot, because it would need another one at once. The receiver still keeps the files,
    /// because most of them are also part of the next snapshot.
    fn send_store(self) -> io::Result<()> {
        let begun = Instant::now();
        let copy = TempCheckpoint {
            dir: self.snapshots.outgoing(),
        };
        layout::make_dir(&self.snapshots.stores.outgoing())?;
        let checkpoint = self.snapshots.flusher.checkpoint(&copy.dir);
        let checkpoint = checkpoint.map_err(store_error)?;
        let total: u64 = checkpoint.files.iter().map(|file| file.bytes).sum();
        let applied = checkpoint.state.applied;
        tracing::info!(
            applied.term, applied.index, bytes = total, files = checkpoint.files.len(),
            took = ?begun.elapsed(), "created snapshot for peer"
        );
        failpoint!("snapBeforeSend", io::Error::other);
        self.send(Part::Offer(offer(self.vote, &checkpoint)))?;
        let Self {
            uploads,
            have,
            pin,
            snapshots,
            ..
        } = self;
        let have = have.blocking_recv().map_err(gone)?;
        let mut pieces = ChunkSender {
            uploads,
            pace: snapshots.space.pace.clone(),
            sent: 0,
        };
        for (number, file) in checkpoint.files.iter().enumerate() {
            let part = have.iter().find(|part| part.file as usize == number);
            let begin = part.filter(|part| part.bytes <= file.bytes);
            let path = copy.dir.join(&file.name);
            pieces.file(number as u32, &path, begin)?;
            fs::remove_file(path)?;
            // The remaining hard links keep the files that the rewrite replaces.
            if snapshots.space.starves_rewrite() {
                return Err(io::Error::new(io::ErrorKind::Interrupted, SPACE_NEEDED));
            }
        }
        if pin.is_released() {
            return Err(io::Error::new(io::ErrorKind::Interrupted, LOG_PURGED));
        }
        pieces.send(Part::End(pb::SnapshotEnd {}))?;
        tracing::info!(bytes = pieces.sent, took = ?begun.elapsed(), "sent snapshot to peer");
        Ok(())
    }

    fn send(&self, part: Part) -> io::Result<()> {
        let upload = SnapshotUpload { part: Some(part) };
        self.uploads.blocking_send(upload).map_err(gone)
    }
}

fn offer(vote: pb::Vote, checkpoint: &Checkpoint) -> pb::SnapshotOffer {
    let state = &checkpoint.state;
    let files = checkpoint.files.iter().map(|file| pb::SnapshotFile {
        name: file.name.clone(),
        bytes: file.bytes,
    });
    pb::SnapshotOffer {
        vote: Some(vote),
        last: Some(pb::LogId {
            term: state.applied.term,
            index: state.applied.index,
        }),
        membership: state.membership.clone().unwrap_or_default(),
        revision: state.revision,
        state_digest: state.digest,
        files: files.collect(),
    }
}

/// Sends file chunks at the pace of background work.
struct ChunkSender {
    uploads: mpsc::Sender<SnapshotUpload>,
    pace: Arc<DiskPace>,
    sent: u64,
}

impl ChunkSender {
    /// Sends the part of one file that the receiver lacks.
    fn file(&mut self, number: u32, path: &Path, have: Option<&SnapshotPart>) -> io::Result<()> {
        let (mut offset, mut crc) = match have {
            Some(part) if is_prefix(path, part)? => (part.bytes, part.crc32c),
            _ => (0, 0),
        };
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        loop {
            let mut data = Vec::with_capacity(CHUNK_BYTES);
            let got = (&mut file)
                .take(CHUNK_BYTES as u64)
                .read_to_end(&mut data)?;
            crc = crc32c::crc32c_append(crc, &data);
            let last = got < CHUNK_BYTES;
            if last {
                // Not earlier: the paced reads have brought the file into the page cache.
                snapshot::verify_file(path).map_err(store_error)?;
            }
            self.send(Part::Chunk(SnapshotChunk {
                file: number,
                offset,
                data: data.into(),
                last,
                crc32c: if last { crc } else { 0 },
            }))?;
            offset += got as u64;
            self.sent += got as u64;
            if last {
                return Ok(());
            }
            if self.sent > UNPACED_BYTES {
                self.pace.wait(Job::Snapshot, got);
            }
        }
    }

    fn send(&self, part: Part) -> io::Result<()> {
        let upload = SnapshotUpload { part: Some(part) };
        self.uploads.blocking_send(upload).map_err(gone)
    }
}

/// Whether our file begins with the part that the receiver has already.
fn is_prefix(path: &Path, part: &SnapshotPart) -> io::Result<bool> {
    let found = snapshot::checksum(path, part.bytes, &mut |_| Ok(()))?;
    Ok(found == (part.bytes, part.crc32c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    #[derive(Default)]
    struct DamageObserver(AtomicBool);

    impl Observer for DamageObserver {
        fn store_damaged(&self, _: &str) {
            self.0.store(true, Relaxed);
        }

        fn fatal(&self, text: &str) {
            panic!("{text}");
        }
    }

    #[test]
    fn a_read_error_or_a_wrong_checksum_marks_the_store_as_damaged() {
        for (error, is_damage) in [
            (io::Error::from_raw_os_error(libc::EIO), true),
            (store_error(Fault::DamagedFiles("checksum".into())), true),
            (io::Error::from_raw_os_error(libc::ENOSPC), false),
            (io::Error::from_raw_os_error(libc::EMFILE), false),
            (gone(()), false),
        ] {
            let observer = DamageObserver::default();
            report_damage(&observer, &error);
            assert_eq!(observer.0.into_inner(), is_damage, "{error}");
        }
    }

    /// `report_damage` decides by that code.
    #[test]
    fn a_read_error_keeps_its_code() {
        let (uploads, _receiver) = mpsc::channel(1);
        let mut sender = ChunkSender {
            uploads,
            pace: Arc::default(),
            sent: 0,
        };
        // A directory can be opened, but not read.
        let dir = tempfile::tempdir().unwrap();
        for have in [
            None,
            Some(SnapshotPart {
                bytes: 1,
                ..Default::default()
            }),
        ] {
            let error = sender.file(0, dir.path(), have.as_ref()).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(libc::EISDIR), "{error}");
        }
    }
}
