//! A serializable read returns the keys as they were at the revision in its response header, and
//! that revision exists.

use super::super::change_log::ChangeLog;
use super::super::operation::{OpRequest, Operation, Row};
use crate::history::event::Keys;
use std::collections::BTreeMap;

/// Finds serializable reads whose result differs from the keys at the revision in their response
/// header, or whose header names a revision that doesn't exist.
#[must_use]
pub fn check(operations: &[Operation], change_log: &ChangeLog) -> Vec<String> {
    let mut by_revision: BTreeMap<i64, Vec<&Operation>> = BTreeMap::new();
    let of_now = |one: &&Operation| one.local && one.told.known && one.ask.past().is_none();
    for one in operations.iter().filter(of_now) {
        by_revision.entry(one.told.revision).or_default().push(one);
    }
    let mut wrong = Vec::new();
    change_log.replay(|revision, keys| {
        for one in by_revision.remove(&revision).into_iter().flatten() {
            let OpRequest::Read { key, prefix } = &one.ask else {
                continue;
            };
            let rows = rows(keys, key, *prefix);
            if rows != one.told.rows {
                wrong.push(format!("expected {rows:?}: {one:?}"));
            }
        }
    });
    let invented = by_revision.into_values().flatten();
    wrong.extend(invented.map(|one| format!("the revision does not exist: {one:?}")));
    wrong
}

/// The result that a read of `key` must return when the store contains `keys`.
pub(super) fn rows(keys: &Keys, key: &str, prefix: bool) -> Vec<Row> {
    let from_key = keys.range(key.as_bytes().to_vec()..).map(|(_, kv)| kv);
    let meant = from_key.take_while(|kv| {
        if prefix {
            kv.key.starts_with(key.as_bytes())
        } else {
            kv.key == key.as_bytes()
        }
    });
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    meant
        .map(|kv| Row {
            key: text(&kv.key),
            value: text(&kv.value),
            modified: kv.mod_revision,
        })
        .collect()
}
