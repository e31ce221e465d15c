//! A turn is one batch of events from the history, for the watchers that are catching up.
//!
//! Reading the events and their previous values is slow, but needs no access to the watchers. So it
//! can run on another thread than the hub's.

use super::{
    encode::{Encodings, EventBatch},
    large::{READ_BYTES, Share, Subs},
    previous::{self, PreviousLimits},
    registry::Selector,
};
use std::{ops::Range, sync::Arc};
use sternpost_storage::{Event, ReadError, ReadView, Revision};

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

/// All events of the revisions `from..=to`, or a part of one large revision.
pub struct HistoryTurn {
    /// The first revision.
    pub from: i64,
    /// The last revision.
    pub to: i64,
    /// Whether the revision `from` is too large for a turn, which is then empty.
    pub is_too_large: bool,
    /// The sub-revisions, if the turn is a part of the revision `from`.
    pub part: Option<Subs>,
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
        let events = history.into_iter().flat_map(|it| it.events).collect();
        Ok(Self {
            is_too_large,
            ..Self::of(view, (from, to), events, limits)
        })
    }

    /// Reads the part of a large revision that begins with the first event of `share`.
    pub fn read_part(
        view: Arc<ReadView>,
        share: &Share,
        limits: TurnLimits,
    ) -> Result<Self, ReadError> {
        let (revision, first) = (share.revision, *share.subs.start());
        let events = view.revision_part(revision, first..=i64::MAX, READ_BYTES)?;
        let last = events.last().map_or(first - 1, |it| it.revision.sub);
        Ok(Self {
            part: Some(first..=last),
            ..Self::of(view, (revision, revision), events, limits)
        })
    }

    fn of(
        view: Arc<ReadView>,
        (from, to): (i64, i64),
        events: Vec<Event>,
        limits: TurnLimits,
    ) -> Self {
        let mut by_key: Vec<u32> = (0..).take(events.len()).collect();
        by_key.sort_by_key(|index| &events[*index as usize].key);
        Self {
            from,
            to,
            is_too_large: false,
            part: None,
            view,
            limits,
            encodings: vec![Encodings::default(); events.len()],
            events,
            by_key,
        }
    }

    /// Whether the part that was read for `share` has all its events.
    pub fn covers(&self, share: &Share) -> bool {
        (self.part.as_ref()).is_some_and(|part| part.contains(share.subs.end()))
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
    /// exceed their limit, the turn ends earlier.
    pub fn read_previous(&mut self, hits: &[u32]) {
        let hits = hits.iter().map(|hit| *hit as usize);
        let lookup = |hit: usize| (&*self.view, &self.events[hit]);
        let lookups: Vec<_> = hits.clone().map(lookup).collect();
        let found = previous::read(&lookups, self.limits.previous);
        let first_unread = lookups.get(found.len()).map(|(_, it)| it.revision);
        for (hit, encodings) in hits.zip(found) {
            self.encodings[hit] = encodings;
        }
        if let Some(event) = first_unread {
            self.end_before(event);
        }
    }

    /// Ends a part before this event, and any other turn before the event's revision.
    fn end_before(&mut self, mut event: Revision) {
        if let Some(part) = &mut self.part {
            *part = *part.start()..=event.sub - 1;
        } else {
            (self.to, self.is_too_large) = (event.main - 1, event.main == self.from);
            event.sub = 0;
        }
        let kept = self.events.partition_point(|it| it.revision < event);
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
