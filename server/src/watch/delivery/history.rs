//! Serves the watchers that are behind from the history, one turn at a time.
//!
//! The watchers of a stream advance together. A stream that has space in its queue takes a whole
//! turn, and no turn is read for a stream that has none. Otherwise the watchers would spread out over
//! the history, and each revision would be read many times.

use super::{Delivery, SessionKey, events::Memo};
use crate::watch::{
    queue::EventSource,
    registry::{Selector, Watch, WatcherKey},
    response::Notice,
    session::End,
    turn::{HistoryTurn, Matches},
};
use std::{collections::HashMap, ops::Range};

/// More watchers than this don't skip revisions, because they would no longer share their turns.
const SKIPPING_WATCHERS_MAX: usize = 16;

impl Delivery {
    /// Whether any watcher needs events from the history.
    pub fn wants_history(&self) -> bool {
        self.registry.has_turns()
    }

    /// Cancels the watchers that are catching up and need compacted revisions.
    pub fn cancel_compacted(&mut self, compact_revision: i64) {
        for watcher in self.registry.behind(compact_revision) {
            let Watch { session, id, .. } = self.registry.get(watcher).watch;
            self.end_compacted(session, id, compact_revision);
        }
    }

    pub(super) fn end_compacted(&mut self, session: SessionKey, id: i64, compact_revision: i64) {
        self.remove_watch(session, id);
        let notice = Notice {
            watch_id: id,
            canceled: true,
            compact_revision,
            ..Notice::default()
        };
        self.notify(session, notice);
    }

    /// Ends every stream in which a watcher is catching up.
    pub fn end_catching_up(&mut self, end: End) {
        for watcher in self.registry.behind(i64::MAX) {
            let session = self.registry.get(watcher).watch.session;
            self.sessions[session as usize].end(end);
            self.stall(watcher);
        }
    }

    /// Selects the next watcher to serve from the history, and returns the first revision that it
    /// needs. Watchers that need compacted revisions must be cancelled first, with
    /// [`Delivery::cancel_compacted`].
    pub fn next_turn(&mut self) -> Option<i64> {
        loop {
            let key = self.registry.next_in_line()?;
            let watch = &self.registry.get(key).watch;
            if self.accepts_turn(watch.session) {
                let from = watch.next_revision;
                self.registry.count_turn();
                return Some(from);
            }
            self.stall(key);
        }
    }

    /// The keys of a watcher that needs revision `from` next, if it may skip ahead on its own.
    pub fn may_skip(&self, from: i64) -> Option<Selector> {
        if self.registry.catching_up_len() > SKIPPING_WATCHERS_MAX {
            return None;
        }
        let key = *self.registry.catching_up_in(from, from).first()?;
        Some(self.registry.get(key).watch.selector.clone())
    }

    /// Moves the watchers of `selector` past revisions in which its keys have no event.
    pub fn skip(&mut self, selector: &Selector, quiet: Range<i64>) {
        for key in self.registry.catching_up_in(quiet.start, quiet.end - 1) {
            if self.registry.get(key).watch.selector == *selector {
                self.registry.advance(key, quiet.end);
            }
        }
    }

    /// The events of a turn that watchers need with their previous values.
    pub fn previous_wanted(&self, turn: &HistoryTurn) -> Vec<u32> {
        let matches = self
            .due(turn)
            .into_iter()
            .map(|key| &self.registry.get(key).watch)
            .filter(|watch| watch.form.prev_kv && self.accepts_turn(watch.session))
            .map(|watch| turn.matches(&watch.selector));
        turn.hits(matches.collect())
    }

    /// Delivers the events of a turn. Watchers that have caught up become synced.
    pub fn catch_up(&mut self, turn: &HistoryTurn) {
        let mut batch = turn.batch();
        let mut shared: HashMap<Matches, (Vec<u32>, Memo)> = HashMap::new();
        for key in self.stall_full(self.due(turn)) {
            let watch = &self.registry.get(key).watch;
            let matches = turn.matches(&watch.selector);
            if !matches.is_empty() {
                if !self.has_space(watch.session, EventSource::History) {
                    self.stall(key);
                    continue;
                }
                let (hits, memo) = shared
                    .entry(matches.clone())
                    .or_insert_with(|| (turn.hits(vec![matches]), Memo::new()));
                let recipient = self.registry.recipient(key);
                match self.encode_for(&recipient, &mut batch, hits, memo) {
                    None => continue,
                    Some([]) => {}
                    Some(parts) => self.send(&[recipient], parts, EventSource::History),
                }
            }
            self.complete(key, turn.to);
        }
    }

    /// The watchers whose next events a turn has.
    fn due(&self, turn: &HistoryTurn) -> Vec<WatcherKey> {
        match &turn.part {
            Some(subs) => self.registry.located_within(turn.from, subs),
            None => self.registry.catching_up_in(turn.from, turn.to),
        }
    }

    /// Records that a watcher's queue has all its events up to `revision`.
    pub(super) fn complete(&mut self, key: WatcherKey, revision: i64) {
        self.registry.advance(key, revision + 1);
        if revision >= self.matched {
            self.registry.set_synced(key);
        }
    }

    /// Stalls the watchers whose queues are full, and returns the others.
    pub(super) fn stall_full(&mut self, mut due: Vec<WatcherKey>) -> Vec<WatcherKey> {
        due.retain(|key| {
            let accepts = self.accepts_turn(self.registry.get(*key).watch.session);
            if !accepts {
                self.stall(*key);
            }
            accepts
        });
        due
    }

    /// Marks a watcher as stalled until its stream's queue has space.
    pub(super) fn stall(&mut self, key: WatcherKey) {
        self.registry.set_stalled(key);
        let session = self.registry.get(key).watch.session;
        self.sessions[session as usize].stalled.insert(key);
    }

    /// Lets the stalled watchers of a stream catch up once its queue is less than half full.
    pub(super) fn resume(&mut self, key: SessionKey) {
        if self.is_half_empty(key) {
            for watcher in std::mem::take(&mut self.sessions[key as usize].stalled) {
                self.registry.set_catching_up(watcher);
            }
        }
    }
}
