//! The open log: append, read, truncate, purge.

use super::{
    batch::Batch,
    disk_space,
    durable::{Durability, Durable},
    files::{self, Files},
    index::{EntryRun, Index},
    limit::Limit,
    marks::{Marks, Op},
    record,
    recover::{self, RecoveredLog},
    segment::{self, Active, SPARE, Segment, SegmentStart},
    shared::{InlineWriterGuard, Inner, Shared},
    tail::{CACHE_BYTES_MAX, Tail},
    throttle::Throttle,
    writer::{self, Opened, Writer},
};
use crate::{
    status::WriteTracker,
    types::{Entry, Identity, LogId, Observer, OpenError, TypeConfig, Vote},
};
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{io, ops::Range, sync::Arc, thread, time::Instant};
use tokio::sync::{Notify, oneshot, watch};

/// The maximum size of one file read, unless a single entry is larger.
const READ_BYTES_MAX: u64 = 1 << 20;

/// The open log. Closed when dropped.
pub struct Wal {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Writer>>,
    thread: Mutex<Option<thread::JoinHandle<()>>>,
    /// See [`RecoveredLog::leftovers`].
    leftovers: Vec<u64>,
}

impl Wal {
    /// Opens the log. If there is none, creates one for `identity`.
    pub fn open(
        files: Arc<dyn Files>,
        segment_bytes: u64,
        identity: Option<Identity>,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, OpenError> {
        let wal = Self::open_idle(files, segment_bytes, identity, observer)?;
        wal.start()?;
        Ok(wal)
    }

    /// Like [`Wal::open`], but does not start the writer thread.
    pub(crate) fn open_idle(
        files: Arc<dyn Files>,
        segment_bytes: u64,
        identity: Option<Identity>,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io {
            path: files.path_of(""),
            source,
        };
        let lock = files.lock().map_err(io)?;
        let found = match recover::recover(&*files)? {
            Some(mut found) => {
                resume(&*files, &mut found.active).map_err(io)?;
                found
            }
            None => create(&*files, segment_bytes, identity)?,
        };
        for noted in &found.noted {
            // A crash may have come before the file was emptied.
            disk_space::clear_note(&*files, noted);
        }
        let spare = existing_spare(&*files, segment_bytes).map_err(io)?;
        let (marks, unrecorded) = (found.marks(), found.unrecorded.clone());
        let tail = Tail::new(marks, CACHE_BYTES_MAX);
        let durable = Durability {
            end: tail.durable_end(),
            stopped: false,
        };
        let shared = Arc::new(Shared {
            files,
            identity: found.identity,
            inner: Mutex::new(Inner {
                tail,
                index: found.index,
                pending: Batch::default(),
                urgent: false,
                alone: false,
                cache_bytes_max: CACHE_BYTES_MAX,
                follows: false,
                inline_task: false,
                is_low_on_space: false,
                throttle: Throttle::default(),
                limit: Limit::NONE,
                vote: marks.vote,
                committed: marks.committed,
                failed: None,
                closing: false,
            }),
            segment_bytes,
            wake: Condvar::new(),
            wake_inline: Notify::new(),
            durable: watch::Sender::new(durable),
            writing: WriteTracker::default(),
        });
        let opened = Opened {
            active: found.active,
            spare,
            noted: found.noted,
            lock,
        };
        let writer = Writer::new(shared.clone(), observer, opened);
        let wal = Self {
            shared,
            writer: Arc::new(Mutex::new(writer)),
            thread: Mutex::new(None),
            leftovers: found.leftovers,
        };
        for op in unrecorded {
            let queued = wal.push(op).map(drop);
            queued.map_err(|error| OpenError::Log(error.to_string()))?;
        }
        Ok(wal)
    }

    /// Starts the writer thread.
    fn start(&self) -> Result<(), OpenError> {
        let (runs, wakes) = (self.writer.clone(), self.shared.clone());
        let thread = thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || writer::run(&runs, &wakes))
            .map_err(|source| OpenError::Io {
                path: "thread raft-log".into(),
                source,
            })?;
        *self.thread.lock() = Some(thread);
        Ok(())
    }

    /// Runs one iteration of the writer on this thread. Returns false once the writer has stopped.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn turn(&self) -> bool {
        self.writer.lock().round().is_ok()
    }

    /// Removes the segments that are no part of the log.
    pub fn remove_leftovers(&self) -> io::Result<()> {
        for name in self.leftovers.iter().copied().map(segment::name) {
            self.shared.files.remove(&name)?;
            tracing::warn!(
                file = self.path_of(&name),
                "raft log: removed a purged segment, which a copy of the directory has left"
            );
        }
        Ok(())
    }

    /// The member and the cluster that the log belongs to.
    pub fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// The log's first and last positions, including queued changes that have not been written yet.
    pub fn marks(&self) -> Marks {
        self.shared.inner.lock().tail.marks
    }

    /// The last durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.shared.inner.lock().vote
    }

    /// Reports how far the log is durable.
    pub fn durable(&self) -> Durable {
        Durable {
            receiver: self.shared.durable.subscribe(),
        }
    }

    /// Tracks how long the oldest unfinished write has been waiting.
    pub(crate) fn writing(&self) -> &WriteTracker {
        &self.shared.writing
    }

    /// Appends entries. They can be read when this returns, and `done` is called when they are
    /// durable.
    pub fn append(
        &self,
        entries: impl Iterator<Item = Entry>,
        done: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        let mut inner = self.shared.open()?;
        let Inner { tail, pending, .. } = &mut *inner;
        for entry in entries {
            let op = Op::Append(entry.log_id);
            let mut next = tail.marks;
            next.apply(&op)?;
            let length = pending.push(op, |buffer| record::push_entry(buffer, &entry));
            tail.append(entry, length)?;
        }
        pending.sync = true;
        if pending.ops.is_empty() {
            // There are no entries to write, but the callback must wait until all earlier records
            // are durable. So queue a harmless record that repeats the last committed position.
            let op = Op::Committed(tail.marks.committed);
            tail.apply(&op)?;
            pending.push(op, |buffer| record::push_op(buffer, &op));
        }
        pending.callbacks.push((pending.ops.len(), done));
        let small = pending.is_small();
        let (alone, follows, inline_task) = (inner.alone, inner.follows, inner.inline_task);
        inner.urgent = true;
        self.shared.writing.begin();
        drop(inner);
        // For a small append, two thread switches cost more than the write. So the caller writes
        // inline (on its own thread) if that thread has nothing else to do meanwhile. That is true
        // in a single-member cluster, which has no peers. It is also true on a follower, which
        // can't respond until the entry is durable. But a leader with followers has to send them
        // the entry first.
        let sent_first = !alone && !follows;
        if small && sent_first && inline_task {
            self.shared.wake_inline.notify_one();
        } else if !small || sent_first || !self.try_write_inline() {
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    /// Writes the queued records on this thread, unless the disk is slow. During an inline write,
    /// waiting proposals can't reach the log, so they would miss the next fdatasync as well.
    fn try_write_inline(&self) -> bool {
        let writer = self.writer.try_lock();
        writer.is_some_and(|mut writer| writer.is_quick() && writer.try_write_inline())
    }

    /// On a leader with followers, writes small appends on this thread until the future is dropped.
    /// The task yields to all ready tasks before each write, so the entries have been sent to the
    /// followers by then.
    pub async fn write_inline(&self) {
        let _until_dropped = InlineWriterGuard::of(&self.shared);
        loop {
            self.shared.wake_inline.notified().await;
            tokio::task::yield_now().await;
            if !self.try_write_inline() {
                self.shared.wake.notify_one();
            }
        }
    }

    /// Makes a vote durable. The returned channel delivers the result.
    pub fn save_vote(&self, vote: Vote) -> io::Result<oneshot::Receiver<io::Result<()>>> {
        self.push_durably(Op::Vote(vote))
    }

    /// Makes the committed hint durable. The returned channel delivers the result.
    pub fn sync_committed(&self) -> io::Result<oneshot::Receiver<io::Result<()>>> {
        let committed = self.shared.inner.lock().tail.marks.committed;
        self.push_durably(Op::Committed(committed))
    }

    /// The last committed hint known to be durable.
    pub fn durable_committed(&self) -> Option<LogId> {
        self.shared.inner.lock().committed
    }

    fn push_durably(&self, op: Op) -> io::Result<oneshot::Receiver<io::Result<()>>> {
        let (sender, receiver) = oneshot::channel();
        let mut inner = self.push(op)?;
        let records = inner.pending.ops.len();
        inner.pending.votes.push((records, sender));
        inner.pending.sync = true;
        self.wake(inner);
        Ok(receiver)
    }

    /// Sets the vote that `vote` returns. Called after `save_vote` has made the vote durable.
    pub fn vote_saved(&self, vote: Vote) {
        self.shared.inner.lock().vote = Some(vote);
    }

    /// Records that the candidate of the durable vote has won. The record is written together with
    /// the next ones.
    pub fn save_election_result(&self, vote: Vote) -> io::Result<()> {
        let mut inner = self.shared.open()?;
        inner.push(Op::Vote(vote))?;
        inner.vote = Some(vote);
        Ok(())
    }

    /// Removes the entries after `after`.
    pub fn truncate(&self, after: Option<LogId>) -> io::Result<()> {
        let inner = self.push(Op::Truncate(after))?;
        self.shared.publish(&inner);
        self.wake(inner);
        Ok(())
    }

    /// Removes the entries up to `upto`.
    pub fn purge(&self, upto: LogId) -> io::Result<()> {
        let inner = self.push(Op::Purge(upto))?;
        self.shared.publish(&inner);
        self.wake(inner);
        Ok(())
    }

    /// Whether the files contain an entry with this term and index.
    pub fn has_stored(&self, id: LogId) -> bool {
        let entry = EntryRun::of_entry(&self.shared.inner.lock().index, id.index);
        entry.and_then(|entry| entry.read_id(&*self.shared.files).ok()) == Some(id)
    }

    /// When a leader's append may begin, if the volume limits its requests.
    pub fn turn_to_append(&self) -> Option<Instant> {
        (self.shared.inner.lock().throttle).turn(Instant::now)
    }

    /// Whether the disk has no space for the next segment, or the log is stuck at its limit.
    pub fn is_low_on_space(&self) -> bool {
        let inner = self.shared.inner.lock();
        inner.is_low_on_space || inner.limit.is_overdue()
    }

    /// Whether the log's limit leaves no room for another segment.
    pub(super) fn is_at_limit(&self) -> bool {
        let inner = self.shared.inner.lock();
        inner.would_exceed(inner.limit.bytes_max, self.shared.segment_bytes)
    }

    /// Locks the state, for its limits.
    pub(super) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.shared.inner.lock()
    }

    /// The free space of the log's volume, if it is known.
    pub fn free_bytes(&self) -> Option<u64> {
        self.shared.files.free_bytes()
    }

    /// Records the committed hint (the last entry known to be committed). The hint is written
    /// together with the next records. If a member starts without the hint, the next leader tells
    /// it which entries are committed.
    pub fn save_committed(&self, committed: Option<LogId>) -> io::Result<()> {
        let mut inner = self.shared.open()?;
        if inner.tail.marks.committed == committed {
            return Ok(());
        }
        inner.push(Op::Committed(committed))
    }

    /// Sets whether this member is the only one and has no peers to replicate to. If so, small
    /// appends are written inline by their caller, as long as the disk is fast, and the cache keeps
    /// only the entries that are still to be applied.
    pub fn set_alone(&self, alone: bool) {
        let mut inner = self.shared.inner.lock();
        inner.alone = alone;
        inner.resize_cache();
    }

    /// Sets the size of the entry cache in a cluster with several members.
    pub fn limit_cache(&self, bytes: usize) {
        let mut inner = self.shared.inner.lock();
        inner.cache_bytes_max = bytes;
        inner.resize_cache();
    }

    /// Drops the entries before `index` from the cache. They can still be read from the files.
    pub fn evict_before(&self, index: u64) {
        self.shared.inner.lock().tail.evict_before(index);
    }

    /// The size of the cached entries.
    pub fn cache_bytes(&self) -> usize {
        self.shared.inner.lock().tail.cache_bytes()
    }

    /// Sets whether another member is the leader. If so, small appends are written inline by their
    /// caller, as long as the disk is fast.
    pub fn set_follows(&self, follows: bool) {
        self.shared.inner.lock().follows = follows;
    }

    /// Sets whether the disk counts as fast enough for inline writes, regardless of its measured
    /// latency. For simulation.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_quick(&self, quick: bool) {
        self.writer.lock().set_quick(quick);
    }

    /// Queues a change that must be written soon.
    fn push(&self, op: Op) -> io::Result<MutexGuard<'_, Inner>> {
        let mut inner = self.shared.open()?;
        inner.push(op)?;
        inner.urgent = true;
        self.shared.writing.begin();
        Ok(inner)
    }

    fn wake(&self, inner: MutexGuard<'_, Inner>) {
        drop(inner);
        self.shared.wake.notify_one();
    }

    /// Reads the entries in `range` that the log contains, starting with the first. Returns up to
    /// `bytes_max` bytes of entries, but at least one entry.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let inner = self.shared.inner.lock();
        let marks = inner.tail.marks;
        let start = range.start.max(marks.first);
        let end = range.end.min(marks.end());
        let cached = inner.tail.cache_start();
        if start >= end {
            return Ok(Vec::new());
        }
        if start >= cached {
            return Ok(inner.tail.cached(start..end, bytes_max));
        }
        // Plan the reads under the lock, and read without it. If a segment is purged meanwhile, its
        // content stays readable as long as the plan refers to it.
        let index = &inner.index;
        let limit = index.limit(start..end.min(cached), bytes_max as u64);
        let stretches = EntryRun::plan(index, start..limit, READ_BYTES_MAX)?;
        let rest = match bytes_max {
            usize::MAX if limit < end => inner.tail.cached(limit..end, usize::MAX),
            _ => Vec::new(),
        };
        drop(inner);
        let mut entries = Vec::new();
        let name = |sequence| self.shared.files.path_of(&segment::name(sequence));
        for stretch in stretches {
            entries.extend(stretch.read(name)?);
        }
        entries.extend(rest);
        Ok(entries)
    }

    /// The first complete segment after `sequence`, and its successor.
    pub(super) fn complete_after(&self, sequence: u64) -> Option<[Arc<Segment>; 2]> {
        let inner = self.shared.inner.lock();
        let segments = &inner.index.segments;
        let mut pairs = segments.iter().zip(segments.iter().skip(1));
        let (segment, next) = pairs.find(|(segment, _)| segment.sequence > sequence)?;
        Some([segment.clone(), next.clone()])
    }

    /// The path of a log file, for error messages.
    pub(super) fn path_of(&self, name: &str) -> String {
        self.shared.files.path_of(name)
    }

    /// The approximate size of the log from `index` onward.
    pub fn bytes_since(&self, index: u64) -> u64 {
        let inner = self.shared.inner.lock();
        inner.index.bytes_since(index) + inner.pending.bytes.len() as u64
    }

    /// The index at which the newest `bytes_max` bytes of the log begin, approximately.
    pub fn first_within(&self, bytes_max: u64) -> u64 {
        let inner = self.shared.inner.lock();
        let waiting = inner.pending.bytes.len() as u64;
        inner.index.first_within(bytes_max.saturating_sub(waiting))
    }

    /// Writes the queued records and stops the writer thread.
    pub fn close(&self) {
        self.shared.inner.lock().closing = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("raft log: the writer thread panicked");
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.close();
    }
}

/// Makes the recovered records durable before the log is used.
///
/// After a process crash without a reboot, some records may exist only in the kernel's page cache,
/// and their last fdatasync may have failed. The kernel then considers the pages clean, and another
/// fdatasync would succeed without writing them. So this function rewrites every record unless a
/// mark (a record that says how far the log is durable) covers it. The records are rewritten in
/// place with identical bytes, so that a power failure during the rewrite can't destroy them.
///
/// The function also writes a new mark, which contains the number of times the log has been opened.
/// That number changes the running checksum, so the checksums of all later records differ from
/// those of any records left behind by an interrupted write.
fn resume(files: &dyn Files, active: &mut Active) -> io::Result<()> {
    files.sync_dir()?;
    active.rewrite_unsynced()?;
    if active.remaining() >= record::MARK_LEN as u64 {
        active.write(&mut [0; record::MARK_LEN], |_, _, _| {})?;
    }
    active.sync()
}

fn create(
    files: &dyn Files,
    segment_bytes: u64,
    identity: Option<Identity>,
) -> Result<RecoveredLog, OpenError> {
    let io = |source| OpenError::Io {
        path: files.path_of(&segment::name(1)),
        source,
    };
    let identity = identity
        .ok_or_else(|| OpenError::Log(format!("there is no log in {}", files.path_of(""))))?;
    let spare = files.create(SPARE, segment_bytes).map_err(io)?;
    let place = SegmentStart {
        identity,
        sequence: 1,
        previous_end: 0,
        previous_crc: 0,
        opens: 1,
        marks: Marks::default(),
    };
    let active = segment::begin(files, spare, &place).map_err(io)?;
    let mut index = Index::starting_at(Marks::default());
    index.segments.push_back(active.segment.clone());
    Ok(RecoveredLog {
        identity,
        index,
        active,
        noted: Vec::new(),
        unrecorded: Vec::new(),
        leftovers: Vec::new(),
    })
}

fn existing_spare(
    files: &dyn Files,
    segment_bytes: u64,
) -> io::Result<Option<Arc<dyn files::File>>> {
    if !files.list()?.iter().any(|name| name == SPARE) {
        return Ok(None);
    }
    let spare = files.open(SPARE)?;
    Ok((spare.len()? == segment_bytes).then_some(spare))
}

#[cfg(test)]
pub(super) mod fixture;
#[cfg(test)]
mod tests;
