//! Tracks the revision up to which every event has reached at least one of several watchers.

use crate::history::event::revision;
use std::collections::BTreeSet;
use sternpost_proto::mvccpb::Event;

/// The revisions received so far. All revisions up to `last` have arrived, and `beyond` holds those
/// that arrived after a gap.
#[derive(Debug)]
pub struct CombinedProgress {
    last: i64,
    beyond: BTreeSet<i64>,
}

impl Default for CombinedProgress {
    fn default() -> Self {
        // Revision 1 is that of an empty store. It has no events.
        Self {
            last: 1,
            beyond: BTreeSet::new(),
        }
    }
}

impl CombinedProgress {
    /// All revisions up to this one have been received.
    #[must_use]
    pub fn last(&self) -> i64 {
        self.last
    }

    /// Adds events that one of the watchers has received.
    pub fn add_events(&mut self, events: &[Event]) {
        let newer = events.iter().map(revision).filter(|at| *at > self.last);
        self.beyond.extend(newer);
        while self.beyond.remove(&(self.last + 1)) {
            self.last += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::mvccpb::KeyValue;

    fn events_at(revisions: &[i64]) -> Vec<Event> {
        let event = |at: &i64| Event {
            kv: Some(KeyValue {
                mod_revision: *at,
                ..KeyValue::default()
            }),
            ..Event::default()
        };
        revisions.iter().map(event).collect()
    }

    #[test]
    fn gaps_are_filled_by_events_from_other_watchers() {
        let mut together = CombinedProgress::default();
        assert_eq!(together.last(), 1);
        together.add_events(&events_at(&[2, 3, 3]));
        assert_eq!(together.last(), 3);
        together.add_events(&events_at(&[6, 7]));
        assert_eq!(together.last(), 3, "4 and 5 are missing");
        together.add_events(&events_at(&[2, 3, 4]));
        assert_eq!(together.last(), 4, "5 is missing");
        together.add_events(&events_at(&[5, 6]));
        assert_eq!(together.last(), 7);
        assert!(together.beyond.is_empty());
    }
}
