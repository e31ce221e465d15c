//! The history of a run: all changes by revision, merged from the events of every watcher.

use super::operation::Deletion;
use super::operation::{LAST_PREFIX, PREFIX};
use crate::history::event::{Keys, apply, is_put, key, revision, without_previous};
use std::collections::BTreeMap;
use std::mem;
use sternpost_proto::mvccpb::Event;

/// All changes by revision. Every watcher must have received the same ones.
#[derive(Default)]
pub struct ChangeLog {
    revisions: BTreeMap<i64, Vec<Event>>,
}

impl ChangeLog {
    /// Adds the events from a watcher that watches all keys. Returns a description of each revision
    /// that differs from what other watchers received.
    pub fn merge(&mut self, who: &str, events: &[Event]) -> Vec<String> {
        let mut wrong = Vec::new();
        for changes in events.chunk_by(|one, other| revision(one) == revision(other)) {
            let changes: Vec<Event> = changes.iter().map(without_previous).collect();
            let at = revision(&changes[0]);
            let known = self.revisions.entry(at).or_insert_with(|| changes.clone());
            if *known != changes {
                wrong.push(format!(
                    "revision {at}: {who} received {changes:?}, others {known:?}"
                ));
            }
        }
        wrong
    }

    /// The newest revision.
    #[must_use]
    pub fn last(&self) -> i64 {
        self.revisions.keys().next_back().copied().unwrap_or(1)
    }

    /// Revisions before the newest that no watcher received.
    #[must_use]
    pub fn gaps(&self) -> Vec<i64> {
        let all = 2..=self.last();
        all.filter(|at| !self.revisions.contains_key(at)).collect()
    }

    /// All events from revision `first` to `last`, both included.
    pub fn between(&self, first: i64, last: i64) -> impl Iterator<Item = &Event> {
        let range = (first <= last).then(|| self.revisions.range(first..=last));
        range.into_iter().flatten().flat_map(|(_, events)| events)
    }

    /// The revision of the write that marks the end of the traffic. Delayed requests may still
    /// change keys after that revision, but none of the operations passed to the linearizability
    /// checker can see those changes.
    #[must_use]
    pub fn traffic_end(&self) -> i64 {
        let is_last = |event: &Event| key(event).starts_with(LAST_PREFIX.as_bytes());
        let mut revisions = self.revisions.iter();
        let first = revisions.find(|(_, events)| events.iter().any(is_last));
        first.map_or(i64::MAX, |(revision, _)| *revision)
    }

    /// The revisions in which other clients than the workers have written, in order.
    #[must_use]
    pub fn foreign(&self) -> Vec<i64> {
        let all = self.revisions.iter();
        let foreign = all.filter(|(_, events)| !key(&events[0]).starts_with(PREFIX.as_bytes()));
        foreign.map(|(revision, _)| *revision).collect()
    }

    /// Every value that was written, with its revision.
    #[must_use]
    pub fn values(&self) -> BTreeMap<&str, i64> {
        let puts = self
            .revisions
            .values()
            .flatten()
            .filter(|event| is_put(event));
        puts.filter_map(|event| {
            let kv = event.kv.as_ref()?;
            Some((std::str::from_utf8(&kv.value).ok()?, kv.mod_revision))
        })
        .collect()
    }

    /// The revisions that contain only deletions. Each comes with the lease whose revocation or
    /// expiry may have caused it.
    #[must_use]
    pub fn deletions(&self) -> Vec<Deletion> {
        let mut found = Vec::new();
        self.replay_changes(|revision, keys, events| {
            let gone: Vec<&[u8]> = events.iter().map(key).collect();
            if !events.iter().any(is_put) {
                let lease = keys.get(gone[0]).map_or(0, |kv| kv.lease);
                let held = keys.values().filter(|kv| kv.lease == lease);
                let whole = lease != 0 && held.map(|kv| &kv.key[..]).eq(gone.iter().copied());
                let text = |key: &&[u8]| String::from_utf8_lossy(key).into_owned();
                found.push(Deletion {
                    revision,
                    keys: gone.iter().map(text).collect(),
                    lease: if whole { lease } else { 0 },
                });
            }
        });
        found
    }

    /// Shows `visit` the keys at each revision in order, starting with the empty store.
    pub fn replay(&self, mut visit: impl FnMut(i64, &Keys)) {
        let mut last = 1;
        let keys = self.replay_changes(|at, before, _| visit(mem::replace(&mut last, at), before));
        visit(last, &keys);
    }

    /// Shows `visit` each revision in order, with the keys before it and its events. Returns the
    /// keys after the last one.
    pub fn replay_changes(&self, mut visit: impl FnMut(i64, &Keys, &[Event])) -> Keys {
        let mut keys = Keys::new();
        for (at, events) in &self.revisions {
            visit(*at, &keys, events);
            for event in events {
                apply(&mut keys, event);
            }
        }
        keys
    }
}
