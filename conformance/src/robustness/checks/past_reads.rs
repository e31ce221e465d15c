//! A read of a past revision returns the keys of that revision. It fails only if the revision is
//! compacted or in the future.

use super::super::change_log::ChangeLog;
use super::super::operation::PREFIX;
use super::super::operation::{Operation, Refusal};
use super::acknowledged::Acknowledged;
use super::compactions::Compactions;
use super::local_reads::rows;
use std::collections::BTreeMap;

/// Finds reads with a wrong result, and those that wrongly succeeded or failed.
#[must_use]
pub fn check(
    operations: &[Operation],
    change_log: &ChangeLog,
    compactions: &Compactions<'_>,
    acknowledged: &Acknowledged,
) -> Vec<String> {
    let mut by_revision: BTreeMap<i64, Vec<&Operation>> = BTreeMap::new();
    let mut wrong = Vec::new();
    for one in operations.iter().filter(|one| one.told.known) {
        let why = match (one.ask.past(), &one.told.refusal) {
            (None, None) => None,
            (None, Some(_)) | (_, Some(Refusal::Unknown(_))) => Some("invalid rejection"),
            (Some(at), None) => {
                by_revision.entry(at).or_default().push(one);
                answered(at, one, compactions, acknowledged)
            }
            (Some(at), Some(refusal)) => refused(at, refusal, one, compactions, acknowledged),
        };
        wrong.extend(why.map(|why| format!("{why}: {one:?}")));
    }
    change_log.replay(|revision, keys| {
        for one in by_revision.remove(&revision).into_iter().flatten() {
            let rows = rows(keys, PREFIX, true);
            if rows != one.told.rows {
                wrong.push(format!("expected {rows:?}: {one:?}"));
            }
        }
    });
    let invented = by_revision.into_values().flatten();
    wrong.extend(invented.map(|one| format!("the revision does not exist: {one:?}")));
    wrong
}

fn answered(
    at: i64,
    one: &Operation,
    compactions: &Compactions<'_>,
    acknowledged: &Acknowledged,
) -> Option<&'static str> {
    if one.told.revision < at {
        return Some("above the revision of its response");
    }
    // A serializable read may use an old state.
    if one.local {
        return None;
    }
    if one.told.revision < acknowledged.before(one.call) {
        return Some("older than an acknowledged revision");
    }
    let compacted = compactions.done(at + 1, one.call);
    compacted.then_some("the revision was compacted before")
}

fn refused(
    at: i64,
    refusal: &Refusal,
    one: &Operation,
    compactions: &Compactions<'_>,
    acknowledged: &Acknowledged,
) -> Option<&'static str> {
    match refusal {
        // The compact revision itself remains readable.
        Refusal::Compacted => {
            let compacted = compactions.may_be(at + 1, one.back);
            (!compacted).then_some("the revision was not compacted")
        }
        _ => {
            let known = !one.local && acknowledged.before(one.call) >= at;
            known.then_some("the revision existed before")
        }
    }
}
