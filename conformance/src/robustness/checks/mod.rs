//! The guarantees that clients rely on, one file each. Every check gets the recorded history and
//! returns a description of each violation. `tests.rs` tests the checks with small example
//! histories.

pub mod acknowledged;
pub mod atomic;
pub mod behind;
pub mod bookmarkable;
pub mod compactions;
pub mod durable;
pub mod filtered;
pub mod headers;
pub mod local_reads;
pub mod ordered;
pub mod past_reads;
pub mod previous;
pub mod reliable;
pub mod resumable;
pub mod unique;

#[cfg(test)]
mod tests;

use super::change_log::ChangeLog;
use super::operation::Compaction;
use super::operation::Operation;
use super::watch::Watch;
use acknowledged::Acknowledged;
use compactions::Compactions;

/// Maximum number of violations that each check reports. Further reports would add no information.
const REPORTS_MAX: usize = 5;

/// The recorded history of a run.
pub struct History<'a> {
    /// All changes, merged from the events that the watches received.
    pub change_log: &'a ChangeLog,
    /// All watches.
    pub watches: &'a [Watch],
    /// All operations.
    pub operations: &'a [Operation],
    /// All compaction requests.
    pub compactions: &'a [Compaction],
}

impl History<'_> {
    /// Executes all checks. Each violation begins with the name of the guarantee.
    #[must_use]
    pub fn check(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut add = |guarantee: &str, found: Vec<String>| {
            let found = found.into_iter().take(REPORTS_MAX);
            wrong.extend(found.map(|what| format!("{guarantee}: {what}")));
        };
        let (change_log, operations) = (self.change_log, self.operations);
        let gaps = change_log.gaps();
        if !gaps.is_empty() {
            add("reliable", vec![format!("missing revisions {gaps:?}")]);
        }
        let compactions = Compactions::new(self.compactions, change_log);
        for watch in self.watches {
            add("ordered", ordered::check(watch));
            add("unique", unique::check(watch));
            add("atomic", atomic::check(watch, change_log));
            add("filtered", filtered::check(watch));
            add("resumable", resumable::check(watch, change_log));
            add("reliable", reliable::check(watch, change_log));
            add("bookmarkable", bookmarkable::check(watch, change_log));
            // In etcd, the header of a response may be ahead of its events.
            if !watch.is_from_etcd {
                add("headers", headers::check(watch, change_log));
            }
            add("behind", behind::check(watch, &compactions));
        }
        let acknowledged = Acknowledged::new(operations, self.watches);
        let previous = previous::check(self.watches, change_log, &compactions);
        add("previous", previous);
        add("durable", durable::check(operations, change_log));
        add("local reads", local_reads::check(operations, change_log));
        let past_reads = past_reads::check(operations, change_log, &compactions, &acknowledged);
        add("past reads", past_reads);
        add("compactions", compactions.check(&acknowledged));
        wrong
    }
}
