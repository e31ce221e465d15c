//! Implements openraft's log storage on top of the log on disk.
//!
//! It upholds openraft's storage contract:
//!
//! - A vote's term and candidate are durable when `save_vote` returns.
//! - Entries can be read when `append` returns, and its callback is called after their fdatasync.
//! - All writes reach the disk in the order of the calls.
//! - The log never has a hole.
//!
//! The committed hint (the last entry known to be committed) is written together with the next
//! records, or on its own within two seconds. After an error, nothing is acknowledged.

use super::{
    durable::Durable,
    files::{Directory, Files},
    log::Wal,
    marks::Marks,
    segment::Segment,
    term_starts::TermStarts,
};
use crate::{
    status::{NodeCounters, WriteTracker},
    types::{AppendGuard, Entry, Identity, LogId, Observer, OpenError, TypeConfig, Vote, codec},
};
use futures_util::Stream;
use openraft::{
    OptionalSend, RaftLogReader,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
    vec,
};
use sternpost_proto::internal::TermSpan;
use sternpost_storage::failpoint;

/// The size of a segment. It is small for two reasons. First, even an empty log takes the space of
/// two segments, one in use and one spare. Second, the store is flushed at least once per 32 MiB of
/// log, and small segments let each flush free disk space.
pub const SEGMENT_BYTES: u64 = 8 << 20;
/// The maximum size of a read for replication or apply, unless a single entry is larger. This much
/// fits into one message to a peer.
const LIMITED_BYTES_MAX: usize = 1 << 20;

/// How long a committed hint waits for another record before it is synced on its own.
const HINT_WAIT: Duration = Duration::from_secs(1);

/// How often, and how many times, held entries check for room in the log.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(5);
const ROOM_POLLS: u32 = 1000;

/// The options of a log.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// The log's directory; created if it is missing.
    pub dir: PathBuf,
    /// The size of new segments: [`SEGMENT_BYTES`], except in tests.
    pub segment_bytes: u64,
    /// The IDs for a new log; ignored if there is a log.
    pub identity: Option<Identity>,
    /// Never sync: a crash of the machine may lose everything.
    pub unsafe_no_fsync: bool,
}

/// The state of the log at the time it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The member and the cluster that the log belongs to.
    pub identity: Identity,
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last committed hint.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The last entry, or the last purged entry if the log is empty.
    pub last: Option<LogId>,
}

/// The raft log of this member. Cheap to clone. Dropping the last clone closes the log.
#[derive(Clone)]
pub struct LogStore {
    wal: Arc<Wal>,
    term_starts: Arc<TermStarts>,
    counters: Option<Arc<NodeCounters>>,
    guard: Option<Arc<dyn AppendGuard>>,
}

impl LogStore {
    /// Opens the log, or creates one. All recovered records are durable when this returns.
    pub fn open(
        options: &WalOptions,
        observer: Arc<dyn Observer>,
    ) -> Result<(Self, Recovered), OpenError> {
        let files = Directory::open(&options.dir, !options.unsafe_no_fsync);
        let files = files.map_err(|source| OpenError::Io {
            path: options.dir.display().to_string(),
            source,
        })?;
        Self::open_in(Arc::new(files), options, observer)
    }

    /// Opens the log in any implementation of `Files`, instead of a real directory.
    pub fn open_in(
        files: Arc<dyn Files>,
        options: &WalOptions,
        observer: Arc<dyn Observer>,
    ) -> Result<(Self, Recovered), OpenError> {
        let wal = Wal::open(files, options.segment_bytes, options.identity, observer)?;
        Ok(Self::from_wal(wal))
    }

    /// Opens the log without a writer thread: [`LogStore::turn`] runs the writer.
    #[cfg(any(test, feature = "testing"))]
    pub fn open_idle(
        files: Arc<dyn Files>,
        options: &WalOptions,
        observer: Arc<dyn Observer>,
    ) -> Result<(Self, Recovered), OpenError> {
        let wal = Wal::open_idle(files, options.segment_bytes, options.identity, observer)?;
        Ok(Self::from_wal(wal))
    }

    /// Runs one iteration of the log's writer. Returns false once the writer has stopped.
    #[cfg(any(test, feature = "testing"))]
    pub fn turn(&self) -> bool {
        self.wal.turn()
    }

    fn from_wal(wal: Wal) -> (Self, Recovered) {
        let marks = wal.marks();
        let recovered = Recovered {
            identity: wal.identity(),
            vote: marks.vote,
            committed: marks.committed,
            purged: marks.purged,
            last: marks.last,
        };
        let log = Self {
            wal: Arc::new(wal),
            term_starts: Arc::default(),
            counters: None,
            guard: None,
        };
        (log, recovered)
    }

    /// Makes the log report the committed index and the entries of leases to `counters`. openraft
    /// saves that index in the log before it reports the index anywhere else.
    pub(crate) fn with_counters(mut self, counters: Arc<NodeCounters>) -> Self {
        self.counters = Some(counters);
        self
    }

    /// Makes the log show entries to `guard` before it appends them.
    pub(crate) fn with_guard(mut self, guard: Option<Arc<dyn AppendGuard>>) -> Self {
        self.guard = guard;
        self
    }

    /// Reports how far the log is durable on this member. An entry is applied only once the entry
    /// is durable.
    pub fn durable(&self) -> Durable {
        self.wal.durable()
    }

    /// Tracks how long the oldest unfinished write has been waiting.
    pub(crate) fn writing(&self) -> &WriteTracker {
        self.wal.writing()
    }

    /// Sets whether this member is the only one. This has no effect on the content of the log or on
    /// its durability, only on the size of the entry cache and on which thread writes small appends.
    pub fn set_alone(&self, alone: bool) {
        self.wal.set_alone(alone);
    }

    /// Sets the size of the entry cache in a cluster with several members.
    pub(crate) fn limit_cache(&self, bytes: usize) {
        self.wal.limit_cache(bytes);
    }

    /// Drops the entries before `index` from the cache.
    pub(crate) fn evict_before(&self, index: u64) {
        self.wal.evict_before(index);
    }

    /// The size of the cached entries.
    pub(crate) fn cache_bytes(&self) -> usize {
        self.wal.cache_bytes()
    }

    /// Sets whether another member is the leader. This only affects which thread writes small
    /// appends.
    pub fn set_follows(&self, follows: bool) {
        self.wal.set_follows(follows);
    }

    /// On a leader with followers, writes small appends on the thread that appended them, until the
    /// future is dropped.
    pub async fn write_inline(&self) {
        self.wal.write_inline().await;
    }

    /// Sets whether the disk counts as fast enough to write small appends on the caller's thread,
    /// regardless of its measured latency.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_quick(&self, quick: bool) {
        self.wal.set_quick(quick);
    }

    /// The approximate size of the log from `index` onward.
    pub fn log_bytes_since(&self, index: u64) -> u64 {
        self.wal.bytes_since(index)
    }

    /// The index at which the newest `bytes_max` bytes of the log begin, approximately.
    pub(crate) fn first_within(&self, bytes_max: u64) -> u64 {
        self.wal.first_within(bytes_max)
    }

    /// Limits the log to `bytes_max`, or to its share of the volume if that is less.
    pub(crate) fn set_limits(&self, bytes_max: u64, share_bytes: u64) {
        let limit = &mut self.wal.inner().limit;
        (limit.bytes_max, limit.share_bytes) = (bytes_max.min(share_bytes), share_bytes);
    }

    /// The limit for the size of the log.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.wal.inner().limit.bytes_max
    }

    /// Whether the limit leaves no room for another segment.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.wal.is_at_limit()
    }

    /// Waits until `bytes` of further entries keep the log within its limit. Gives up after a few
    /// seconds, so that a store that can't be flushed still gets the entries that free space.
    pub(super) async fn wait_for_room(&self, bytes: u64) {
        for _ in 0..ROOM_POLLS {
            if self.wal.inner().admits(bytes) {
                return;
            }
            tokio::time::sleep(ROOM_POLL_INTERVAL).await;
        }
        self.wal.inner().stop_holding();
    }

    /// Whether the disk has no space for the log's next segment, or the log is stuck at its limit.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.wal.is_low_on_space()
    }

    /// When a leader's append may begin, if the volume limits its requests.
    pub(super) fn turn_to_append(&self) -> Option<Instant> {
        self.wal.turn_to_append()
    }

    /// The free space of the log's volume, if it is known.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.wal.free_bytes()
    }

    /// If a write is waiting for disk space, purges the log up to `upto`. The store must have
    /// flushed up to that entry.
    ///
    /// This avoids a deadlock. The write can't finish until a purge has freed space, but openraft
    /// can't request a purge while it waits for that write. It waits when it saves a vote, and when
    /// it applies an entry that the other members have committed. Later, openraft requests the same
    /// purge itself.
    pub(crate) fn purge_if_blocked(&self, upto: LogId) -> io::Result<()> {
        let wait = self.writing().waits();
        let is_blocked = wait.is_some_and(|wait| wait.full.is_some());
        let is_new = self.wal.marks().purged < Some(upto);
        // Don't purge if the log conflicts with an installed snapshot, because openraft has to
        // repair the log in that case.
        if is_blocked && is_new && self.wal.has_stored(upto) {
            self.wal.purge(upto)
        } else {
            Ok(())
        }
    }

    /// The first complete segment after `sequence`, and its successor.
    pub(super) fn complete_after(&self, sequence: u64) -> Option<[Arc<Segment>; 2]> {
        self.wal.complete_after(sequence)
    }

    /// The path of a log file, for error messages.
    pub(crate) fn path_of(&self, name: &str) -> String {
        self.wal.path_of(name)
    }

    /// The range of indexes that the log contains.
    pub fn range(&self) -> Range<u64> {
        let marks = self.wal.marks();
        marks.first..marks.end()
    }

    /// The log's last entry, vote and committed hint, whether they are durable or not.
    pub(crate) fn marks(&self) -> Marks {
        self.wal.marks()
    }

    /// The first entries of the newest terms that were appended or loaded.
    pub(crate) fn term_starts(&self) -> Vec<TermSpan> {
        self.term_starts.all()
    }

    /// Adds the recovered entries from `first` on to [`Self::term_starts`].
    pub(crate) fn load_term_starts(&self, first: u64) -> io::Result<()> {
        self.term_starts.load(&self.wal, first)
    }

    /// Whether the log contains no more than the entry that bootstraps a cluster. If so, this
    /// member has not taken part in a cluster yet, or has lost its data.
    pub fn is_new(&self) -> bool {
        self.range().end <= 1
    }

    /// Advances the log past `mark`, the last entry of an installed snapshot. This is needed if a
    /// crash interrupted the install before the log was purged. Entries that conflict with the
    /// snapshot are removed. Returns whether the log was changed.
    pub(crate) fn forward(&self, mark: LogId) -> io::Result<bool> {
        let marks = self.wal.marks();
        if marks.purged >= Some(mark) {
            return Ok(false);
        }
        let own = self.wal.read(mark.index..mark.index + 1, usize::MAX)?;
        match own.first() {
            // The log contains the snapshot's last entry, so it can continue as it is.
            Some(own) if own.log_id == mark => return Ok(false),
            Some(_) => self.wal.truncate(marks.purged)?,
            None => {}
        }
        self.wal.purge(mark)?;
        Ok(true)
    }

    /// Removes the segments that a copy has left. The store must have all purged entries.
    pub(crate) fn remove_leftovers(&self) -> io::Result<()> {
        self.wal.remove_leftovers()
    }

    /// Makes the committed hint durable.
    pub(crate) async fn sync_committed(&self) -> io::Result<()> {
        let stopped = |_| io::Error::other("the log is closed");
        self.wal.sync_committed()?.await.map_err(stopped)?
    }

    /// Makes each committed hint durable that no later record has taken to the disk. Runs until the
    /// log is closed.
    ///
    /// Otherwise a crash would lose the hint for an idle cluster's last write, however old that is.
    /// The guard then couldn't keep a reverted majority from replacing the write.
    pub(crate) async fn sync_waiting_hints(&self) -> io::Result<()> {
        loop {
            let committed = self.wal.marks().committed;
            tokio::time::sleep(HINT_WAIT).await;
            if self.wal.durable_committed() < committed {
                self.sync_committed().await?;
            }
        }
    }

    /// Writes the queued records and stops the writer thread. The log accepts nothing afterwards.
    pub fn close(&self) {
        self.wal.close();
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.wal.read(bounds(&range), usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.wal.vote())
    }

    /// Returns no entries if the entry at `start` has been purged. Otherwise, the caller would
    /// mistake the first returned entry for the one at `start`.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.wal.read(start..end, LIMITED_BYTES_MAX)?;
        if entries
            .first()
            .is_some_and(|entry| entry.log_id.index != start)
        {
            entries.clear();
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        EntryStream {
            wal: self.wal.clone(),
            rest: bounds(&range),
            ready: Vec::new().into_iter(),
        }
    }
}

/// Reads entries in pieces of limited size. The stream never returns `Pending`, so that the apply
/// task collects all entries into one batch.
struct EntryStream {
    wal: Arc<Wal>,
    rest: Range<u64>,
    ready: vec::IntoIter<Entry>,
}

impl Stream for EntryStream {
    type Item = io::Result<Entry>;

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.ready.len() == 0 && !this.rest.is_empty() {
            match this.wal.read(this.rest.clone(), LIMITED_BYTES_MAX) {
                Ok(entries) => {
                    this.rest.start = match entries.last() {
                        Some(last) => last.log_id.index + 1,
                        None => this.rest.end,
                    };
                    this.ready = entries.into_iter();
                }
                Err(error) => {
                    this.rest.start = this.rest.end;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
        Poll::Ready(this.ready.next().map(Ok))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let marks = self.wal.marks();
        Ok(LogState {
            last_purged_log_id: marks.purged,
            last_log_id: marks.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // openraft saves a vote again once its candidate has won. A member that forgets the result
        // has still voted, so no election waits for two more syncs.
        let cast = Vote {
            committed: false,
            ..*vote
        };
        if vote.committed && self.wal.vote() == Some(cast) {
            return self.wal.save_election_result(*vote);
        }
        failpoint!("raftBeforeSaveVote");
        let durable = self.wal.save_vote(*vote)?;
        let stopped = |_| io::Error::other("the log is closed");
        durable.await.map_err(stopped)??;
        failpoint!("raftAfterSaveVote");
        self.wal.vote_saved(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let (Some(counters), Some(committed)) = (&self.counters, &committed) {
            counters.set_committed(committed.index);
        }
        self.wal.save_committed(committed)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.wal.marks().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().inspect(|entry| {
            self.term_starts.record(entry);
            if let Some(counters) = &self.counters {
                counters.lease_entries().record(entry);
            }
        });
        let Some(guard) = self.guard.as_ref().filter(|guard| guard.is_armed()) else {
            return self.wal.append(entries, callback);
        };
        let entries: Vec<Entry> = entries.collect();
        for entry in &entries {
            guard.before_append(&codec::entry_to_message(entry))?;
        }
        self.wal.append(entries.into_iter(), callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let end = last_log_id.map_or(0, |id| id.index.saturating_add(1));
        self.term_starts.forget(end..);
        self.wal.truncate(last_log_id)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.term_starts.forget(..=log_id.index);
        self.wal.purge(log_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        types::log_id,
        wal::log::fixture::{FatalObserver, IDENTITY, TestLog, entry},
    };

    /// A log without a writer thread. Its files contain `count` entries of term 1.
    fn with_entries(count: u64) -> LogStore {
        let log = TestLog::new();
        log.append(count, 100);
        assert!(log.wal.turn());
        LogStore::from_wal(log.wal).0
    }

    fn append(log: &LogStore, range: Range<u64>, bytes: usize) {
        let entries = range.map(|index| entry(index, bytes));
        log.wal.append(entries, IOFlushed::noop()).unwrap();
    }

    #[test]
    fn a_segment_of_the_default_size_holds_several_large_entries() {
        let dir = tempfile::tempdir().unwrap();
        let options = WalOptions {
            dir: dir.path().into(),
            segment_bytes: SEGMENT_BYTES,
            identity: Some(IDENTITY),
            unsafe_no_fsync: true,
        };
        let (log, _) = LogStore::open(&options, Arc::new(FatalObserver::default())).unwrap();
        append(&log, 0..2, 1 << 20);
        log.close();
        assert_eq!(log.durable().index(), Some(1));
        assert!(log.complete_after(0).is_none());
    }

    #[test]
    fn a_log_is_new_until_an_entry_follows_the_bootstrap_entry() {
        let is_new = [0, 1, 2].map(|count| with_entries(count).is_new());
        assert_eq!(is_new, [true, true, false]);
    }

    #[test]
    fn a_write_is_tracked_until_the_writer_has_finished_it() {
        let log = with_entries(1);
        append(&log, 1..2, 10);
        assert!(log.writing().waits().is_some());
        assert!(log.turn());
        assert!(log.writing().waits().is_none());
        log.close();
        assert!(!log.turn());
    }

    #[test]
    fn a_failure_to_create_the_next_segment_is_reported_as_low_space() {
        let TestLog { wal, disk, .. } = TestLog::new();
        let (log, _) = LogStore::from_wal(wal);
        assert!(!log.is_low_on_space());
        disk.state().free_bytes = Some(0);
        assert!(log.turn());
        assert!(log.is_low_on_space());
    }

    #[test]
    fn queued_records_count_toward_the_size_of_the_log() {
        let log = with_entries(10);
        let written = log.log_bytes_since(6);
        assert_eq!(log.first_within(written), 6);
        append(&log, 10..11, 200);
        let with_queued = log.log_bytes_since(6);
        assert!(with_queued > written + 200, "{with_queued}");
        assert_eq!(log.first_within(with_queued), 6);
        assert!(log.first_within(written) > 6);
    }

    #[test]
    fn a_direct_purge_needs_a_blocked_write_and_a_matching_stored_entry() {
        let log = with_entries(5);
        let purged_after = |upto| {
            log.purge_if_blocked(upto).unwrap();
            log.wal.marks().purged
        };
        append(&log, 5..6, 10);
        assert_eq!(purged_after(log_id(1, 2)), None, "the write is not blocked");
        log.writing().no_space("full".into());
        assert_eq!(purged_after(log_id(2, 2)), None, "the term differs");
        assert_eq!(purged_after(log_id(1, 5)), None, "the entry is only queued");
        assert_eq!(purged_after(log_id(1, 2)), Some(log_id(1, 2)));
    }

    #[test]
    fn a_repeated_direct_purge_queues_no_further_record() {
        let log = with_entries(5);
        append(&log, 5..6, 10);
        log.writing().no_space("full".into());
        log.purge_if_blocked(log_id(1, 2)).unwrap();
        let bytes = log.log_bytes_since(3);
        for index in [2, 1] {
            log.purge_if_blocked(log_id(1, index)).unwrap();
            assert_eq!(log.log_bytes_since(3), bytes);
        }
    }

    #[test]
    fn a_log_that_contains_the_last_entry_of_a_snapshot_is_not_forwarded() {
        let log = with_entries(5);
        assert!(!log.forward(log_id(1, 2)).unwrap());
        assert_eq!(log.range(), 0..5);
    }

    #[test]
    fn a_log_that_conflicts_with_a_snapshot_or_ends_before_it_is_emptied() {
        for mark in [log_id(2, 2), log_id(1, 9)] {
            let log = with_entries(5);
            assert!(log.forward(mark).unwrap());
            assert_eq!(log.range(), mark.index + 1..mark.index + 1);
            assert_eq!(log.wal.marks().last, Some(mark));
            assert!(!log.forward(mark).unwrap());
        }
    }
}
