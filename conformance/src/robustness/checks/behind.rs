//! A compaction cancels a watch only if it removes events that the watch still needs. The events of
//! the compact revision itself remain.

use super::super::watch::Watch;
use super::compactions::Compactions;

/// Reports a watch that was cancelled although all the events it needs remain, or whose
/// cancellation names a wrong compact revision.
#[must_use]
pub fn check(watch: &Watch, compactions: &Compactions<'_>) -> Vec<String> {
    let Some(behind) = watch.behind else {
        return Vec::new();
    };
    let mut wrong = Vec::new();
    let (who, due) = (&watch.who, watch.due());
    // `due` is the next revision that the watch needs, judged by its events and not by its progress
    // notifications. The reason is that, as in etcd, a member that installs a snapshot forgets any
    // progress that a watch made without receiving events.
    if behind.compacted <= due {
        wrong.push(format!(
            "{who}: cancelled, but all events from {due} on remain: {behind:?}"
        ));
    }
    if !compactions.may_be_at(behind.compacted, behind.at) {
        wrong.push(format!(
            "{who}: cancelled, but there was no such compaction: {behind:?}"
        ));
    }
    wrong
}
