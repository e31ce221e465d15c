//! Decides how much the queues hold, and takes memory back when it runs short.
//!
//! A compaction can't take queued events away. So queues may grow long while memory is ample, and a
//! client that pauses keeps its watches. Evicted events are read from the history again.

use super::{Delivery, SessionKey};
use crate::watch::queue::{EventSource, Load};
use std::cmp::Reverse;

/// A turn may exceed a queue's limit by this multiple of `Limits::queue_bytes`. It needs more space
/// in a queue than in the history, because of previous values and of overlapping ranges.
const TURN_OVERRUN_FACTOR: usize = 7;

/// The items of the queues are charged in steps of this size, because all hubs share the counter.
const CHARGE_STEP_BYTES: usize = 16 << 10;

impl Delivery {
    /// Whether the client has read enough responses for the server to accept another request.
    pub fn has_capacity(&self, key: SessionKey) -> bool {
        self.sessions[key as usize].queue.notice_bytes() < self.limits.queue_bytes
    }

    /// Whether the queues of all hubs have used up their memory.
    pub fn is_memory_exhausted(&self) -> bool {
        !self.memory.fits(0)
    }

    /// Whether the queues could double. Long queues stop growing first, which leaves room for others.
    fn is_memory_ample(&self) -> bool {
        self.memory.fits(self.memory.bytes())
    }

    /// Whether streams wait for [`Delivery::unblock`].
    pub fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Wakes the streams whose next response now fits into the memory.
    pub fn unblock(&mut self) {
        self.blocked.retain(|key| {
            let session = &mut self.sessions[*key as usize];
            let bytes_max = self.memory.response_bytes_max(&session.connection);
            let fits = session.queue.first_response_bytes() <= bytes_max;
            if fits {
                session.is_idle = false;
                session.wake();
            }
            !fits
        });
    }

    /// The largest response, or batch of responses, that a stream may take now.
    pub fn response_bytes_max(&self, key: SessionKey) -> usize {
        self.memory
            .response_bytes_max(&self.sessions[key as usize].connection)
    }

    /// If the memory is exhausted, evicts the longest queues until it is ample. A stream keeps its
    /// next response, so that it makes progress, unless it has not been able to take it since the
    /// last eviction.
    pub fn evict(&mut self) {
        if !self.is_memory_exhausted() {
            return;
        }
        let sizes = self.sessions.iter();
        let mut sizes: Vec<_> = sizes
            .map(|(key, session)| (Reverse(session.queue.load().bytes()), key as SessionKey))
            .filter(|(bytes, _)| bytes.0 > 0)
            .collect();
        sizes.sort_unstable();
        for (_, key) in sizes {
            self.evict_queue(key);
            if self.is_memory_ample() {
                break;
            }
        }
    }

    fn evict_queue(&mut self, key: SessionKey) {
        let session = &mut self.sessions[key as usize];
        let is_paused = std::mem::replace(&mut session.is_idle, true);
        let kept = if is_paused && !session.queue.is_between_fragments() {
            0
        } else {
            session.queue.first_response_items()
        };
        self.queued -= session.queue.load();
        let dropped = session.queue.evict(kept);
        self.queued += session.queue.load();
        self.charge_items();
        for (watch_id, revision) in dropped {
            let watcher = self.sessions[key as usize].watches[&watch_id];
            self.stall(watcher);
            self.registry.advance(watcher, revision);
        }
    }

    /// Whether a stream may take its next response from the queue.
    pub(super) fn may_send(&mut self, key: SessionKey) -> bool {
        let queue = &self.sessions[key as usize].queue;
        let bytes_max = self.response_bytes_max(key);
        let fits = bytes_max == usize::MAX
            || queue.is_between_fragments()
            || queue.first_response_bytes() <= bytes_max;
        if !fits {
            self.blocked.insert(key);
        }
        fits
    }

    /// Whether a stream's queue has space for more events of this origin. Each origin has its own
    /// limit, so that a watcher that catches up doesn't stall the synced watchers of its stream.
    pub(super) fn has_space(&self, key: SessionKey, origin: EventSource) -> bool {
        let load = self.sessions[key as usize].queue.load_from(origin);
        let overrun = match origin {
            EventSource::New => 0,
            EventSource::History => TURN_OVERRUN_FACTOR * self.limits.queue_bytes,
        };
        self.fits(load.bytes().saturating_sub(overrun), load.revisions)
    }

    /// Whether a stream's queue has space for a turn.
    pub(super) fn accepts_turn(&self, key: SessionKey) -> bool {
        let load = self.load(key);
        self.fits(load.bytes(), load.revisions)
    }

    /// Whether a stream's queue is less than half full.
    pub(super) fn is_half_empty(&self, key: SessionKey) -> bool {
        let load = self.load(key);
        self.fits(2 * load.bytes(), 2 * load.revisions)
    }

    fn load(&self, key: SessionKey) -> Load {
        self.sessions[key as usize].queue.load()
    }

    fn fits(&self, bytes: usize, revisions: u64) -> bool {
        let limits = &self.limits;
        bytes < limits.queue_bytes
            || (self.is_memory_ample()
                && (bytes < limits.long_queue_bytes || revisions < limits.long_queue_revisions))
    }

    /// Updates the charge for the items of the queues, after `queued` has changed.
    pub(super) fn charge_items(&mut self) {
        let bytes = self.queued.item_bytes;
        self.items_charge.set(bytes - bytes % CHARGE_STEP_BYTES);
    }
}
