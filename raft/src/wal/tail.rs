//! The log as its callers see it: entries can be read as soon as they are appended, and the newest
//! are served from memory.

use super::marks::{Marks, Op};
use crate::types::{Entry, EntryPayload};
use std::{collections::VecDeque, io, ops::Range};

/// The default size, in encoded bytes, of the cache that keeps the newest entries for replication and
/// apply. This is enough for a follower that lags by seconds.
pub const CACHE_BYTES_MAX: usize = 32 << 20;

/// The cache limit in a single-member cluster. It is smaller because the member has no followers,
/// and its entries are applied at once.
pub const CACHE_BYTES_ALONE_MAX: usize = 1 << 20;

/// The end of the log as callers see it, including entries that are not durable yet.
#[derive(Default)]
pub struct Tail {
    /// The log's first and last positions, including all queued changes.
    pub marks: Marks,
    /// The newest entries, up to the end of the log.
    cache: VecDeque<Cached>,
    cache_bytes: usize,
    cache_bytes_max: usize,
    /// The number of records queued for the log writer so far.
    queued: u64,
    /// Appends that are not durable yet. Each pair is the sequence number of a record and the end
    /// of the log after that record.
    waiting: VecDeque<(u64, u64)>,
    durable_end: u64,
}

struct Cached {
    entry: Entry,
    record: u64,
    bytes: usize,
}

impl Tail {
    /// Creates the view of a log whose state is `marks` and whose entries are all durable.
    pub fn new(marks: Marks, cache_bytes_max: usize) -> Self {
        Self {
            durable_end: marks.end(),
            marks,
            cache_bytes_max,
            ..Self::default()
        }
    }

    /// Changes the cache limit, starting with the next write.
    pub fn set_cache_bytes_max(&mut self, bytes: usize) {
        self.cache_bytes_max = bytes;
    }

    /// The number of records queued for the log writer so far.
    pub fn queued(&self) -> u64 {
        self.queued
    }

    /// Adds an entry of `bytes` encoded bytes.
    pub fn append(&mut self, entry: Entry, bytes: usize) -> io::Result<()> {
        self.marks.apply(&Op::Append(entry.log_id))?;
        assert!(
            (self.cache.back())
                .is_none_or(|last| last.entry.log_id.index + 1 == entry.log_id.index),
            "the cache has no gaps"
        );
        self.queued += 1;
        self.cache_bytes += bytes;
        self.cache.push_back(Cached {
            entry,
            record: self.queued,
            bytes,
        });
        self.waiting.push_back((self.queued, self.marks.end()));
        Ok(())
    }

    /// Applies a change other than an append.
    pub fn apply(&mut self, op: &Op) -> io::Result<()> {
        let cache_start = self.cache_start();
        self.marks.apply(op)?;
        self.queued += 1;
        let (first, end) = (self.marks.first, self.marks.end());
        match op {
            Op::Truncate(_) => {
                let keep = usize::try_from(end.saturating_sub(cache_start)).unwrap_or(usize::MAX);
                for dropped in self.cache.drain(keep.min(self.cache.len())..) {
                    self.cache_bytes -= dropped.bytes;
                }
                for (_, waiting) in &mut self.waiting {
                    *waiting = (*waiting).min(end);
                }
                self.durable_end = self.durable_end.min(end);
            }
            Op::Purge(_) => {
                let drop = usize::try_from(first.saturating_sub(cache_start)).unwrap_or(usize::MAX);
                for dropped in self.cache.drain(..drop.min(self.cache.len())) {
                    self.cache_bytes -= dropped.bytes;
                }
                // The store has already flushed the effects of purged entries to disk, so they
                // count as durable.
                self.durable_end = self.durable_end.max(first);
            }
            Op::Append(_) | Op::Vote(_) | Op::Committed(_) => {}
        }
        Ok(())
    }

    /// The index of the oldest entry in memory, or the end of the log if the cache is empty.
    pub fn cache_start(&self) -> u64 {
        match self.cache.front() {
            Some(front) => front.entry.log_id.index,
            None => self.marks.end(),
        }
    }

    /// Returns entries from the start of `range`, up to a total of `bytes_max` bytes, but at least
    /// one entry. The whole range must be in memory.
    pub fn cached(&self, range: Range<u64>, bytes_max: usize) -> Vec<Entry> {
        let start = self.cache_start();
        let from = (range.start - start) as usize;
        let to = (range.end - start) as usize;
        let mut bytes = 0usize;
        let fits = |cached: &&Cached| {
            let first = bytes == 0;
            bytes = bytes.saturating_add(cached.bytes.max(1));
            first || bytes <= bytes_max
        };
        let entries = self.cache.range(from..to).take_while(fits);
        entries.map(|cached| cached.entry.clone()).collect()
    }

    /// Called when the records up to sequence number `record` are in the files, so their entries
    /// may be evicted from the cache. An entry stays while a request waits for its outcome, because
    /// only the cached copy has the reply channel. Admission control bounds the number of such
    /// entries.
    pub fn written(&mut self, record: u64) {
        while self.cache_bytes > self.cache_bytes_max
            && let Some(front) = self.cache.front()
            && front.record <= record
            && !is_awaited(&front.entry)
        {
            self.cache_bytes -= front.bytes;
            self.cache.pop_front();
        }
    }

    /// Evicts the durable entries before `index`, however much room the cache has.
    pub fn evict_before(&mut self, index: u64) {
        let end = index.min(self.durable_end);
        let is_due = |it: &mut Cached| it.entry.log_id.index < end && !is_awaited(&it.entry);
        while let Some(front) = self.cache.pop_front_if(is_due) {
            self.cache_bytes -= front.bytes;
        }
        self.cache.shrink_to(4 * self.cache.len());
    }

    /// The encoded size of the entries in memory.
    pub fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    /// Called when the records up to sequence number `record` are durable. Returns the index after
    /// the last durable entry.
    pub fn synced(&mut self, record: u64) -> u64 {
        assert!(record <= self.queued, "only queued records are synced");
        while let Some((waits_for, end)) = self.waiting.front().copied()
            && waits_for <= record
        {
            self.durable_end = self.durable_end.max(end);
            self.waiting.pop_front();
        }
        assert!(
            self.durable_end <= self.marks.end(),
            "only entries of the log are durable"
        );
        self.durable_end
    }

    /// The index after the last durable entry.
    pub fn durable_end(&self) -> u64 {
        self.durable_end
    }
}

fn is_awaited(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(data) if data.is_awaited())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Data, Reply, log_id};
    use sternpost_proto::internal::Command;
    use tokio::sync::oneshot;

    fn entry(term: u64, index: u64) -> Entry {
        Entry {
            log_id: log_id(term, index),
            payload: EntryPayload::Blank,
        }
    }

    fn tail(entries: u64) -> Tail {
        let mut tail = Tail::new(Marks::default(), 100);
        for index in 0..entries {
            tail.append(entry(1, index), 30).unwrap();
        }
        tail
    }

    /// Only the cached copy of an entry has the reply channel of its proposal. If the cache dropped
    /// that copy, the client would get "outcome unknown" although the command is applied.
    #[test]
    fn entries_stay_in_memory_until_they_are_answered() {
        let mut tail = tail(0);
        let (sender, _receiver) = oneshot::channel();
        let reply = Reply {
            thread: 0,
            sender,
            _guard: None,
        };
        let data = Data::propose(Command::default()).unwrap();
        data.answer_to(reply);
        let awaited = Entry {
            log_id: log_id(1, 0),
            payload: EntryPayload::Normal(data.clone()),
        };
        tail.append(awaited, 30).unwrap();
        for index in 1..10 {
            tail.append(entry(1, index), 30).unwrap();
        }
        tail.written(10);
        assert_eq!(tail.cache_start(), 0);
        data.take_reply();
        tail.written(10);
        assert_eq!(tail.cache_start(), 7);
    }

    #[test]
    fn only_written_entries_are_evicted() {
        let mut tail = tail(10);
        assert_eq!(tail.cache_start(), 0);
        tail.written(4);
        assert_eq!(tail.cache_start(), 4);
        tail.written(10);
        assert_eq!(tail.cache_start(), 7);
        assert_eq!(tail.cached(7..10, usize::MAX).len(), 3);
        assert_eq!(tail.cached(7..10, 60).len(), 2);
        assert_eq!(tail.cached(8..10, 1).len(), 1);
    }

    #[test]
    fn writing_a_truncated_entry_does_not_evict_its_replacement() {
        let mut tail = tail(4);
        tail.apply(&Op::Truncate(Some(log_id(1, 0)))).unwrap();
        for index in 1..5 {
            tail.append(entry(2, index), 60).unwrap();
        }
        // The first four records are in the files, but none of the new entries are.
        tail.written(4);
        assert_eq!(tail.cache_start(), 1);
    }

    #[test]
    fn syncing_a_truncated_entry_does_not_make_its_replacement_durable() {
        let mut tail = tail(4);
        assert_eq!(tail.synced(2), 2);
        tail.apply(&Op::Truncate(Some(log_id(1, 0)))).unwrap();
        assert_eq!(tail.durable_end(), 1);
        tail.append(entry(2, 1), 30).unwrap();
        tail.append(entry(2, 2), 30).unwrap();
        // The old entries 2 and 3 become durable, but the new entries are not durable yet.
        assert_eq!(tail.synced(4), 1);
        assert_eq!(tail.synced(6), 2);
        assert_eq!(tail.synced(7), 3);
    }

    #[test]
    fn purged_entries_count_as_durable() {
        let mut tail = tail(4);
        tail.apply(&Op::Purge(log_id(1, 1))).unwrap();
        assert_eq!((tail.cache_start(), tail.durable_end()), (2, 2));
        tail.apply(&Op::Purge(log_id(3, 70))).unwrap();
        assert_eq!((tail.cache_start(), tail.durable_end()), (71, 71));
        assert_eq!(tail.synced(tail.queued()), 71);
    }

    #[test]
    fn only_durable_entries_are_evicted_early() {
        let mut tail = tail(3);
        tail.synced(2);
        for (before, first) in [(1, 1), (3, 2)] {
            tail.evict_before(before);
            assert_eq!(tail.cache_start(), first);
            assert_eq!(tail.cache_bytes(), 30 * (3 - first as usize));
        }
    }

    #[test]
    fn a_lower_cache_limit_applies_at_the_next_write() {
        let mut tail = tail(3);
        tail.set_cache_bytes_max(60);
        assert_eq!(tail.cache_start(), 0);
        tail.written(3);
        // Two entries fill the cache exactly.
        assert_eq!(tail.cache_start(), 1);
    }

    #[test]
    fn truncated_and_purged_entries_free_their_space_in_the_cache() {
        for (op, first) in [
            (Op::Truncate(Some(log_id(1, 2))), 0),
            (Op::Purge(log_id(1, 1)), 2),
        ] {
            let mut tail = tail(5);
            tail.apply(&op).unwrap();
            tail.written(tail.queued());
            assert_eq!(tail.cache_start(), first, "{op:?}");
        }
    }
}
