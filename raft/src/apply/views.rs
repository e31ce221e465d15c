//! Tracks which older views (point-in-time snapshots) of the state are still in use by readers.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};
use sternpost_storage::ReadView;

/// Once this many views are tracked, the whole list is swept for views that no reader holds. Below
/// this number, such views are removed only from the front of the list.
const VIEWS_MAX: usize = 1024;

/// A view of the state that a newer one has replaced.
pub(crate) type OldView = Weak<ReadView>;

/// The published views that readers may still hold, oldest first.
#[derive(Default)]
pub(crate) struct Views {
    published: VecDeque<OldView>,
}

impl Views {
    /// Adds a published view.
    pub(crate) fn note(&mut self, view: &Arc<ReadView>) {
        while self
            .published
            .pop_front_if(|view| view.strong_count() == 0)
            .is_some()
        {}
        if self.published.len() >= VIEWS_MAX {
            self.published.retain(|view| view.strong_count() > 0);
        }
        self.published.push_back(Arc::downgrade(view));
    }

    /// The views that readers still hold, except the newest.
    pub(crate) fn older_than(&self, newest: &Arc<ReadView>) -> Vec<OldView> {
        let newest = Arc::as_ptr(newest);
        let held =
            |view: &&OldView| view.strong_count() > 0 && !std::ptr::eq(view.as_ptr(), newest);
        self.published.iter().filter(held).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_storage::{Entry, EntryPayload, LogMark, StateMachine};

    #[test]
    fn only_older_views_that_are_still_held_are_returned() {
        // Each write publishes a view.
        let mut machine = StateMachine::in_memory();
        let reads = machine.read_handle();
        let mut views = Views::default();
        let mut held = Vec::new();
        for index in 0..2 * VIEWS_MAX as u64 {
            let entry = Entry {
                is_awaited: true,
                mark: LogMark { term: 1, index },
                payload: EntryPayload::Blank,
            };
            let view = machine.apply_batch(&[entry]).unwrap().view;
            views.note(&view);
            if index % 1000 == 0 {
                held.push(view);
            }
        }
        assert!(views.published.len() <= VIEWS_MAX);
        let older = views.older_than(&reads.view());
        let older: Vec<_> = older
            .iter()
            .map(|view| view.upgrade().unwrap().applied())
            .collect();
        let expected: Vec<_> = held.iter().map(|view| view.applied()).collect();
        assert_eq!(older, expected);
        held.clear();
        drop(older);
        assert!(views.older_than(&reads.view()).is_empty());
    }
}
