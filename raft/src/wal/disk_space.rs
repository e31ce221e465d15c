//! Disk space for the log: prepares the next segment, removes purged segments, and handles a full
//! disk.
//!
//! A purge must work without free space. The purge record may be queued behind records that are
//! waiting for space, so the segments are removed before the purge record is written. Until the
//! record is written, a purge note stands in for it. A purge note is a file whose name records the
//! purge.

use super::{
    files::Files,
    limit::Limit,
    segment::{self, SPARE, Segment},
    writer::{Halt, Writer, is_full},
};
use crate::{status::FULL_DISK_RETRY, types::LogId};
use std::{io, sync::Arc, time::Instant};
use sternpost_storage::failpoint;

impl Writer {
    /// Whether to prepare the next segment now. This is put off while the active segment is less
    /// than half full, because a purge may still free an old segment, and reusing that one is
    /// cheaper than creating a new one.
    pub(super) fn wants_spare(&self) -> bool {
        self.spare.is_none()
            && self.active.remaining() < self.shared.segment_bytes / 2
            && !self.would_exceed(|limit| limit.bytes_max)
    }

    /// Whether another segment would exceed one of the limits.
    fn would_exceed(&self, bytes_max: fn(&Limit) -> u64) -> bool {
        let inner = self.shared.inner.lock();
        inner.would_exceed(bytes_max(&inner.limit), self.shared.segment_bytes)
    }

    /// Fails if another segment would exceed the log's share of the volume.
    pub(super) fn check_share(&self) -> io::Result<()> {
        if self.would_exceed(|limit| limit.share_bytes) {
            Err(io::Error::other("the store needs the remaining space"))
        } else {
            Ok(())
        }
    }

    /// Whether the active segment is the log's only file. In that case, if other processes fill the
    /// disk, the log can neither create a next segment nor free an older one.
    pub(super) fn has_single_file(&self) -> bool {
        self.spare.is_none() && self.shared.inner.lock().index.segments.len() == 1
    }

    /// Prepares the next segment.
    pub(super) fn make_spare(&mut self) -> io::Result<()> {
        let files = &self.shared.files;
        let created = files.create(SPARE, self.shared.segment_bytes);
        self.shared.inner.lock().is_low_on_space = created.is_err();
        match created {
            Ok(file) => {
                self.spare = Some(file);
                self.spare_retry = None;
                Ok(())
            }
            Err(error) => {
                if self.spare_retry.is_none() {
                    tracing::warn!(
                        file = files.path_of(SPARE),
                        %error,
                        "raft log: can't create the next segment; trying again each second"
                    );
                }
                // Free the space that the incomplete file takes.
                let _ = files.remove(SPARE);
                self.spare_retry = Some(Instant::now() + FULL_DISK_RETRY);
                Err(error)
            }
        }
    }

    /// Waits while the disk is full. If the write runs inline (on the appending thread instead of
    /// the writer thread), returns `Halt::Full` instead, because that thread must not block.
    pub(super) fn wait_for_space(&mut self, error: &io::Error) -> Result<(), Halt> {
        let shared = self.shared.clone();
        let dir = shared.files.path_of("");
        self.shared.writing.no_space(format!("{dir}: {error}"));
        if self.is_inline {
            return Err(Halt::Full);
        }
        if is_full(error) {
            tracing::warn!(dir, %error, "raft log: no space left on device; appends are blocked");
        }
        let mut inner = shared.inner.lock();
        // Ask for a purge even if a write has failed, and not the creation of a segment.
        inner.is_low_on_space = true;
        let until = Instant::now() + FULL_DISK_RETRY;
        let purged = inner.index.marks.purged.max(self.noted.last().copied());
        if let Some(purged) = purged.filter(|_| self.spare.is_none())
            && inner.index.removable(purged.index) > 0
        {
            drop(inner);
            // Sync first: the purge record may have been written just now, and it must be durable
            // before segments are removed.
            self.sync()?;
            return self.free_segments(purged.index, Self::keeps_purged);
        }
        while !inner.closing {
            let queued = inner.tail.marks.purged;
            if let Some(upto) = queued.filter(|_| queued > self.tried)
                && inner.index.removable(upto.index) > 0
                // The oldest segment can't be emptied while it is being read.
                && Arc::strong_count(&inner.index.segments[0]) == 1
            {
                let oldest = inner.index.segments.pop_front();
                drop(inner);
                self.tried = queued;
                return self.purge_without_record(upto, oldest.expect("checked above"));
            }
            if shared.wake.wait_until(&mut inner, until).timed_out() {
                return Ok(());
            }
        }
        Err(Halt::Closed)
    }

    /// Removes the segments up to `upto` while the purge record is still queued behind records that
    /// are waiting for disk space. A rename needs no space, so the file of the `oldest` segment gets
    /// a name that records the purge. That file is kept until the purge record is durable.
    fn purge_without_record(&mut self, upto: LogId, oldest: Arc<Segment>) -> Result<(), Halt> {
        let files = self.shared.files.clone();
        let (name, note) = (segment::name(oldest.sequence), segment::purge_note(&upto));
        if let Err(error) = files.rename(&name, &note) {
            tracing::warn!(file = files.path_of(&name), %error, "raft log: can't rename a purged segment; it is kept");
            self.shared.inner.lock().index.segments.push_front(oldest);
            return Ok(());
        }
        self.sync_dir(oldest.sequence)?;
        self.noted.push(upto);
        clear_note(&*files, &upto);
        tracing::info!(
            upto = upto.index,
            "raft log: no space left on device; purged all entries that the store has flushed"
        );
        self.free_segments(upto.index, Self::keeps_purged)
    }

    /// Removes the segments that contain only purged entries. The purge must be durable.
    pub(super) fn retire(&mut self) -> Result<(), Halt> {
        let purged = self.shared.inner.lock().index.marks.purged;
        let Some(purged) = purged else {
            return Ok(());
        };
        self.free_segments(purged.index, |it| it.keeps_purged() || it.is_busy())?;
        let files = self.shared.files.clone();
        self.noted.retain(|noted| {
            // A file that can't be removed now is removed with the next purge.
            noted.index > purged.index || files.remove(&segment::purge_note(noted)).is_err()
        });
        Ok(())
    }

    /// The number of segments that contain only purged entries.
    pub(super) fn removable(&self) -> usize {
        let inner = self.shared.inner.lock();
        let purged = inner.index.marks.purged;
        purged.map_or(0, |purged| inner.index.removable(purged.index))
    }

    /// Rechecks the free space after a shortage. Returns true if there is still no space for
    /// another segment.
    pub(super) fn recheck_space(&self) -> bool {
        let mut inner = self.shared.inner.lock();
        let is_enough = |free| free >= self.shared.segment_bytes;
        inner.is_low_on_space =
            inner.is_low_on_space && !self.shared.files.free_bytes().is_none_or(is_enough);
        inner.is_low_on_space
    }

    /// Whether purged segments are kept for later. On a full disk, other processes would take any
    /// space that is freed. But the store gets the space beyond the log's share.
    fn keeps_purged(&self) -> bool {
        self.spare.is_some() && self.recheck_space() && self.check_share().is_ok()
    }

    /// Whether removals are left to a later batch. Each needs a sync, and on a slow disk several in
    /// series would make the queued writes time out. The log must have room to go on without them.
    fn is_busy(&self) -> bool {
        let has_queued_writes = self.shared.inner.lock().pending.sync;
        has_queued_writes
            && !self.is_quick()
            && self.spare.is_some()
            && !self.would_exceed(|limit| limit.bytes_max.min(limit.share_bytes))
    }

    /// Removes the segments that contain no entries after `upto`, or reuses one as the next segment.
    /// Stops early if `keeps` says so.
    fn free_segments(&mut self, upto: u64, keeps: fn(&Self) -> bool) -> Result<(), Halt> {
        let files = self.shared.files.clone();
        while !keeps(self) && self.shared.inner.lock().index.removable(upto) > 0 {
            failpoint!("raftBeforeWALRelease");
            let oldest = self.shared.inner.lock().index.segments.pop_front();
            let oldest = oldest.expect("a removable segment is there");
            let name = segment::name(oldest.sequence);
            // Don't recycle the file while a reader may still be using the segment.
            let is_normal = || {
                oldest
                    .file
                    .len()
                    .is_ok_and(|len| len == self.shared.segment_bytes)
            };
            let reusable = self.spare.is_none() && Arc::strong_count(&oldest) == 1 && is_normal();
            let released = if reusable {
                files.rename(&name, SPARE)
            } else {
                files.remove(&name)
            };
            if let Err(error) = released {
                tracing::warn!(file = files.path_of(&name), %error, "raft log: can't remove a purged segment; trying again later");
                self.shared.inner.lock().index.segments.push_front(oldest);
                return Ok(());
            }
            // Make each removal durable before the next one, so that a crash can't leave a gap.
            self.sync_dir(oldest.sequence)?;
            failpoint!("raftAfterWALRelease");
            if reusable {
                self.spare = Some(oldest.file.clone());
                self.spare_retry = None;
            }
        }
        Ok(())
    }

    /// Makes the removal or renaming of a segment durable.
    fn sync_dir(&self, sequence: u64) -> Result<(), Halt> {
        let synced = self.shared.files.sync_dir();
        synced.map_err(|error| self.fatal("remove", sequence, &error))
    }
}

/// Frees the space of the segment that has become the note for a purge up to `upto`.
pub(super) fn clear_note(files: &dyn Files, upto: &LogId) {
    let note = segment::purge_note(upto);
    if let Err(error) = files.open(&note).and_then(|file| file.clear()) {
        tracing::warn!(file = files.path_of(&note), %error, "raft log: can't free the space of a purged segment");
    }
}

#[cfg(test)]
mod tests;
