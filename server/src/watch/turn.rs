//! A turn is one batch of events from the history, for the watchers that are catching up.
//!
//! Reading the events and their previous values is slow, but needs no access to the watchers. So it
//! can run on another thread than the hub's.

use super::{
    encode::{Encodings, EventBatch},
    previous::{self, PreviousLimits},
    registry::Selector,
};
use std::{ops::Range, sync::Arc};
use sternpost_storage::{Event, ReadError, ReadView};

/// The limits of a turn. It exceeds them only to complete a revision of a few megabytes.
#[derive(Clone, Copy, Debug)]
pub struct TurnLimits {
    /// The number of revisions.
    pub revisions: usize,
    /// The size of the keys and values.
    pub bytes: usize,
    /// The limits for reading previous values.
    pub previous: PreviousLimits,
}

/// The events that a watcher's keys match, as positions in a turn's events sorted by key.
pub type Matches = Range<usize>;

/// All events of the revisions `from..=to`.
pub struct HistoryTurn {
    /// The first revision.
    pub from: i64,
    /// The last revision.
    pub to: i64,
    /// Whether the revision `from` is too large for a turn, which is then empty.
    pub is_too_large: bool,
    /// The state that the events were read from.
    pub view: Arc<ReadView>,
    limits: TurnLimits,
    events: Vec<Event>,
    /// The indexes of the events, sorted by key.
    by_key: Vec<u32>,
    encodings: Vec<Encodings>,
}

impl HistoryTurn {
    /// Reads the events that start at revision `from`.
    pub fn read(view: Arc<ReadView>, from: i64, limits: TurnLimits) -> Result<Self, ReadError> {
        let history = view.history(from, limits.revisions, limits.bytes)?;
        let (to, is_too_large) = match history.last() {
            Some(large) if large.events.is_empty() => (large.revision - 1, large.revision == from),
            Some(last) => (last.revision, false),
            None => (view.revision(), false),
        };
        let events: Vec<_> = history.into_iter().flat_map(|it| it.events).collect();
        let mut by_key: Vec<u32> = (0..).take(events.len()).collect();
        by_key.sort_by_key(|index| &events[*index as usize].key);
        Ok(Self {
            from,
            to,
            is_too_large,
            view,
            limits,
            encodings: vec![Encodings::default(); events.len()],
            events,
            by_key,
        })
    }

    /// Finds the events of the keys that `selector` selects.
    pub fn matches(&self, selector: &Selector) -> Matches {
        selector.positions(&self.by_key, |index| &self.events[index as usize].key[..])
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
        let hits = hits.iter().map(|hit| *hit as usize);
        let lookup = |hit: usize| (&*self.view, &self.events[hit]);
        let lookups: Vec<_> = hits.clone().map(lookup).collect();
        let found = previous::read(&lookups, self.limits.previous);
        let first_unread = lookups.get(found.len()).map(|(_, it)| it.revision.main);
        for (hit, encodings) in hits.zip(found) {
            self.encodings[hit] = encodings;
        }
        if let Some(revision) = first_unread {
            self.end_at(revision - 1);
        }
    }

    fn end_at(&mut self, revision: i64) {
        let kept = self
            .events
            .partition_point(|it| it.revision.main <= revision);
        (self.to, self.is_too_large) = (revision, revision < self.from);
        self.events.truncate(kept);
        self.encodings.truncate(kept);
        self.by_key.retain(|index| (*index as usize) < kept);
    }

    /// The events, ready to be sent.
    pub fn batch(&self) -> EventBatch<'_> {
        let (events, encodings) = (self.events.iter().collect(), self.encodings.clone());
        EventBatch::new(events, encodings, self.to)
    }
}
