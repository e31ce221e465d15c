//! Resumable: a watch begins with the first matching event at or after its start revision.

use super::super::change_log::ChangeLog;
use super::super::watch::Watch;
use crate::history::event::revision;

/// Finds a wrong first event.
#[must_use]
pub fn check(watch: &Watch, change_log: &ChangeLog) -> Vec<String> {
    let Some(actual) = watch.events().next() else {
        return Vec::new();
    };
    let mut due = change_log
        .between(watch.first(), change_log.last())
        .filter(|event| watch.options.wants(event));
    let due = due.next().map(revision);
    if due == Some(revision(actual)) {
        return Vec::new();
    }
    let (who, first) = (&watch.who, watch.first());
    vec![format!(
        "{who}: started at {first}, the first event must be of revision {due:?}: {actual:?}"
    )]
}
