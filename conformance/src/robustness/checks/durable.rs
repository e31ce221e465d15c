//! Durable: the history contains every acknowledged write at the revision of its response.

use super::super::change_log::ChangeLog;
use super::super::operation::{OpRequest, Operation};

/// Finds acknowledged puts that are missing or have another revision, and rejected puts that were
/// executed.
#[must_use]
pub fn check(operations: &[Operation], change_log: &ChangeLog) -> Vec<String> {
    let values = change_log.values();
    let mut wrong = Vec::new();
    for one in operations {
        let OpRequest::Write(change) = &one.ask else {
            continue;
        };
        for put in &change.puts {
            let held = values.get(put.value.as_str()).copied();
            let done = one.told.known && one.told.succeeded;
            let refused = one.told.known && !one.told.succeeded;
            if (done && held != Some(one.told.revision)) || (refused && held.is_some()) {
                wrong.push(format!("the value was written at {held:?}: {one:?}"));
            }
        }
    }
    wrong
}
