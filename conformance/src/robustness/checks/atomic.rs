//! Atomic: a response contains all events of a revision, or none.

use super::super::change_log::ChangeLog;
use super::super::watch::Watch;
use crate::history::event::revision;
use std::collections::BTreeMap;

/// Finds revisions that are split over several responses, or incomplete.
#[must_use]
pub fn check(watch: &Watch, change_log: &ChangeLog) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut seen = BTreeMap::new();
    for (nth, response) in watch.responses.iter().enumerate() {
        let revisions = response
            .events
            .chunk_by(|one, other| revision(one) == revision(other));
        for changes in revisions {
            let at = revision(&changes[0]);
            let first = *seen.entry(at).or_insert(nth);
            let whole = change_log
                .between(at, at)
                .filter(|event| watch.options.wants(event));
            if first != nth || whole.count() != changes.len() {
                wrong.push(format!(
                    "{}: revision {at} is split or incomplete: {changes:?}",
                    watch.who
                ));
            }
        }
    }
    wrong
}
