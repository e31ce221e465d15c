//! A turn is one batch of events from the history, for the watchers that are catching up.
//!
//! Reading the events and their previous values is slow, but needs no access to the watchers. So it
//! can run on another thread than the hub's.

use super::{
    encode::{Encodings, EventBatch},
    registry::Selector,
};
use parking_lot::Mutex;
use std::{ops::Range, sync::Arc, thread};
use sternpost_storage::{Event, ReadError, ReadView};

/// Starting a thread pays only for at least this many reads of previous values.
const READS_PER_THREAD_MIN: usize = 32;

/// The limits of a turn. It exceeds them only to complete a revision, or a read that has begun.
#[derive(Clone, Copy, Debug)]
pub struct TurnLimits {
    /// The number of revisions.
    pub revisions: usize,
    /// The size of the keys and values.
    pub bytes: usize,
    /// The size of the events that include a previous value. A delete is small, but its previous
    /// value may be large.
    pub bytes_with_previous: usize,
    /// The number of threads that read previous values. These are scattered over the history, and each
    /// may need a read from disk. One thread can be slower than a busy cluster's writes.
    pub threads: usize,
}

/// The events that a watcher's keys match, as positions in a turn's events sorted by key.
pub type Matches = Range<usize>;

/// All events of the revisions `from..=to`.
pub struct Turn {
    /// The first revision.
    pub from: i64,
    /// The last revision.
    pub to: i64,
    /// The state that the events were read from.
    pub view: Arc<ReadView>,
    limits: TurnLimits,
    events: Vec<Event>,
    /// The indexes of the events, sorted by key.
    by_key: Vec<u32>,
    encodings: Vec<Encodings>,
}

/// The events whose previous values no thread has begun to read.
struct Backlog<'a> {
    hits: &'a [u32],
    /// The revision of the last event that was taken.
    revision: i64,
    /// The size of the events that are encoded so far.
    bytes: usize,
}

impl Turn {
    /// Reads the events that start at revision `from`.
    pub fn read(view: Arc<ReadView>, from: i64, limits: TurnLimits) -> Result<Self, ReadError> {
        let history = view.history(from, limits.revisions, limits.bytes)?;
        let to = history.last().map_or(view.revision(), |last| last.revision);
        let events: Vec<_> = history.into_iter().flat_map(|it| it.events).collect();
        let mut by_key: Vec<u32> = (0..).take(events.len()).collect();
        by_key.sort_by_key(|index| &events[*index as usize].key);
        Ok(Self {
            from,
            to,
            view,
            limits,
            encodings: vec![Encodings::default(); events.len()],
            events,
            by_key,
        })
    }

    /// Finds the events of the keys that `selector` selects.
    pub fn matches(&self, selector: &Selector) -> Matches {
        let key = |index: &u32| &self.events[*index as usize].key;
        let (Selector::Key(first) | Selector::Range(first, _)) = selector;
        let start = self.by_key.partition_point(|index| key(index) < first);
        let count = self.by_key[start..].partition_point(|index| match selector {
            Selector::Key(only) => key(index) == only,
            Selector::Range(_, end) => end.is_after(key(index)),
        });
        start..start + count
    }

    /// The indexes of the events in any of `matches`, in ascending order.
    pub fn hits(&self, mut matches: Vec<Matches>) -> Vec<u32> {
        matches.sort_unstable_by_key(|positions| positions.start);
        let (mut hits, mut covered) = (Vec::new(), 0);
        for Range { start, end } in matches {
            if end > covered {
                hits.extend_from_slice(&self.by_key[start.max(covered)..end]);
                covered = end;
            }
        }
        hits.sort_unstable();
        hits
    }

    /// Reads the previous values of these events, and encodes the events with them. If the results
    /// exceed their limit, the turn ends at an earlier revision.
    pub fn read_previous(&mut self, hits: &[u32]) {
        let backlog = Mutex::new(Backlog {
            hits,
            revision: self.from,
            bytes: 0,
        });
        let read = || self.read_backlog(&backlog);
        let found = thread::scope(|scope| {
            let threads = (hits.len() / READS_PER_THREAD_MIN).min(self.limits.threads);
            // If a thread can't be started, the others do its work.
            let start = |_| thread::Builder::new().spawn_scoped(scope, read).ok();
            let helpers: Vec<_> = (1..threads).filter_map(start).collect();
            let mut found = read();
            for helper in helpers {
                found.extend(helper.join().expect("a read of history does not panic"));
            }
            found
        });
        for (index, encodings) in found {
            self.encodings[index] = encodings;
        }
        let backlog = backlog.into_inner();
        if !backlog.hits.is_empty() {
            self.end_at(backlog.revision);
        }
    }

    /// Takes events from the backlog, in order, until it is empty or the limit is reached. Returns
    /// their indexes and encodings.
    fn read_backlog(&self, backlog: &Mutex<Backlog<'_>>) -> Vec<(usize, Encodings)> {
        let (mut found, mut last_bytes) = (Vec::new(), 0);
        loop {
            let mut backlog = backlog.lock();
            backlog.bytes += last_bytes;
            let Some((index, rest)) = backlog.hits.split_first() else {
                return found;
            };
            let (index, event) = (*index as usize, &self.events[*index as usize]);
            let is_full = backlog.bytes >= self.limits.bytes_with_previous;
            if is_full && event.revision.main > backlog.revision {
                return found;
            }
            (backlog.hits, backlog.revision) = (rest, event.revision.main);
            drop(backlog);
            let mut encodings = Encodings::default();
            // After an error, delivery reads the value again and ends the streams that need it.
            let encoded = encodings.get(&self.view, event, true);
            last_bytes = encoded.map_or(0, |encoded| encoded.len());
            found.push((index, encodings));
        }
    }

    fn end_at(&mut self, revision: i64) {
        let kept = self
            .events
            .partition_point(|it| it.revision.main <= revision);
        self.to = revision;
        self.events.truncate(kept);
        self.encodings.truncate(kept);
        self.by_key.retain(|index| (*index as usize) < kept);
    }

    /// The events, ready to be sent. Responses for watches with `fragment` are split at
    /// `fragment_bytes`.
    pub fn batch(&self, fragment_bytes: usize) -> EventBatch<'_> {
        let (events, encodings) = (self.events.iter().collect(), self.encodings.clone());
        EventBatch::with_encodings(&self.view, events, encodings, fragment_bytes)
    }
}
