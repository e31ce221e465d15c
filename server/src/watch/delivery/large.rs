//! Serves the watchers that wait for a [large revision](crate::watch::large).

use super::Delivery;
use crate::{
    error::ApiError,
    watch::{
        large::{Demand, Locations, Outcome, Share},
        queue::EventSource,
        registry::{Selector, WatcherKey},
        response::Notice,
    },
};
use bytes::Bytes;
use std::{ops::RangeInclusive, sync::Arc};

impl Delivery {
    /// Moves the watchers past a revision if it changes only `keys`, and they watch none of them.
    /// Returns whether there were any.
    pub fn pass_outside(&mut self, revision: i64, keys: &RangeInclusive<Bytes>) -> bool {
        let mut outside = self.registry.catching_up_in(revision, revision);
        outside.retain(|key| !self.registry.get(*key).watch.selector.overlaps(keys));
        outside.iter().for_each(|key| self.complete(*key, revision));
        !outside.is_empty()
    }

    /// The keys of the watchers that need a large revision next, and have no location in it yet.
    pub fn unlocated(&mut self, revision: i64) -> Vec<Selector> {
        let due = self.registry.catching_up_in(revision, revision);
        let due = self.stall_full(due).into_iter();
        due.map(|key| self.registry.get(key).watch.selector.clone())
            .collect()
    }

    /// Tells these watchers where their events are. Those that have none move past the revision.
    pub fn locate(&mut self, revision: i64, locations: &Locations) {
        for key in self.registry.catching_up_in(revision, revision) {
            match locations.get(&self.registry.get(key).watch.selector) {
                // The watcher has arrived during the search.
                None => {}
                Some(None) => self.complete(key, revision),
                Some(Some(subs)) => self.registry.set_located(key, subs.clone()),
            }
        }
    }

    /// Whether any watcher waits for events whose location is known.
    pub fn wants_part(&self) -> bool {
        self.registry.has_located()
    }

    /// Selects the next such watcher, and returns its events.
    pub fn next_share(&mut self) -> Option<Share> {
        loop {
            let (key, subs) = self.registry.next_located()?;
            let watch = &self.registry.get(key).watch;
            if self.accepts_turn(watch.session) {
                return Some(Share {
                    revision: watch.next_revision,
                    audience: (watch.selector.clone(), watch.form),
                    subs,
                });
            }
            self.stall(key);
        }
    }

    /// Delivers a large response to its watchers, or postpones or cancels them.
    pub fn catch_up_large(&mut self, share: &Share, outcome: &Outcome) {
        let (selector, form) = &share.audience;
        for key in self.registry.located_within(share.revision, &share.subs) {
            let watch = &self.registry.get(key).watch;
            if (&watch.selector, &watch.form) == (selector, form) {
                self.finish_large(key, share.revision, outcome);
            }
        }
    }

    fn finish_large(&mut self, key: WatcherKey, revision: i64, outcome: &Outcome) {
        let recipient = self.registry.recipient(key);
        match outcome {
            Outcome::Ready(parts) if parts.is_empty() => self.complete(key, revision),
            Outcome::Ready(parts) if self.has_space(recipient.session, EventSource::History) => {
                self.send(&[recipient], parts, EventSource::History);
                self.complete(key, revision);
            }
            Outcome::Ready(_) => self.stall(key),
            Outcome::Postponed(demand) => self.registry.set_postponed(key, demand.clone()),
            Outcome::TooLarge => {
                self.remove_watch(recipient.session, recipient.id);
                let notice = Notice {
                    revision: revision - 1,
                    watch_id: recipient.id,
                    canceled: true,
                    cancel_reason: ApiError::ResponseTooLarge.text().into(),
                    ..Notice::default()
                };
                self.notify(recipient.session, notice);
            }
        }
    }

    /// The response that has waited longest for memory.
    pub fn next_demand(&self) -> Option<&Arc<Demand>> {
        self.registry.postponed().next().map(|(_, demand)| demand)
    }

    /// Lets the watchers that wait for this response catch up again.
    pub fn resume_postponed(&mut self, share: &Share) {
        let postponed = self.registry.postponed();
        let due: Vec<_> = postponed
            .filter(|(_, demand)| demand.share == *share)
            .map(|(key, _)| *key)
            .collect();
        for key in due {
            self.registry.set_catching_up(key);
        }
    }
}
