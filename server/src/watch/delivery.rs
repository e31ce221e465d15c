//! Puts events into the queues of watch streams. This is the logic of a hub (the task that serves
//! the watch streams of one RPC thread). It uses no tasks, clocks or locks, so that tests can
//! control each step.
//!
//! New events arrive through [`Delivery::publish`]. Old events are read from the history and arrive
//! through [`Delivery::catch_up`]. Each kind of client request has its own method.
//!
//! `matched` is the last revision whose events were matched against the watchers: every synced
//! watcher (one that is not behind) has all its events up to that revision in its queue. A progress
//! notification may promise this revision and no newer one, although the store may be ahead.

mod backpressure;
mod events;
mod history;
mod large;

use super::{
    limits::Limits,
    memory::{QueueCharge, QueueMemory},
    permission::Permission,
    queue::Load,
    registry::{Form, Recipient, Registry, Selector, Watch, WatcherKey},
    response::{Notice, Response},
    session::{End, WatchSession},
};
use crate::{
    error::{ApiError, cancel_reason},
    memory::ConnectionMemory,
};
use slab::Slab;
use std::{collections::BTreeSet, sync::Arc, task::Waker};
use sternpost_storage::ReadView;

/// The key of a stream in its hub.
pub type SessionKey = u32;

/// The watch ID in responses that belong to no watch.
const NO_WATCH: i64 = -1;

/// The approximate memory of a watch, without its keys.
const WATCH_BYTES: usize = 512;

/// A parsed create request.
#[derive(Clone, Debug)]
pub struct CreateRequest {
    /// The keys to watch; `None` if the range is empty.
    pub selector: Option<Selector>,
    /// The first revision to deliver; 0 for the next one.
    pub start_revision: i64,
    /// The requested watch ID; 0 lets the server choose one.
    pub watch_id: i64,
    /// The requested form of the events: `prev_kv`, filters and `fragment`.
    pub form: Form,
    /// Whether to send progress notifications periodically.
    pub progress_notify: bool,
    /// Set if the start revision continues a lost history: the compact revision to report.
    pub lost_until: Option<i64>,
}

/// The values that the watch metrics report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Open streams.
    pub streams: usize,
    /// Watchers.
    pub watchers: usize,
    /// Watchers that are not synced.
    pub slow_watchers: usize,
    /// Events in queues.
    pub pending_events: u64,
    /// The total number of events that this hub has ever queued.
    pub events_ever: u64,
}

/// All streams of a hub, with their watchers.
pub struct Delivery {
    registry: Registry,
    /// Boxed, because a slab never shrinks.
    sessions: Slab<Box<WatchSession>>,
    /// The last revision whose events were matched against the watchers.
    matched: i64,
    limits: Limits,
    memory: QueueMemory,
    queued: Load,
    /// The memory of the queues' items. Encoded events have their own charges.
    items_charge: QueueCharge,
    /// The streams whose next response waits for memory.
    blocked: BTreeSet<SessionKey>,
    events_ever: u64,
    /// Streams with a progress request for a revision beyond `matched`.
    awaiting_progress: Vec<SessionKey>,
    members: Vec<Recipient>,
    /// The auth revision at which the permissions of all watches were checked, and whether
    /// authentication was enabled. Compared as a tuple, this pair never decreases.
    permitted_at: (u64, bool),
}

impl Delivery {
    /// A hub without streams.
    pub fn new(limits: Limits, memory: QueueMemory) -> Self {
        Self {
            registry: Registry::default(),
            sessions: Slab::new(),
            matched: 0,
            limits,
            items_charge: memory.charge(0),
            memory,
            blocked: BTreeSet::new(),
            queued: Load::default(),
            events_ever: 0,
            awaiting_progress: Vec::new(),
            members: Vec::new(),
            permitted_at: (0, false),
        }
    }

    /// The current values for the watch metrics.
    pub fn counts(&self) -> Counts {
        Counts {
            streams: self.sessions.len(),
            watchers: self.registry.len(),
            slow_watchers: self.registry.len() - self.registry.synced_len(),
            pending_events: self.queued.events,
            events_ever: self.events_ever,
        }
    }

    /// Adds a stream.
    pub fn open(&mut self, require_leader: bool, connection: ConnectionMemory) -> SessionKey {
        SessionKey::try_from(
            self.sessions
                .insert(Box::new(WatchSession::new(require_leader, connection))),
        )
        .expect("fewer streams than u32::MAX")
    }

    /// Removes a stream and its watches.
    pub fn close(&mut self, key: SessionKey) {
        let session = self.sessions.remove(key as usize);
        self.queued -= session.queue.load();
        self.charge_items();
        self.blocked.remove(&key);
        for watcher in session.watches.values() {
            self.registry.remove(*watcher);
        }
        self.awaiting_progress.retain(|other| *other != key);
    }

    /// Returns the next response of a stream and the number of its events, or the reason why the
    /// server ended the stream. If neither is available yet, returns `None` and wakes `waker` once
    /// there is a result.
    pub fn poll(&mut self, key: SessionKey, waker: &Waker) -> Option<Result<(Response, u64), End>> {
        let session = &mut self.sessions[key as usize];
        if let Some(end) = session.ended() {
            return Some(Err(end));
        }
        session.is_idle = false;
        let may_send = self.may_send(key);
        let session = &mut self.sessions[key as usize];
        let popped = may_send.then(|| session.queue.pop()).flatten();
        if popped.is_none() {
            session.set_waker(waker);
        }
        if !session.stalled.is_empty() {
            self.resume(key);
        }
        let (response, load) = popped?;
        self.queued -= load;
        self.charge_items();
        Some(Ok((response, load.events)))
    }

    /// Whether the last response from [`Delivery::poll`] was a fragment. The caller must then take
    /// the next one at once, because the rest of a response can't be evicted.
    pub fn is_between_fragments(&self, key: SessionKey) -> bool {
        self.sessions[key as usize].queue.is_between_fragments()
    }

    /// The memory that a stream's requests have caused: its watches, and responses without events.
    pub fn request_bytes(&self, key: SessionKey) -> usize {
        let session = &self.sessions[key as usize];
        session.watches.len() * WATCH_BYTES + session.key_bytes + session.queue.notice_bytes()
    }

    /// The number of watches of a stream.
    pub fn watches(&self, key: SessionKey) -> usize {
        self.sessions[key as usize].watches.len()
    }

    /// Ends all streams.
    pub fn end_all(&mut self, end: End) {
        for (_, session) in &mut self.sessions {
            session.end(end);
        }
    }

    /// Ends the streams that require a leader.
    pub fn end_leaderless(&mut self) {
        for (_, session) in &mut self.sessions {
            if session.require_leader {
                session.end(End::NoLeader);
            }
        }
    }

    /// Handles a create request. `permission` is the result of the permission check, and `revision`
    /// is the store's current revision. Returns whether a watch was created.
    pub fn create(
        &mut self,
        key: SessionKey,
        permission: Result<Permission, ApiError>,
        request: CreateRequest,
        revision: i64,
    ) -> bool {
        // `try_pass` may have moved past newer revisions since the caller read `revision`. A watch
        // that needs them has to read them from the history.
        let revision = revision.max(self.matched);
        let lost_until = request.lost_until;
        let created = self.try_create(key, permission, request, revision);
        let mut notice = Notice {
            revision,
            created: true,
            ..Notice::default()
        };
        match created {
            Ok(id) => notice.watch_id = id,
            Err(reason) => {
                notice.watch_id = NO_WATCH;
                notice.canceled = true;
                notice.cancel_reason = reason.into();
            }
        }
        self.notify(key, notice);
        if let (Ok(id), Some(compact_revision)) = (created, lost_until) {
            self.end_compacted(key, id, compact_revision);
        }
        created.is_ok()
    }

    fn try_create(
        &mut self,
        key: SessionKey,
        permission: Result<Permission, ApiError>,
        request: CreateRequest,
        revision: i64,
    ) -> Result<i64, &'static str> {
        if request.start_revision < 0 {
            return Err(cancel_reason::COMPACTED);
        }
        let permission = permission.map_err(cancel_reason::refused)?;
        let selector = request.selector.ok_or(cancel_reason::EMPTY_RANGE)?;
        let session = &mut self.sessions[key as usize];
        let id = session
            .choose_id(request.watch_id)
            .ok_or(cancel_reason::DUPLICATE_ID)?;
        session.key_bytes += selector.bytes();
        let synced = request.start_revision == 0 || request.start_revision > revision;
        let watch = Watch {
            session: key,
            id,
            selector,
            permission,
            form: request.form,
            start_revision: request.start_revision,
            next_revision: if synced {
                request.start_revision.max(revision + 1)
            } else {
                request.start_revision
            },
            progress_notify: request.progress_notify,
        };
        let watcher = self.registry.insert(watch, synced);
        session.watches.insert(id, watcher);
        Ok(id)
    }

    /// If users or roles have changed in `view`, cancels the watches that are no longer permitted,
    /// and ends the streams whose credentials are revoked. The check itself uses the newest state (`newest`) and not `view`, because a watch may have
    /// been created under permissions that are newer than `view`.
    pub fn check_permissions(&mut self, view: &ReadView, newest: impl FnOnce() -> Arc<ReadView>) {
        if auth_state(view) <= self.permitted_at {
            return;
        }
        let view = newest();
        self.permitted_at = auth_state(&view);
        let refused = |watch: &Watch| {
            let (key, range_end) = watch.selector.span();
            let refusal = watch.permission.check(&view, key, range_end).err()?;
            Some((watch.session, watch.id, refusal))
        };
        let refused: Vec<_> = self.registry.watches().filter_map(refused).collect();
        for (session, watch_id, refusal) in refused {
            if refusal == ApiError::CredentialsRevoked {
                self.sessions[session as usize].end(End::Revoked);
                continue;
            }
            let revision = self.delivered(self.sessions[session as usize].watches[&watch_id]);
            self.remove_watch(session, watch_id);
            let notice = Notice {
                revision,
                watch_id,
                canceled: true,
                cancel_reason: cancel_reason::refused(refusal).into(),
                ..Notice::default()
            };
            self.notify(session, notice);
        }
    }

    /// Handles a cancel request. A request for an unknown watch gets no response.
    pub fn cancel(&mut self, key: SessionKey, watch_id: i64, revision: i64) {
        if self.remove_watch(key, watch_id) {
            self.notify(
                key,
                Notice {
                    revision,
                    watch_id,
                    canceled: true,
                    ..Notice::default()
                },
            );
        }
    }

    /// Handles a progress request. The response is sent when all events up to the store's
    /// `revision` are matched. There is no response if a watcher of the stream is not synced at
    /// that time.
    pub fn progress(&mut self, key: SessionKey, revision: i64) {
        if revision <= self.matched {
            self.answer_progress(key);
        } else if self.sessions[key as usize]
            .awaited_progress
            .replace(revision)
            .is_none()
        {
            self.awaiting_progress.push(key);
        }
    }

    /// Sends the periodic progress notifications of a stream. A watch gets a notification if it has
    /// `progress_notify` set and has received no event since the last tick.
    pub fn tick(&mut self, key: SessionKey) {
        let watchers: Vec<_> = self.sessions[key as usize]
            .watches
            .values()
            .copied()
            .collect();
        for watcher in watchers {
            let state = self.registry.get_mut(watcher);
            if !state.watch.progress_notify {
                continue;
            }
            let silent = std::mem::replace(&mut state.quiet, true);
            let watch_id = state.watch.id;
            if silent && self.is_current(watcher) {
                self.notify(
                    key,
                    Notice {
                        revision: self.matched,
                        watch_id,
                        ..Notice::default()
                    },
                );
            }
        }
    }

    fn answer_progress(&mut self, key: SessionKey) {
        let session = &self.sessions[key as usize];
        let current = session.stalled.is_empty()
            && session
                .watches
                .values()
                .all(|watcher| self.is_current(*watcher));
        if current && !session.watches.is_empty() {
            self.notify(
                key,
                Notice {
                    revision: self.matched,
                    watch_id: NO_WATCH,
                    ..Notice::default()
                },
            );
        }
    }

    /// Whether a watcher's queue contains all its events up to `matched`, and the watch's start
    /// revision is no later than `matched`.
    fn is_current(&self, key: WatcherKey) -> bool {
        let watch = &self.registry.get(key).watch;
        self.registry.is_synced(key)
            && self.matched >= watch.start_revision.max(watch.next_revision - 1)
    }

    /// The revision up to which all events of a watcher have been queued.
    fn delivered(&self, key: WatcherKey) -> i64 {
        if self.registry.is_synced(key) {
            self.matched
        } else {
            self.registry.get(key).watch.next_revision - 1
        }
    }

    fn remove_watch(&mut self, key: SessionKey, watch_id: i64) -> bool {
        let session = &mut self.sessions[key as usize];
        let Some(watcher) = session.watches.remove(&watch_id) else {
            return false;
        };
        session.stalled.remove(&watcher);
        session.key_bytes -= self.registry.remove(watcher).selector.bytes();
        true
    }

    fn notify(&mut self, key: SessionKey, notice: Notice) {
        let session = &mut self.sessions[key as usize];
        session.queue.push_notice(notice);
        session.wake();
    }
}

/// Increases whenever the permissions of watches may have changed.
fn auth_state(view: &ReadView) -> (u64, bool) {
    (view.auth().revision(), view.auth().is_enabled())
}
