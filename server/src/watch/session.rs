//! A watch stream: its watches, and the responses that were not sent yet.
//!
//! The size of the queue is limited. A full queue only affects its own stream: the watchers are
//! marked as stalled, and catch up from the history after the client has read enough. So a slow
//! client costs a fixed amount of memory and delays no other client.

use super::{encode::Response, registry::WatcherKey};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::Waker,
};

/// The capacity that an empty queue keeps.
const QUEUE_SLOTS_KEPT: usize = 64;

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

    /// Queues a response with this number of events. Returns how much the queue has grown.
    pub fn push(&mut self, response: Response, events: u64, origin: Origin) -> Load {
        let bytes = response.event_bytes();
        let shared = self
            .queue
            .back()
            .is_some_and(|last| last.response.event_bytes().as_ptr() == bytes.as_ptr());
        let cost = size_of::<Queued>() + if shared { 0 } else { bytes.len() };
        self.queue.push_back(Queued {
            response,
            cost,
            events,
            origin,
        });
        self.bytes[origin as usize] += cost;
        self.wake();
        Load {
            bytes: cost,
            events,
        }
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
