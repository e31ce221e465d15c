//! A watch stream: its watches, and the responses that were not sent yet.
//!
//! The size of the queue is limited. A full queue only affects its own stream: the watchers are
//! marked as stalled, and catch up from the history after the client has read enough. So a slow
//! client costs a bounded amount of memory and delays no other client.

use super::{queue::Queue, registry::WatcherKey};
use crate::memory::ConnectionMemory;
use std::{
    collections::{BTreeMap, BTreeSet},
    task::Waker,
};

/// Why the server ended a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The cluster has no leader, and the client requires one.
    NoLeader,
    /// This member is shutting down.
    Stopped,
    /// The client's password has changed, or its user was deleted.
    Revoked,
    /// The history can't be read.
    Fault,
}

/// A watch stream. It has no task: the stream's owner polls it.
#[derive(Default)]
pub struct WatchSession {
    /// The watches by their ID.
    pub watches: BTreeMap<i64, WatcherKey>,
    /// The stalled watchers, which wait for space in the queue.
    pub stalled: BTreeSet<WatcherKey>,
    /// Whether the stream ends when there is no leader.
    pub require_leader: bool,
    /// Set while a progress request is pending. The request is answered once all events up to this
    /// revision have been matched against the watchers.
    pub awaited_progress: Option<i64>,
    /// The size of the keys and range ends of the watches.
    pub key_bytes: usize,
    /// The responses to send. Call [`WatchSession::wake`] after adding one.
    pub queue: Queue,
    /// Whether the stream has not been polled since its queue was last evicted.
    pub is_idle: bool,
    /// The memory of the stream's connection.
    pub connection: ConnectionMemory,
    next_id: i64,
    end: Option<End>,
    waker: Option<Waker>,
}

impl WatchSession {
    /// A stream without watches.
    pub fn new(require_leader: bool, connection: ConnectionMemory) -> Self {
        Self {
            require_leader,
            connection,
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

    /// Tells the stream's owner that there is something to send.
    pub fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
