//! The audit log, which has one JSON line for each call. A line records the caller, the method, the
//! affected keys or names, the result and the duration. Values, passwords and tokens are never
//! written.
//!
//! Calls never wait for the audit log. Lines go through a bounded queue to a writer thread. If the
//! queue or the disk is full, lines are dropped. The server's log reports the loss immediately. As
//! soon as the audit log is writable again, it gets a line with the number of dropped lines.

mod context;
mod describe;
mod file;

pub use context::AuditContext;
pub use describe::{decode_short_txn, describe_request, describe_watch, is_read_only};

use file::LogFile;
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

/// The maximum number of queued lines. A full queue takes a few megabytes.
const QUEUE_LINES_MAX: usize = 16 << 10;
/// Queued lines are joined into one write of about this size.
const BATCH_BYTES: usize = 64 << 10;

/// How long shutdown waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

enum Item {
    Line(String),
    /// The writer thread signals this channel once all earlier lines are written.
    Flush(SyncSender<()>),
}

/// Handle to the audit log; its writer thread ends when the last handle is dropped.
pub struct Audit {
    queue: SyncSender<Item>,
    /// The number of lines that were dropped because the queue was full. It counts only losses that
    /// are not reported yet.
    lost: Arc<AtomicU64>,
}

impl Audit {
    /// Opens or creates the log at `path`. A file larger than `bytes_max` is rotated.
    pub fn start(path: PathBuf, bytes_max: u64) -> io::Result<Arc<Self>> {
        let file = LogFile::open(path, bytes_max)?;
        let (queue, lines) = sync_channel(QUEUE_LINES_MAX);
        let lost = Arc::<AtomicU64>::default();
        let dropped = lost.clone();
        // The thread ends when the last sender is dropped, after writing all queued lines.
        thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || write_all(file, &lines, &dropped))?;
        Ok(Arc::new(Self { queue, lost }))
    }

    /// Queues a line, or drops it if the queue is full.
    fn write(&self, line: String) {
        if self.queue.try_send(Item::Line(line)).is_err() {
            self.lost.fetch_add(1, Relaxed);
        }
    }

    /// Waits until all queued lines are written. Gives up after [`FLUSH_TIMEOUT`], in case the disk
    /// hangs.
    pub fn finish(&self) {
        let (written, done) = sync_channel(1);
        if self.queue.try_send(Item::Flush(written)).is_ok() {
            let _ = done.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

fn write_all(mut file: LogFile, items: &Receiver<Item>, lost: &AtomicU64) {
    while let Ok(first) = items.recv() {
        let (mut batch, mut count) = (String::new(), 0);
        let mut next = Some(first);
        while let Some(Item::Line(line)) = next {
            batch += &line;
            count += 1;
            let is_full = batch.len() >= BATCH_BYTES;
            next = if is_full { None } else { items.try_recv().ok() };
        }
        if count > 0 {
            file.write(&batch, count, lost.swap(0, Relaxed));
        }
        if let Some(Item::Flush(written)) = next {
            // The receiver may have timed out.
            let _ = written.send(());
        }
    }
}

#[cfg(test)]
mod tests;
