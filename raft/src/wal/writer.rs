//! Writes the log: takes all queued records, writes them with one call, makes them durable with one
//! fdatasync, and notifies the callers. The writer has a dedicated thread, but the caller of a
//! small append may run the writer inline.
//!
//! A failed write or fdatasync stops the log permanently. The kernel may have dropped the data, so
//! the write is not retried, and nothing is acknowledged afterwards. A full disk does not stop the
//! log: the records wait, and the writer tries again each second. The `disk_space` module handles a
//! full disk.

use super::{
    batch::Batch,
    files::File,
    marks::Op,
    record::MARK_LEN,
    segment::{self, Active, SegmentStart},
    shared::Shared,
};
use crate::{
    status::{FULL_DISK_RETRY, PanicGuard},
    types::{LogId, Observer},
};
use parking_lot::Mutex;
use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_storage::failpoint;

/// A write that takes longer than this marks the disk as slow. While the disk is slow, no caller
/// writes inline. The limit equals the default heartbeat interval.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// A disk counts as fast again with a quick write that comes this long after the last slow one.
const SLOW_FOR: Duration = Duration::from_secs(1);
/// Up to this fraction of a segment stays unused, so that a batch isn't split.
const UNUSED_SHARE_MAX: u64 = 8;

/// Why the writer stops writing.
pub(super) enum Halt {
    /// A fatal error, with the message to log before the process exits.
    Fatal(String),
    /// The log is closing. The writer may have been waiting for disk space.
    Closed,
    /// The disk is full, and the writer runs on a caller's thread, which must not wait.
    Full,
}

/// The writer thread. Runs until the log is closed or fails.
pub fn run(writer: &Mutex<Writer>, shared: &Shared) {
    let mut turn = writer.lock();
    // Remove any segments that were purged before the restart but still exist.
    if let Err(halt) = turn.retire() {
        return turn.stop(&halt);
    }
    drop(turn);
    loop {
        let round = writer.lock().round();
        match round {
            Ok(due) if shared.wait_for_work(due) => {}
            _ => return,
        }
    }
}

/// The writer has stopped.
pub struct Ended;

impl Shared {
    /// Waits until there is something to write, the log closes, or `due` is reached. Returns false
    /// once the log has failed.
    fn wait_for_work(&self, due: Option<Instant>) -> bool {
        let mut inner = self.inner.lock();
        loop {
            if inner.failed.is_some() {
                return false;
            }
            if inner.urgent || inner.closing {
                return true;
            }
            match due {
                Some(due) => {
                    if self.wake.wait_until(&mut inner, due).timed_out() {
                        return true;
                    }
                }
                None => self.wake.wait(&mut inner),
            }
        }
    }
}

/// The state that the writer of an opened log starts with.
pub struct Opened {
    /// The segment in use.
    pub active: Active,
    /// The spare segment: the next segment file, if it has been created in advance.
    pub spare: Option<Arc<dyn File>>,
    /// Purges that are recorded in file names, because the disk was too full for a purge record.
    pub noted: Vec<LogId>,
    /// The directory lock that keeps other processes out.
    pub lock: Box<dyn Send>,
}

/// Writes to the active segment. A mutex around the writer serializes all writes.
pub struct Writer {
    pub(super) shared: Arc<Shared>,
    observer: Arc<dyn Observer>,
    pub(super) active: Active,
    pub(super) spare: Option<Arc<dyn File>>,
    /// When to try again to create a spare segment, after a failure.
    pub(super) spare_retry: Option<Instant>,
    /// Purges that are recorded in file names, because the disk was too full for a purge record. A
    /// file with such a name is kept until its purge record is durable.
    pub(super) noted: Vec<LogId>,
    /// The last purge that was attempted without a purge record, because the disk was full.
    pub(super) tried: Option<LogId>,
    batch: Batch,
    /// When the writer began to process `batch`.
    batch_started: Instant,
    /// Whether the writer is running on a caller's thread, which must not wait for disk space.
    pub(super) is_inline: bool,
    /// When the disk was last slow.
    slow: Option<Instant>,
    /// The directory lock that keeps other processes out, held until the log is closed.
    lock: Option<Box<dyn Send>>,
}

impl Writer {
    /// The writer of an opened log.
    pub fn new(shared: Arc<Shared>, observer: Arc<dyn Observer>, opened: Opened) -> Self {
        Self {
            shared,
            observer,
            active: opened.active,
            spare: opened.spare,
            spare_retry: None,
            noted: opened.noted,
            tried: None,
            batch: Batch::default(),
            batch_started: Instant::now(),
            is_inline: false,
            slow: None,
            lock: Some(opened.lock),
        }
    }

    /// Runs one iteration of the writer thread. Returns the deadline for the next iteration, if
    /// there is one.
    pub fn round(&mut self) -> Result<Option<Instant>, Ended> {
        let observer = self.observer.clone();
        let _guard = PanicGuard(&*observer, "log writer");
        match self.turn() {
            Ok(()) => Ok(self.idle()),
            Err(halt) => {
                self.stop(&halt);
                Err(Ended)
            }
        }
    }

    /// Prepares the next segment while nothing is queued. Returns the time of the next attempt, if
    /// one is needed.
    fn idle(&mut self) -> Option<Instant> {
        if self.recheck_space() {
            return Some(Instant::now() + FULL_DISK_RETRY);
        }
        if !(self.wants_spare() || self.has_single_file()) || self.shared.inner.lock().urgent {
            return None;
        }
        if self.spare_retry.is_none_or(|due| due <= Instant::now()) {
            // Ignore the error: no caller is waiting for the spare segment, and the writer will try
            // again later.
            let _ = self.make_spare();
        }
        self.spare_retry
    }

    /// Writes the queued records. Waits for disk space if there is none.
    fn turn(&mut self) -> Result<(), Halt> {
        if self.batch.ops.is_empty() && !self.take() {
            let closing = self.shared.inner.lock().closing;
            return if closing { Err(Halt::Closed) } else { Ok(()) };
        }
        self.process()
    }

    /// Writes the queued records on the caller's thread, if the batch is small and fits into the
    /// segment. Otherwise returns false, and the writer thread has to write the batch.
    pub fn try_write_inline(&mut self) -> bool {
        // If a spare segment is needed, leave the batch to the writer thread, which creates it.
        if !self.batch.ops.is_empty() || self.wants_spare() {
            return false;
        }
        let inner = self.shared.inner.lock();
        if !inner.pending.is_small() || self.active.remaining() < inner.pending.bytes.len() as u64 {
            return false;
        }
        drop(inner);
        if !self.take() {
            return true;
        }
        let observer = self.observer.clone();
        let _guard = PanicGuard(&*observer, "log writer");
        self.is_inline = true;
        let result = self.process();
        self.is_inline = false;
        match result {
            Ok(()) => true,
            Err(Halt::Full) => {
                self.shared.inner.lock().urgent = true;
                false
            }
            Err(halt) => {
                self.stop(&halt);
                true
            }
        }
    }

    /// Whether the disk counts as fast: no recent write was slow.
    pub fn is_quick(&self) -> bool {
        self.slow.is_none()
    }

    /// Sets whether the disk counts as fast.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_quick(&mut self, quick: bool) {
        self.slow = (!quick).then(Instant::now);
    }

    /// Takes all queued records. Returns false if there are none, or if the log has failed.
    fn take(&mut self) -> bool {
        let mut inner = self.shared.inner.lock();
        inner.urgent = false;
        if inner.pending.ops.is_empty() || inner.failed.is_some() {
            return false;
        }
        std::mem::swap(&mut inner.pending, &mut self.batch);
        self.batch.last = inner.tail.queued();
        true
    }

    fn process(&mut self) -> Result<(), Halt> {
        self.batch_started = Instant::now();
        let bytes = self.batch.bytes.len() as u64;
        failpoint!("raftBeforeSave");
        self.write()?;
        let purges = |op: &Op| matches!(op, Op::Purge(_));
        let purged = self.batch.ops.iter().any(|(op, _)| purges(op));
        if self.batch.sync || (purged && self.removable() > 0) {
            self.sync_upto(self.batch.last)?;
            let took = self.batch_started.elapsed();
            if took > SLOW_SYNC {
                self.slow = Some(Instant::now());
            }
            self.slow.take_if(|slow| slow.elapsed() > SLOW_FOR);
            (self.shared.inner.lock().throttle).synced(self.batch_started, took);
            self.observer.log_written(bytes, took);
            failpoint!("raftAfterSave");
            self.batch.finish(Ok(()));
            self.retire()?;
        }
        self.batch.clear();
        let inner = self.shared.inner.lock();
        self.shared.writing.done(inner.urgent);
        drop(inner);
        if self.wants_spare() && self.active.remaining() < self.shared.segment_bytes / 4 {
            // The segment is nearly full, so prepare the next one even though the writer is busy.
            let _ = self.make_spare();
        }
        Ok(())
    }

    /// Writes the batch. Whenever a segment fills up, the writer continues in a new one.
    fn write(&mut self) -> Result<(), Halt> {
        let mut batch = std::mem::take(&mut self.batch);
        let result = self.write_batch(&mut batch);
        self.batch = batch;
        result
    }

    fn write_batch(&mut self, batch: &mut Batch) -> Result<(), Halt> {
        // A batch that spans segments is written in pieces, each starting with a durability mark (a
        // record of how much of the log is synced). To put the mark in front of a piece, overwrite
        // the end of the previous piece in the buffer. That is safe, because the previous piece is
        // already in the file.
        let (mut done, mut start) = (0, 0);
        while done < batch.ops.len() {
            let switches = self.should_switch(&batch.ops[done..]);
            if switches {
                // The switch may have to wait for disk space. A purge can free that space only if
                // the entries that are already written can be committed and applied.
                self.sync_upto(batch.last - (batch.ops.len() - done) as u64)?;
                batch.finish_first(done, Ok(()));
            }
            let (bytes, ops) = (&mut batch.bytes[start..], &batch.ops[done..]);
            let write = |active: &mut Active| active.write_fitting(bytes, ops);
            let places = if switches {
                self.switch(write)?
            } else {
                self.write_to_active(write)?
            };
            done += places.len();
            start += places.iter().map(|it| it.2 as usize).sum::<usize>();
            let mut inner = self.shared.inner.lock();
            for ((op, _), place) in ops.iter().zip(places) {
                let applied = inner.index.apply(op, place);
                applied.expect("the callers' view has accepted the same change");
            }
            let last = batch.last - (batch.ops.len() - done) as u64;
            inner.tail.written(last);
        }
        Ok(())
    }

    /// Whether these records begin in the next segment. If that one is ready, a little space in the
    /// active one is left unused, because writing to both would take another sync.
    fn should_switch(&self, ops: &[(Op, u32)]) -> bool {
        let is_nearly_full = self.active.remaining() < self.shared.segment_bytes / UNUSED_SHARE_MAX;
        match self.active.fitting(ops) {
            0 => true,
            count => count < ops.len() && is_nearly_full && self.spare.is_some(),
        }
    }

    /// Repeats a write while the disk is full.
    fn write_to_active<T>(
        &mut self,
        mut write: impl FnMut(&mut Active) -> io::Result<T>,
    ) -> Result<T, Halt> {
        loop {
            match write(&mut self.active) {
                Ok(written) => return Ok(written),
                Err(error) if is_full(&error) => self.wait_for_space(&error)?,
                Err(error) => {
                    return Err(self.fatal("write", self.active.segment.sequence, &error));
                }
            }
        }
    }

    /// Makes all previous writes durable.
    pub(super) fn sync(&mut self) -> Result<(), Halt> {
        if self.active.synced_to == self.active.offset {
            return Ok(());
        }
        let start = Instant::now();
        let sequence = self.active.segment.sequence;
        self.active
            .sync()
            .map_err(|error| self.fatal("fdatasync", sequence, &error))?;
        self.observer.log_synced(start.elapsed());
        Ok(())
    }

    /// Makes all previous writes durable, and publishes that. `last` is the sequence number of the
    /// last record that was written.
    fn sync_upto(&mut self, last: u64) -> Result<(), Halt> {
        self.sync()?;
        let mut inner = self.shared.inner.lock();
        inner.tail.synced(last);
        inner.committed = inner.index.marks.committed;
        self.observer
            .entries_durable(inner.tail.durable_end(), self.batch_started);
        self.shared.publish(&inner);
        Ok(())
    }

    /// Switches to the next segment. The active one must be durable. The records of `write` become
    /// durable with the new segment's header. If they get no space, the result is empty and the switch
    /// is made without them, because only then can a purge free the previous segment.
    pub(super) fn switch<T: Default>(
        &mut self,
        mut write: impl FnMut(&mut Active) -> io::Result<T>,
    ) -> Result<T, Halt> {
        let Active {
            synced_to, offset, ..
        } = self.active;
        assert_eq!(
            synced_to, offset,
            "a segment is durable before the next begins"
        );
        failpoint!("walBeforeRotate");
        let (next, written) = loop {
            if self.spare.is_none()
                && let Err(error) = self.check_share().and_then(|()| self.make_spare())
            {
                self.wait_for_space(&error)?;
                continue;
            }
            let spare = self.spare.clone().expect("made above");
            let place = SegmentStart {
                identity: self.shared.identity,
                sequence: self.active.segment.sequence + 1,
                previous_end: self.active.offset,
                previous_crc: self.active.crc,
                opens: self.active.opens,
                marks: self.shared.inner.lock().index.marks,
            };
            let begun = segment::write_header(spare, &place).and_then(|mut next| {
                let written = match write(&mut next) {
                    Err(error) if is_full(&error) => T::default(),
                    written => written?,
                };
                let start = Instant::now();
                next.name_durably(&*self.shared.files)?;
                self.observer.log_synced(start.elapsed());
                Ok((next, written))
            });
            match begun {
                Ok(begun) => break begun,
                Err(error) if is_full(&error) => self.wait_for_space(&error)?,
                Err(error) => return Err(self.fatal("begin", place.sequence, &error)),
            }
        };
        failpoint!("walAfterRotate");
        self.spare = None;
        let mut inner = self.shared.inner.lock();
        inner.index.segments.push_back(next.segment.clone());
        drop(inner);
        if let Err(error) = self.active.seal() {
            tracing::warn!(%error, "raft log: can't seal the previous segment");
        }
        self.active = next;
        Ok(written)
    }

    pub(super) fn fatal(&self, what: &str, sequence: u64, error: &io::Error) -> Halt {
        let path = self.shared.files.path_of(&segment::name(sequence));
        Halt::Fatal(format!("raft log: {what} of {path}: {error}"))
    }

    /// Stops the log: nothing is acknowledged after this.
    fn stop(&mut self, halt: &Halt) {
        let (fatal, text) = match halt {
            Halt::Fatal(reason) => (true, reason.as_str()),
            Halt::Closed | Halt::Full => (false, "the log is closed"),
        };
        // Write a final durability mark, which records that everything before it is durable. The
        // mark is optional: the log can be opened without it.
        let active = &mut self.active;
        if !fatal && active.sync().is_ok() && active.remaining() >= MARK_LEN as u64 {
            let _ = active.write(&mut [0; MARK_LEN], |_, _, _| {});
            let _ = active.sync();
        }
        let mut inner = self.shared.inner.lock();
        inner.failed = Some(text.into());
        let mut pending = std::mem::take(&mut inner.pending);
        self.shared.publish(&inner);
        drop(inner);
        if fatal {
            self.observer.fatal(text);
        }
        self.batch.finish(Err(text));
        pending.finish(Err(text));
        self.lock = None;
    }
}

/// Whether `error` means that the disk is full or a disk quota is exceeded.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests;
