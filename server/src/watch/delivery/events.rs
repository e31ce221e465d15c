//! Queues new events for the synced watchers, as the events are published.

use super::{Delivery, auth_state};
use crate::watch::{
    backlog::{Backlog, ReadAhead},
    encode::{EventBatch, MissingPrevious, Part, Payload},
    queue::EventSource,
    registry::{Form, Recipient},
    session::End,
};
use std::sync::Arc;
use sternpost_raft::Published;
use sternpost_storage::{Event, Revision, RevisionEvents};

/// A cache of encoded payloads, keyed by the requested form (`prev_kv`, filters and `fragment`) and
/// the first event, so that watchers can share the payloads.
pub(super) type Memo = Vec<((Form, usize), Payload)>;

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

    /// The undelivered events of a backlog that synced watchers need with their previous values, in
    /// ascending order.
    pub fn read_ahead_wanted(&self, backlog: &Backlog) -> Vec<Revision> {
        let events = backlog.events().map(|(_, event)| event);
        let wanted = events.filter(|it| it.revision.main > self.matched && self.wants_previous(it));
        wanted.map(|event| event.revision).collect()
    }

    fn wants_previous(&self, event: &Event) -> bool {
        event.previous.is_some() && self.registry.is_previous_wanted(&event.key)
    }

    /// Delivers the events of one applied batch to the synced watchers. Returns false if it has
    /// stopped before a revision whose previous values must be read ahead first. The next call with
    /// the same batch continues there.
    pub fn publish(&mut self, published: &Published, read_ahead: &mut ReadAhead) -> bool {
        for events in &published.revisions {
            if events.revision <= self.matched {
                continue;
            }
            let is_unread =
                |it: &Event| !read_ahead.contains_key(&it.revision) && self.wants_previous(it);
            if events.events.iter().any(is_unread) {
                return false;
            }
            self.deliver(events, read_ahead);
            self.matched = events.revision;
        }
        self.advance_to(published.view.revision());
        true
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

    fn deliver(&mut self, events: &Arc<RevisionEvents>, read_ahead: &mut ReadAhead) {
        let revision = events.revision;
        let encodings = |event: &Event| read_ahead.remove(&event.revision).unwrap_or_default();
        let mut batch = EventBatch::new(
            events.events.iter().collect(),
            events.events.iter().map(encodings).collect(),
            revision,
        );
        let mut members = std::mem::take(&mut self.members);
        for (group, hits) in self.registry.match_synced(batch.events()) {
            let mut memo = Memo::new();
            self.registry.synced_members(group, &mut members);
            for alike in members.chunk_by(|one, next| share_response(one, next, revision)) {
                match self.encode_for(&alike[0], &mut batch, &hits, &mut memo) {
                    Some([]) => {}
                    Some(parts) if self.has_space(alike[0].session, EventSource::New) => {
                        self.send(alike, parts, EventSource::New)
                    }
                    _ => self.fall_behind(alike, revision),
                }
            }
        }
        self.members = members;
    }

    /// Lets synced watchers of one stream get the events from `revision` on from the history.
    fn fall_behind(&mut self, recipients: &[Recipient], revision: i64) {
        let has_space = self.has_space(recipients[0].session, EventSource::New);
        for recipient in recipients {
            self.registry.advance(recipient.key, revision);
            if has_space {
                self.registry.set_catching_up(recipient.key);
            } else {
                self.stall(recipient.key);
            }
        }
    }

    /// Encodes a watcher's matching events, except for those that it has already received. `hits`
    /// holds their indexes in the batch. Returns `None` if there is no memory for them, or if their
    /// previous values were not read because the watcher has arrived in the middle of a turn.
    pub(super) fn encode_for<'m>(
        &mut self,
        watch: &Recipient,
        batch: &mut EventBatch<'_>,
        hits: &[u32],
        memo: &'m mut Memo,
    ) -> Option<&'m [Arc<Part>]> {
        let (form, first) = (watch.form, batch.first_from(hits, watch.next_revision));
        let known = memo.iter().position(|(which, _)| *which == (form, first));
        let index = match known {
            Some(index) => index,
            None if first == hits.len() => return Some(&[]),
            None if self.is_memory_exhausted() => return None,
            None => match batch.encode(&hits[first..], form, &self.limits, &self.memory) {
                Ok(payload) => {
                    memo.push(((form, first), payload));
                    memo.len() - 1
                }
                Err(MissingPrevious::Unread) => return None,
                Err(MissingPrevious::Failed) => {
                    self.sessions[watch.session as usize].end(End::Fault);
                    return Some(&[]);
                }
            },
        };
        Some(&memo[index].1)
    }

    /// Queues encoded events for one watcher, or for several that pass [`share_response`].
    pub(super) fn send(
        &mut self,
        recipients: &[Recipient],
        parts: &[Arc<Part>],
        origin: EventSource,
    ) {
        for recipient in recipients.iter().filter(|it| it.progress_notify) {
            self.registry.get_mut(recipient.key).quiet = false;
        }
        let session = &mut self.sessions[recipients[0].session as usize];
        for part in parts {
            let watch_ids = recipients.iter().map(|recipient| recipient.id);
            let load = session.queue.push_events(watch_ids, part, origin);
            self.queued += load;
            self.events_ever += load.events;
        }
        session.wake();
        self.charge_items();
    }
}

/// Whether two watchers of a group get the events of `revision` on the same stream, in responses
/// that differ only in their watch ID. A watch with `fragment` may get several responses, and clients
/// expect no other response between them.
fn share_response(one: &Recipient, other: &Recipient, revision: i64) -> bool {
    (one.session, one.form) == (other.session, other.form)
        && !one.form.fragment
        && one.next_revision.max(other.next_revision) <= revision
}
