//! Ordered: a watch receives events in the order of their revisions.

use super::super::watch::Watch;
use crate::history::event::revision;

/// Finds events that arrive after an event with a newer revision.
#[must_use]
pub fn check(watch: &Watch) -> Vec<String> {
    let revisions: Vec<i64> = watch.events().map(revision).collect();
    let pairs = revisions.windows(2).filter(|pair| pair[1] < pair[0]);
    pairs
        .map(|pair| format!("{}: revision {} after {}", watch.who, pair[1], pair[0]))
        .collect()
}
