//! Queues events for watchers. New events are queued when they are published, and old events are
//! read from the history in batches.

use super::{Delivery, auth_state};
use crate::watch::{
    encode::{EventBatch, Notice, Payload, Response},
    registry::{Form, Watch, WatcherKey},
    session::End,
};
use std::{collections::HashMap, sync::Arc};
use sternpost_raft::Published;
use sternpost_storage::{Event, ReadView, RevisionEvents};

/// A cache of encoded payloads, keyed by the requested form (`prev_kv`, filters and `fragment`) and
/// the first event, so that watchers can share the payloads.
type Memo = Vec<((Form, usize), Payload)>;

/// [`Delivery::try_pass`] checks at most this many events, because it delays the responses to writes.
const PASSED_EVENTS_MAX: usize = 32;

impl Delivery {
    /// Moves past an applied batch if it leads to no response: no synced watcher has an event in it,
    /// it changes no permission, and no progress request is waiting. A watcher that is catching up
    /// also prevents this, so that `matched` can't run away from it. Otherwise returns false, and
    /// changes nothing.
    pub fn try_pass(&mut self, published: &Published) -> bool {
        let mut events = published.revisions.iter().flat_map(|it| &it.events);
        let is_watched = |event: &Event| self.registry.is_watched(&event.key);
        let passes = self.awaiting_progress.is_empty()
            && !self.wants_history()
            && auth_state(&published.view) <= self.permitted_at
            && events.clone().nth(PASSED_EVENTS_MAX).is_none()
            && !events.any(is_watched);
        if passes {
            self.advance_to(published.view.revision());
        }
        passes
    }

    /// Delivers the events of one applied batch to the synced watchers.
    pub fn publish(&mut self, published: &Published) {
        for events in &published.revisions {
            if events.revision > self.matched {
                self.deliver(events, &published.view);
                self.matched = events.revision;
            }
        }
        self.advance_to(published.view.revision());
    }

    /// Skips ahead to `revision` when the hub (the task that drives this `Delivery`) has just
    /// subscribed to the feed of applied changes, or has missed part of that feed. Synced watchers
    /// that missed events have to catch up.
    pub fn skip_to(&mut self, revision: i64) {
        let missed_from = self.matched + 1;
        for key in self.registry.all_synced() {
            let next = self.registry.get(key).watch.next_revision.max(missed_from);
            if next <= revision {
                self.registry.advance(key, next);
                self.registry.set_catching_up(key);
            }
        }
        self.advance_to(revision);
    }

    fn advance_to(&mut self, revision: i64) {
        self.matched = self.matched.max(revision);
        let mut waiting = std::mem::take(&mut self.awaiting_progress);
        waiting.retain(|key| {
            let session = &mut self.sessions[*key as usize];
            if session
                .awaited_progress
                .is_some_and(|awaited| awaited > self.matched)
            {
                return true;
            }
            session.awaited_progress = None;
            self.answer_progress(*key);
            false
        });
        self.awaiting_progress = waiting;
    }

    fn deliver(&mut self, events: &Arc<RevisionEvents>, view: &ReadView) {
        let revision = events.revision;
        let mut batch = EventBatch::new(
            view,
            events.events.iter().collect(),
            self.limits.fragment_bytes,
        );
        let mut members = std::mem::take(&mut self.members);
        for (group, hits) in self.registry.match_synced(batch.events()) {
            let mut memo = Memo::new();
            self.registry.synced_members(group, &mut members);
            for key in &members {
                if !self.send(*key, &mut batch, &hits, revision, &mut memo) {
                    self.registry.advance(*key, revision);
                    self.stall(*key);
                }
            }
        }
        self.members = members;
    }

    /// Queues a watcher's matching events, except for those that it has already received. `hits`
    /// holds their indexes in the batch. Returns false if the queue is full.
    fn send(
        &mut self,
        key: WatcherKey,
        batch: &mut EventBatch<'_>,
        hits: &[u32],
        revision: i64,
        memo: &mut Memo,
    ) -> bool {
        let watch = &self.registry.get(key).watch;
        let (session, watch_id, form) = (watch.session, watch.id, watch.form);
        let first = batch.first_from(hits, watch.next_revision);
        let known = memo.iter().position(|(which, _)| *which == (form, first));
        let index = match known {
            Some(index) => index,
            None => match batch.encode(&hits[first..], form) {
                Ok(payload) => {
                    memo.push(((form, first), payload));
                    memo.len() - 1
                }
                Err(fault) => {
                    tracing::error!(%fault, "watch events can't be read; closing the stream");
                    self.sessions[session as usize].end(End::Fault);
                    return true;
                }
            },
        };
        let payload = &memo[index].1;
        let Some(last) = payload.parts.len().checked_sub(1) else {
            return true;
        };
        if !self.has_capacity(session) {
            return false;
        }
        for (number, part) in payload.parts.iter().enumerate() {
            let response = Response::Events {
                revision,
                watch_id,
                fragment: number < last,
                events: part.clone(),
            };
            let events = if number == last { payload.events } else { 0 };
            self.queue(session, response, events);
        }
        self.registry.get_mut(key).quiet = false;
        true
    }

    /// Whether any watcher needs events from the history.
    pub fn wants_history(&self) -> bool {
        self.registry.has_turns()
    }

    /// Cancels the watchers that are catching up and need compacted revisions.
    pub fn cancel_compacted(&mut self, compact_revision: i64) {
        for watcher in self.registry.catching_up_in(i64::MIN, compact_revision - 1) {
            let Watch { session, id, .. } = self.registry.get(watcher).watch;
            self.remove_watch(session, id);
            let notice = Notice {
                watch_id: id,
                canceled: true,
                compact_revision,
                ..Notice::default()
            };
            self.notify(session, notice);
        }
    }

    /// Selects the next watcher to serve from the history, and returns the first revision that it
    /// needs. Watchers that need compacted revisions must be cancelled first, with
    /// [`Delivery::cancel_compacted`].
    pub fn next_turn(&mut self) -> Option<i64> {
        let watcher = self.registry.next_turn()?;
        Some(self.registry.get(watcher).watch.next_revision)
    }

    /// Delivers events that were read from the history. `history` starts at revision `from` and has
    /// no gaps. If `history` is empty, there are no events up to the revision of `view`. Watchers
    /// that have caught up become synced.
    pub fn catch_up(&mut self, from: i64, history: &[RevisionEvents], view: &ReadView) {
        let to = history.last().map_or(view.revision(), |last| last.revision);
        let due = self.registry.catching_up_in(from, to);
        let events: Vec<&Event> = history
            .iter()
            .flat_map(|revision| &revision.events)
            .collect();
        let mut batch = EventBatch::new(view, events, self.limits.fragment_bytes);
        let hits = self.registry.match_catching_up(batch.events());
        let mut hits: HashMap<_, _> = hits
            .into_iter()
            .map(|(group, hits)| (group, (hits, Memo::new())))
            .collect();
        for key in due {
            let group = self
                .registry
                .catching_up_group(key)
                .expect("a due watcher is catching up");
            if let Some((hits, memo)) = hits.get_mut(&group)
                && !self.send(key, &mut batch, hits, view.revision(), memo)
            {
                self.stall(key);
                continue;
            }
            self.registry.advance(key, to + 1);
            if to >= self.matched {
                self.registry.set_synced(key);
            }
        }
    }
}
