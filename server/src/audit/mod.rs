//! The audit log, which has one JSON line for each call. A line records the caller, the method, the
//! affected keys or names, the result and the duration. Values, passwords and tokens are never
//! written.
//!
//! Calls never wait for the audit log. Lines go through a bounded queue to a writer thread. If the
//! queue or the disk is full, lines are dropped. A metric counts the loss immediately. As
//! soon as the audit log is writable again, it gets a line with the number of dropped lines.

mod context;
mod describe;
mod file;

pub use context::AuditContext;
pub use describe::{decode_short_txn, describe_head, describe_request, describe_watch};

use file::LogFile;
use prometheus::IntCounter;
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

/// The maximum number of queued lines.
const QUEUE_LINES_MAX: usize = 16 << 10;
/// No line joins a queue of this size.
const QUEUE_BYTES_MAX: usize = 8 << 20;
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
    counts: Arc<Counts>,
}

/// Shared with the writer thread.
struct Counts {
    queued_bytes: AtomicUsize,
    /// Lines that were dropped because the queue was full, until the writer thread learns of them.
    unqueued: AtomicU64,
    /// All dropped lines.
    lost: IntCounter,
}

impl Audit {
    /// Opens or creates the log at `path`. A file larger than `bytes_max` is rotated. `lost` counts
    /// the dropped lines.
    pub fn start(path: PathBuf, bytes_max: u64, lost: IntCounter) -> io::Result<Arc<Self>> {
        let file = LogFile::open(path, bytes_max)?;
        let (queue, lines) = sync_channel(QUEUE_LINES_MAX);
        let counts = Arc::new(Counts {
            queued_bytes: 0.into(),
            unqueued: 0.into(),
            lost,
        });
        let shared = counts.clone();
        // The thread ends when the last sender is dropped, after writing all queued lines.
        thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || write_all(file, &lines, &shared))?;
        Ok(Arc::new(Self { queue, counts }))
    }

    /// Queues a line, or drops it if the queue is full.
    fn write(&self, line: String) {
        let (counts, bytes) = (&self.counts, line.len());
        let has_room = counts.queued_bytes.fetch_add(bytes, Relaxed) < QUEUE_BYTES_MAX;
        if has_room && self.queue.try_send(Item::Line(line)).is_ok() {
            return;
        }
        counts.queued_bytes.fetch_sub(bytes, Relaxed);
        counts.lost.inc();
        // No logging here: the server's log may be on the same disk.
        counts.unqueued.fetch_add(1, Relaxed);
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

fn write_all(mut file: LogFile, items: &Receiver<Item>, counts: &Counts) {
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
            file.write(&batch, count, counts.unqueued.swap(0, Relaxed));
            counts.queued_bytes.fetch_sub(batch.len(), Relaxed);
            if file.is_torn {
                counts.lost.inc_by(count);
            }
        }
        if let Some(Item::Flush(written)) = next {
            // The receiver may have timed out.
            let _ = written.send(());
        }
    }
}

#[cfg(test)]
mod tests;
