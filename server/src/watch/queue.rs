//! The responses of a watch stream that were not sent yet.

use super::{
    encode::Part,
    response::{Events, FIELDS_BYTES, Notice, Response},
};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::{AddAssign, SubAssign},
    sync::Arc,
};

/// The capacity that an empty queue keeps.
const SLOTS_KEPT: usize = 8;

/// The approximate memory of an item, without its events.
const ITEM_BYTES: usize = 96;

/// Responses are merged into one item of the queue until they have this size on the wire. The limit
/// keeps the buffer small in which an item is encoded.
const MERGED_BYTES_MAX: usize = 16 << 10;

/// Where events come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventSource {
    /// They were just published.
    New,
    /// They were read from the history.
    History,
}

/// An amount of queued events: either the size of a queue, or a change in that size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Bytes of encoded events. Consecutive items that share them count them once.
    pub event_bytes: usize,
    /// Bytes of the items that refer to the events.
    pub item_bytes: usize,
    /// Events, counted for each watch.
    pub events: u64,
    /// Revisions, counted for each watch.
    pub revisions: u64,
}

impl Load {
    /// Bytes of memory.
    pub fn bytes(self) -> usize {
        self.event_bytes + self.item_bytes
    }

    /// What `count` more watches add to an item with `part`.
    fn of_watches(count: usize, part: &Part) -> Self {
        Self {
            event_bytes: 0,
            item_bytes: count * size_of::<i64>(),
            events: count as u64 * part.events,
            revisions: count as u64 * part.revisions,
        }
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.event_bytes += other.event_bytes;
        self.item_bytes += other.item_bytes;
        self.events += other.events;
        self.revisions += other.revisions;
    }
}

impl SubAssign for Load {
    fn sub_assign(&mut self, other: Self) {
        self.event_bytes -= other.event_bytes;
        self.item_bytes -= other.item_bytes;
        self.events -= other.events;
        self.revisions -= other.revisions;
    }
}

/// Responses in the order in which they are sent.
#[derive(Default)]
pub struct Queue {
    items: VecDeque<Item>,
    /// Indexed by [`EventSource`].
    loads: [Load; 2],
    notices: usize,
    is_between_fragments: bool,
}

enum Item {
    Events(QueuedEvents),
    Notice(Notice),
}

struct QueuedEvents {
    part: Arc<Part>,
    watch_ids: Vec<i64>,
    origin: EventSource,
    /// 0 if the next item has the same encoded events.
    event_bytes: usize,
}

impl QueuedEvents {
    fn load(&self) -> Load {
        let mut load = Load::of_watches(self.watch_ids.len(), &self.part);
        load.item_bytes += ITEM_BYTES;
        load.event_bytes = self.event_bytes;
        load
    }
}

impl Queue {
    /// The amount of all queued events.
    pub fn load(&self) -> Load {
        let [mut load, other] = self.loads;
        load += other;
        load
    }

    /// The amount of the queued events of one origin.
    pub fn load_from(&self, origin: EventSource) -> Load {
        self.loads[origin as usize]
    }

    /// The memory of the queued responses without events.
    pub fn notice_bytes(&self) -> usize {
        self.notices * ITEM_BYTES
    }

    /// Whether the last item that was taken is a fragment, which the next item continues.
    pub fn is_between_fragments(&self) -> bool {
        self.is_between_fragments
    }

    /// The number of items of the oldest response: more than one if it has fragments.
    pub fn first_response_items(&self) -> usize {
        let is_last = |item: &Item| !matches!(item, Item::Events(it) if it.part.fragment);
        self.items.iter().position(is_last).map_or(0, |at| at + 1)
    }

    /// The size on the wire of the oldest response, with all its fragments. 0 if it has no events.
    pub fn first_response_bytes(&self) -> usize {
        let bytes = |item: &Item| match item {
            Item::Events(it) => it.watch_ids.len() * (FIELDS_BYTES + it.part.encoded.len()),
            Item::Notice(_) => 0,
        };
        let items = self.items.range(..self.first_response_items());
        items.map(bytes).sum()
    }

    /// Queues a response without events.
    pub fn push_notice(&mut self, notice: Notice) {
        self.notices += 1;
        self.items.push_back(Item::Notice(notice));
    }

    /// Queues the same events for each of these watches. Returns how much the queue has grown.
    pub fn push_events(
        &mut self,
        mut watch_ids: impl ExactSizeIterator<Item = i64>,
        part: &Arc<Part>,
        origin: EventSource,
    ) -> Load {
        let ids_max = MERGED_BYTES_MAX.div_ceil(FIELDS_BYTES + part.encoded.len());
        let mut grown = Load::of_watches(watch_ids.len(), part);
        while watch_ids.len() > 0 {
            let mut event_bytes = part.encoded.len();
            if let Some(Item::Events(last)) = self.items.back_mut()
                && last.origin == origin
                && std::ptr::eq(last.part.encoded.as_ref(), part.encoded.as_ref())
            {
                let room = ids_max - last.watch_ids.len();
                if Arc::ptr_eq(&last.part, part) && room > 0 {
                    last.watch_ids.extend(watch_ids.by_ref().take(room));
                    continue;
                }
                event_bytes = std::mem::take(&mut last.event_bytes);
            } else {
                grown.event_bytes += event_bytes;
            }
            grown.item_bytes += ITEM_BYTES;
            self.items.push_back(Item::Events(QueuedEvents {
                part: part.clone(),
                watch_ids: watch_ids.by_ref().take(ids_max).collect(),
                origin,
                event_bytes,
            }));
        }
        self.loads[origin as usize] += grown;
        grown
    }

    /// Takes the oldest item. Also returns how much the queue has shrunk.
    pub fn pop(&mut self) -> Option<(Response, Load)> {
        let item = self.items.pop_front()?;
        self.release_slots();
        match item {
            Item::Notice(notice) => {
                self.notices -= 1;
                Some((Response::Notice(notice), Load::default()))
            }
            Item::Events(queued) => {
                let load = queued.load();
                self.loads[queued.origin as usize] -= load;
                self.is_between_fragments = queued.part.fragment;
                let events = Events {
                    revision: queued.part.header_revision,
                    watch_ids: queued.watch_ids,
                    fragment: queued.part.fragment,
                    encoded: queued.part.encoded.clone(),
                };
                Some((Response::Events(events), load))
            }
        }
    }

    /// Drops the events after the first `kept` items, and the progress notifications that promise
    /// them. Returns the first dropped revision of each watch that has not ended, by watch ID.
    pub fn evict(&mut self, kept: usize) -> BTreeMap<i64, i64> {
        let (mut dropped, mut has_dropped) = (BTreeMap::new(), false);
        for item in self.items.split_off(kept) {
            match item {
                Item::Events(queued) => {
                    has_dropped = true;
                    self.loads[queued.origin as usize] -= queued.load();
                    for watch_id in queued.watch_ids {
                        let revision = queued.part.first_revision;
                        dropped.entry(watch_id).or_insert(revision);
                    }
                }
                Item::Notice(notice) if has_dropped && !notice.created && !notice.canceled => {
                    self.notices -= 1;
                }
                Item::Notice(mut notice) => {
                    // Later items with this ID belong to another watch.
                    if !notice.created
                        && let Some(first) = dropped.remove(&notice.watch_id)
                    {
                        notice.revision = notice.revision.min(first - 1);
                    }
                    self.items.push_back(Item::Notice(notice));
                }
            }
        }
        self.release_slots();
        dropped
    }

    fn release_slots(&mut self) {
        if self.items.len() < self.items.capacity() / 4 {
            self.items.shrink_to(SLOTS_KEPT.max(self.items.len()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{memory::MemoryPool, watch::memory::QueueMemory};

    fn part(revision: i64, bytes: usize) -> Arc<Part> {
        Arc::new(Part {
            first_revision: revision,
            header_revision: revision,
            fragment: false,
            encoded: vec![1; bytes].into(),
            events: 1,
            revisions: 1,
            _charge: QueueMemory::new(&MemoryPool::new(1)).charge(0),
        })
    }

    fn push(queue: &mut Queue, watch_ids: &[i64], part: &Arc<Part>) -> Load {
        queue.push_events(watch_ids.iter().copied(), part, EventSource::New)
    }

    /// Empties the queue. Returns the header revision and the watch IDs of each item.
    fn drain(queue: &mut Queue) -> (Vec<i64>, Vec<Vec<i64>>) {
        let items = std::iter::from_fn(|| match queue.pop()?.0 {
            Response::Events(events) => Some((events.revision, events.watch_ids)),
            Response::Notice(notice) => Some((notice.revision, vec![notice.watch_id])),
        });
        let items = items.collect();
        assert_eq!((queue.load(), queue.notice_bytes()), (Load::default(), 0));
        items
    }

    #[test]
    fn only_consecutive_responses_that_differ_in_nothing_but_the_watch_are_merged() {
        let (mut queue, one, other) = (Queue::default(), part(2, 1), part(3, 1));
        for (watch_id, part) in (1..).zip([&one, &one, &other]) {
            push(&mut queue, &[watch_id], part);
        }
        queue.push_notice(Notice::default());
        push(&mut queue, &[4], &other);
        queue.push_events([5].into_iter(), &other, EventSource::History);
        assert_eq!(queue.load().events, 5);
        let expected: [&[i64]; 5] = [&[1, 2], &[3], &[0], &[4], &[5]];
        assert_eq!(drain(&mut queue).1, expected);
    }

    #[test]
    fn an_item_stays_small_on_the_wire_and_shared_bytes_count_once() {
        let (mut queue, part) = (Queue::default(), part(2, MERGED_BYTES_MAX / 2));
        let mut load = push(&mut queue, &[0], &part);
        load += push(&mut queue, &[1, 2, 3, 4], &part);
        assert_eq!((queue.load(), load.event_bytes), (load, part.encoded.len()));
        assert_eq!(drain(&mut queue).1, [vec![0, 1], vec![2, 3], vec![4]]);
    }

    #[test]
    fn eviction_tells_two_watches_with_the_same_id_apart() {
        let mut queue = Queue::default();
        for revision in 2..5 {
            push(&mut queue, &[1, 2], &part(revision, 1));
        }
        for (created, canceled) in [(false, false), (false, true), (true, false)] {
            queue.push_notice(Notice {
                revision: 8,
                watch_id: 1,
                created,
                canceled,
                ..Notice::default()
            });
        }
        push(&mut queue, &[1], &part(9, 1));
        assert_eq!(queue.evict(1), [(1, 9), (2, 3)].into());
        assert_eq!(drain(&mut queue).0, [2, 2, 8]);
    }
}
