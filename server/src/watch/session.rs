//! A watch stream: its watches, and the responses that were not sent yet.
//!
//! The size of the queue is limited. A full queue only affects its own stream: the watchers are
//! marked as stalled, and catch up from the history after the client has read enough. So a slow
//! client costs a fixed amount of memory and delays no other client.

use super::{
    registry::WatcherKey,
    response::{Events, FIELDS_BYTES, Notice, Response},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::Waker,
};

/// The capacity that an empty queue keeps.
const QUEUE_SLOTS_KEPT: usize = 64;

/// Responses are merged into one item of the queue until they have this size on the wire. The limit
/// keeps the buffer small in which an item is encoded.
const MERGED_BYTES_MAX: usize = 16 << 10;

/// Why the server ended a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The cluster has no leader, and the client requires one.
    NoLeader,
    /// This member is shutting down.
    Stopped,
    /// The history can't be read.
    Fault,
}

/// Where a response comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It is a notice, or contains events that were just published.
    New,
    /// It contains events that were read from the history.
    History,
}

/// A watch stream. It has no task: the stream's owner polls it.
#[derive(Default)]
pub struct Session {
    /// The watches by their ID.
    pub watches: BTreeMap<i64, WatcherKey>,
    /// The stalled watchers, which wait for space in the queue.
    pub stalled: BTreeSet<WatcherKey>,
    /// Whether the stream ends when there is no leader.
    pub require_leader: bool,
    /// Set while a progress request is pending. The request is answered once all events up to this
    /// revision have been matched against the watchers.
    pub awaited_progress: Option<i64>,
    next_id: i64,
    queue: VecDeque<Queued>,
    /// The size of the queued responses, indexed by [`Origin`].
    bytes: [usize; 2],
    end: Option<End>,
    waker: Option<Waker>,
}

struct Queued {
    response: Response,
    /// The additional memory that this response needs. Bytes that are shared with the previous
    /// response aren't counted again.
    cost: usize,
    events: u64,
    origin: Origin,
}

impl Queued {
    fn without_watches(part: Part<'_>, cost: usize) -> Self {
        Self {
            response: Response::Events(Events {
                revision: part.revision,
                watch_ids: Vec::new(),
                fragment: part.fragment,
                encoded: part.encoded.clone(),
            }),
            cost,
            events: 0,
            origin: part.origin,
        }
    }
}

/// One response with events, for any watch that wants them.
#[derive(Clone, Copy)]
pub struct Part<'a> {
    /// The field `header.revision`.
    pub revision: i64,
    /// Whether more events of the same revision follow.
    pub fragment: bool,
    /// The encoded list of events.
    pub encoded: &'a Bytes,
    /// The number of events that the metrics count for this response.
    pub events: u64,
    /// Where the events come from.
    pub origin: Origin,
}

/// An amount of queued data: either the size of a queue, or a change in that size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Bytes of memory.
    pub bytes: usize,
    /// Events.
    pub events: u64,
}

impl Session {
    /// A stream without watches.
    pub fn new(require_leader: bool) -> Self {
        Self {
            require_leader,
            ..Self::default()
        }
    }

    /// Chooses the ID of a new watch: the requested one, or the next free one if `wanted` is 0.
    /// Returns `None` if the requested ID is in use.
    pub fn choose_id(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.watches.contains_key(&wanted)).then_some(wanted);
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id = self.next_id.wrapping_add(1);
        }
        let chosen = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        Some(chosen)
    }

    /// The size of the queued responses.
    pub fn queued_bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// The size of the queued responses of one origin.
    pub fn bytes_from(&self, origin: Origin) -> usize {
        self.bytes[origin as usize]
    }

    /// The total size of the queued responses, and how many events they contain.
    pub fn load(&self) -> Load {
        Load {
            bytes: self.queued_bytes(),
            events: self.queue.iter().map(|queued| queued.events).sum(),
        }
    }

    /// Queues a response without events. Returns how much the queue has grown.
    pub fn push_notice(&mut self, notice: Notice) -> Load {
        self.push(Queued {
            response: Response::Notice(notice),
            cost: size_of::<Queued>(),
            events: 0,
            origin: Origin::New,
        })
    }

    /// Queues the same events for each of these watches. Returns how much the queue has grown.
    pub fn push_events(
        &mut self,
        mut watch_ids: impl ExactSizeIterator<Item = i64>,
        part: Part<'_>,
    ) -> Load {
        let ids_max = MERGED_BYTES_MAX.div_ceil(FIELDS_BYTES + part.encoded.len());
        let mut grown = Load {
            bytes: watch_ids.len() * size_of::<i64>(),
            events: watch_ids.len() as u64 * part.events,
        };
        self.bytes[part.origin as usize] += grown.bytes;
        while watch_ids.len() > 0 {
            let mut cost = size_of::<Queued>() + part.encoded.len();
            if let Some(queued) = self.queue.back_mut()
                && let Response::Events(last) = &mut queued.response
                && std::ptr::eq(last.encoded.as_ref(), part.encoded.as_ref())
            {
                let is_alike = (last.revision, last.fragment, queued.origin)
                    == (part.revision, part.fragment, part.origin);
                let added = watch_ids.len().min(ids_max - last.watch_ids.len());
                if is_alike && added > 0 {
                    last.watch_ids.extend(watch_ids.by_ref().take(added));
                    queued.cost += added * size_of::<i64>();
                    queued.events += added as u64 * part.events;
                    continue;
                }
                cost = size_of::<Queued>();
            }
            // The next iteration adds watches to this item.
            grown.bytes += self.push(Queued::without_watches(part, cost)).bytes;
        }
        grown
    }

    fn push(&mut self, queued: Queued) -> Load {
        let (bytes, events) = (queued.cost, queued.events);
        self.bytes[queued.origin as usize] += bytes;
        self.queue.push_back(queued);
        self.wake();
        Load { bytes, events }
    }

    /// Takes the oldest response from the queue. Also returns how much the queue has shrunk.
    pub fn pop(&mut self) -> Option<(Response, Load)> {
        let Queued {
            response,
            cost,
            events,
            origin,
        } = self.queue.pop_front()?;
        self.bytes[origin as usize] -= cost;
        if self.queue.is_empty() {
            self.queue.shrink_to(QUEUE_SLOTS_KEPT);
        }
        Some((
            response,
            Load {
                bytes: cost,
                events,
            },
        ))
    }

    /// Ends the stream. Queued responses are no longer sent.
    pub fn end(&mut self, end: End) {
        self.end.get_or_insert(end);
        self.wake();
    }

    /// The reason why the server ended the stream, if it did.
    pub fn ended(&self) -> Option<End> {
        self.end
    }

    /// Sets the waker that is called when there is something to send.
    pub fn set_waker(&mut self, waker: &Waker) {
        match &mut self.waker {
            Some(known) => known.clone_from(waker),
            None => self.waker = Some(waker.clone()),
        }
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(revision: i64, encoded: &Bytes) -> Part<'_> {
        Part {
            revision,
            fragment: false,
            encoded,
            events: 1,
            origin: Origin::New,
        }
    }

    /// Empties the queue. Returns the watch IDs of each item.
    fn drain(session: &mut Session) -> Vec<Vec<i64>> {
        let ids = std::iter::from_fn(|| match session.pop()?.0 {
            Response::Events(events) => Some(events.watch_ids),
            Response::Notice(notice) => Some(vec![notice.watch_id]),
        });
        let ids = ids.collect();
        assert_eq!(session.load(), Load::default());
        ids
    }

    #[test]
    fn only_consecutive_responses_that_differ_in_nothing_but_the_watch_are_merged() {
        let (one, other) = (Bytes::from(vec![1]), Bytes::from(vec![2]));
        let mut session = Session::default();
        let fragment = Part {
            fragment: true,
            ..part(3, &other)
        };
        let old = Part {
            origin: Origin::History,
            ..fragment
        };
        let (first, later) = (part(2, &one), part(3, &other));
        let parts = [first, first, part(3, &one), later, fragment, old];
        for (watch_id, part) in (1..).zip(parts) {
            session.push_events([watch_id].into_iter(), part);
        }
        session.push_notice(Notice::default());
        session.push_events([7].into_iter(), old);
        assert_eq!(session.load().events, 7);
        let expected: [&[i64]; 7] = [&[1, 2], &[3], &[4], &[5], &[6], &[0], &[7]];
        assert_eq!(drain(&mut session), expected);
    }

    #[test]
    fn an_item_stays_small_on_the_wire_and_shared_bytes_count_once() {
        let encoded = Bytes::from(vec![1; MERGED_BYTES_MAX / 2]);
        let mut session = Session::default();
        let first = session.push_events([0].into_iter(), part(2, &encoded));
        let rest = session.push_events([1, 2, 3, 4].into_iter(), part(2, &encoded));
        let (bytes, events) = (first.bytes + rest.bytes, first.events + rest.events);
        assert_eq!(session.load(), Load { bytes, events });
        assert!(session.queued_bytes() < 2 * encoded.len());
        assert_eq!(drain(&mut session), [vec![0, 1], vec![2, 3], vec![4]]);
    }
}
