//! The items that a hub has taken from the feed of applied changes, and has not delivered yet.
//!
//! If watchers need many previous values of these items, the hub has them read ahead on other
//! threads. So the further a hub lags, the more of its reads overlap, and its watchers stay synced.

use super::{
    encode::Encodings,
    previous::{self, PreviousLimits},
};
use std::collections::{BTreeMap, VecDeque};
use sternpost_raft::FeedItem;
use sternpost_storage::{Change, Event, ReadView, Revision};

/// A backlog takes no further item once it has this many events, or this many bytes of keys and values.
const EVENTS_MAX: usize = 256;
const BYTES_MAX: usize = 2 << 20;

/// Events that were encoded with their previous values before their delivery.
pub type ReadAhead = BTreeMap<Revision, Encodings>;

/// Items of the feed, in order.
#[derive(Default)]
pub struct Backlog {
    items: VecDeque<FeedItem>,
    events: usize,
    bytes: usize,
    /// The results of [`Backlog::read_previous`]. Delivery removes those that it uses.
    pub read_ahead: ReadAhead,
}

impl Backlog {
    /// Appends an item.
    pub fn push(&mut self, item: FeedItem) {
        let (events, bytes) = measure(&item);
        self.events += events;
        self.bytes += bytes;
        self.items.push_back(item);
    }

    /// Appends the items of `next` until there is none, or the backlog is full. Returns whether
    /// there is anything to deliver.
    pub fn fill(&mut self, mut next: impl FnMut() -> Option<FeedItem>) -> bool {
        while self.events < EVENTS_MAX
            && self.bytes < BYTES_MAX
            && let Some(item) = next()
        {
            self.push(item);
        }
        !self.is_empty()
    }

    /// Passes the oldest item to `deliver`, and drops the item if that returns true. Returns whether
    /// an item was dropped.
    pub fn deliver(&mut self, deliver: impl FnOnce(&FeedItem, &mut ReadAhead) -> bool) -> bool {
        let is_delivered = |item: &mut FeedItem| deliver(item, &mut self.read_ahead);
        let Some(item) = self.items.pop_front_if(is_delivered) else {
            return false;
        };
        if self.is_empty() {
            self.read_ahead.clear();
        }
        let (events, bytes) = measure(&item);
        self.events -= events;
        self.bytes -= bytes;
        true
    }

    /// Whether all items are delivered.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Reads the previous values of the events with these revisions. Those beyond the limit are left
    /// for a later call. If even the first revision exceeds it, its values stay unread, and the
    /// watchers that need them fall behind.
    pub fn read_previous(&mut self, wanted: &[Revision], limits: PreviousLimits) {
        let lookups: Vec<_> = self
            .events()
            .filter(|(_, event)| wanted.binary_search(&event.revision).is_ok())
            .collect();
        let revisions = lookups.iter().map(|(_, event)| event.revision);
        let mut found = previous::read(&lookups, limits);
        let in_first =
            lookups.partition_point(|(_, it)| it.revision.main == lookups[0].1.revision.main);
        if found.len() < in_first {
            found = vec![Encodings::default(); in_first];
        }
        self.read_ahead = revisions.zip(found).collect();
    }

    /// Whether there are so many events that their encoding takes megabytes.
    pub fn is_large(&self) -> bool {
        self.events > 16 * EVENTS_MAX
    }

    /// Each event, with the state after its item.
    pub fn events(&self) -> impl Iterator<Item = (&ReadView, &Event)> {
        let published = self.items.iter().filter_map(|item| match item {
            FeedItem::Next(published) => Some(published),
            FeedItem::Lagged(_) => None,
        });
        published.flat_map(|published| {
            let events = published.revisions.iter().flat_map(|it| &it.events);
            events.map(|event| (&*published.view, event))
        })
    }
}

/// The number of an item's events, and the size of their keys and values.
fn measure(item: &FeedItem) -> (usize, usize) {
    let FeedItem::Next(published) = item else {
        return (0, 0);
    };
    let size = |event: &Event| match &event.change {
        Change::Put { value, .. } => event.key.len() + value.len(),
        Change::Delete => event.key.len(),
    };
    let events = published.revisions.iter().flat_map(|it| &it.events);
    (events.clone().count(), events.map(size).sum())
}
