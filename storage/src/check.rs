//! Checks the consistency of a whole store. The history must contain every current and earlier
//! version of each key, and nothing else. The stored key counts must match the rows.
//!
//! These invariants hold at any time, even in the middle of a compaction.
//! Memory use doesn't grow with the store.

use crate::{
    backend::{Read, get_owned, prefix_end},
    cluster::ClusterState,
    error::Fault,
    ids::Revision,
    lease,
    mvcc::count::CountTable,
    schema::{
        Family, corrupt, meta,
        rows::{self, CurrentValue, Header, LogChange, LogRow, VerRow},
    },
};

/// The row counts of a store that passed the check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    /// The number of live keys.
    pub keys: u64,
    /// The number of events in the history.
    pub events: u64,
}

/// Called with the size of each row that was read.
pub(crate) type OnRowRead<'t> = dyn FnMut(u64) + 't;

/// Checks all rows. The fault names the first inconsistent row.
pub(crate) fn rows(read: &dyn Read, on_row: &mut OnRowRead<'_>) -> Result<Rows, Fault> {
    let (keys, attached) = current(read, on_row)?;
    let versions = versions(read, on_row)?;
    let events = events(read, on_row)?;
    if keys + versions != events {
        let detail = format!(
            "the history has {events} events, but {keys} keys and {versions} earlier versions refer to it"
        );
        return Err(corrupt(Family::Log, &[], &detail));
    }
    let counted = CountTable::load(read)?.total();
    if counted != keys {
        let detail = format!("the count blocks contain {counted} keys, but the store has {keys}");
        return Err(corrupt(Family::Meta, &[meta::COUNT], &detail));
    }
    let mut lease_keys = 0;
    scan_prefix(read, Family::Meta, &[meta::LEASE_KEY], &mut |_, _| {
        lease_keys += 1;
        Ok(())
    })?;
    if lease_keys != attached {
        let detail = format!("leases have {lease_keys} keys, but {attached} keys have a lease");
        return Err(corrupt(Family::Meta, &[meta::LEASE_KEY], &detail));
    }
    lease::all(read)?;
    for stored in ClusterState::load(read)?.limits.sizes() {
        if crate::limits::size::measure(read, &stored.prefix)? != *stored {
            let key = meta::prefix_size(&stored.prefix);
            return Err(corrupt(Family::Meta, &key, "the prefix has another size"));
        }
    }
    Ok(Rows { keys, events })
}

/// Checks the column family `cur`, which has the current version of each live key. Returns the
/// number of live keys, and how many of them have a lease.
fn current(read: &dyn Read, on_row: &mut OnRowRead<'_>) -> Result<(u64, u64), Fault> {
    let (mut keys, mut attached) = (0, 0);
    scan_prefix(read, Family::Cur, &[], &mut |key, row| {
        let (header, value) = rows::decode_current(key, row)?;
        in_history(read, Family::Cur, key, header.modified, |event| {
            event.key == key && is_put(event, &header, value)
        })?;
        keys += 1;
        attached += u64::from(header.lease != 0);
        on_row((key.len() + row.len()) as u64);
        Ok(())
    })?;
    Ok((keys, attached))
}

fn is_put(event: &LogRow<'_>, header: &Header, expected: CurrentValue<'_>) -> bool {
    let LogChange::Put {
        create_revision,
        version,
        lease,
        value,
    } = event.change
    else {
        return false;
    };
    let found = Header {
        create_revision,
        modified: header.modified,
        version,
        lease,
    };
    let is_value = match expected {
        CurrentValue::Inline(expected) => expected == value,
        CurrentValue::InLog => true,
    };
    found == *header && is_value
}

/// Checks the column family `ver`, and returns the number of its rows. `ver` has a row for every
/// key version, except for the current version of a live key.
fn versions(read: &dyn Read, on_row: &mut OnRowRead<'_>) -> Result<u64, Fault> {
    let (mut count, mut user_key) = (0, Vec::new());
    scan_prefix(read, Family::Ver, &[], &mut |key, row| {
        let (prefix, revision) = rows::split_ver_key(key)?;
        rows::unescape_ver_prefix(prefix, &mut user_key)?;
        let version = rows::decode_ver(key, row)?;
        in_history(read, Family::Ver, key, revision, |event| {
            event.key == user_key && version == version_of(event)
        })?;
        count += 1;
        on_row((key.len() + row.len()) as u64);
        Ok(())
    })?;
    Ok(count)
}

fn version_of(event: &LogRow<'_>) -> VerRow {
    match event.change {
        LogChange::Put {
            create_revision,
            version,
            ..
        } => VerRow::Live {
            create_revision,
            version,
        },
        LogChange::Delete | LogChange::Bump => VerRow::Tombstone,
    }
}

/// Checks the column family `log`, which holds the history. Returns the number of events, not
/// counting the rows added by `--bump-revision`.
fn events(read: &dyn Read, on_row: &mut OnRowRead<'_>) -> Result<u64, Fault> {
    let mut count = 0;
    scan_prefix(read, Family::Log, &[], &mut |key, row| {
        let event = rows::decode_log(rows::decode_log_key(key)?, row)?;
        // The row for a bumped revision has no key, so no other family refers to that row.
        count += u64::from(!event.key.is_empty());
        on_row((key.len() + row.len()) as u64);
        Ok(())
    })?;
    Ok(count)
}

/// Fails unless the history contains an event at `revision` that satisfies `is_expected`.
fn in_history(
    read: &dyn Read,
    family: Family,
    key: &[u8],
    revision: Revision,
    is_expected: impl Fn(&LogRow<'_>) -> bool,
) -> Result<(), Fault> {
    let invalid = |what| {
        Err(corrupt(
            family,
            key,
            &format!("the history {what} {revision}"),
        ))
    };
    match get_owned(read, Family::Log, &rows::log_key(revision))? {
        None => invalid("lacks revision"),
        Some(row) if is_expected(&rows::decode_log(revision, &row)?) => Ok(()),
        Some(_) => invalid("has a different event at revision"),
    }
}

type VisitRow<'v> = dyn FnMut(&[u8], &[u8]) -> Result<(), Fault> + 'v;

fn scan_prefix(
    read: &dyn Read,
    family: Family,
    prefix: &[u8],
    visit: &mut VisitRow<'_>,
) -> Result<(), Fault> {
    let mut scan = read.scan(family, prefix, prefix_end(prefix).as_deref())?;
    while let Some((key, row)) = scan.item() {
        visit(key, row)?;
        scan.advance()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        StateMachine,
        backend::{Backend as _, Memory, WriteBatch},
        fixture::Store,
    };
    use std::sync::Arc;

    /// A store in which the key `key` has the value `old` at revision 2 and `new` at revision 3.
    fn two_versions() -> Arc<Memory> {
        let backend = Arc::new(Memory::default());
        let mut store = Store {
            machine: StateMachine::on(backend.clone()).unwrap(),
            ..Store::memory()
        };
        store.put("key", "old");
        store.put("key", "new");
        backend
    }

    fn put(version: i64, lease: i64, value: &[u8]) -> LogChange<'_> {
        LogChange::Put {
            create_revision: 2,
            version,
            lease,
            value,
        }
    }

    /// Replaces the event at revision `main` of [`two_versions`], and checks the store.
    fn check_with_event(main: i64, key: &[u8], change: LogChange<'_>) -> Result<Rows, Fault> {
        let event = LogRow {
            key,
            previous: (main == 3).then(|| Revision::new(2, 0)),
            change,
        };
        let mut row = Vec::new();
        rows::encode_log(&mut row, &event);
        let mut batch = WriteBatch::default();
        batch.put(Family::Log, &rows::log_key(Revision::new(main, 0)), &row);
        let backend = two_versions();
        backend.write(&batch).unwrap();
        rows(&*backend, &mut |_| ())
    }

    #[test]
    fn a_current_version_must_match_its_event() {
        check_with_event(3, b"key", put(2, 0, b"new")).unwrap();
        for (key, change) in [
            ("other", put(2, 0, b"new")),
            ("key", put(1, 0, b"new")),
            ("key", put(2, 7, b"new")),
            ("key", put(2, 0, b"other")),
            ("key", LogChange::Delete),
        ] {
            let fault = check_with_event(3, key.as_bytes(), change).unwrap_err();
            let text = fault.to_string();
            assert!(text.contains("different event at revision 3"), "{text}");
        }
    }

    #[test]
    fn an_earlier_version_must_match_its_event() {
        check_with_event(2, b"key", put(1, 0, b"old")).unwrap();
        for (key, change) in [
            ("other", put(1, 0, b"old")),
            ("key", put(2, 0, b"old")),
            ("key", LogChange::Delete),
        ] {
            let fault = check_with_event(2, key.as_bytes(), change).unwrap_err();
            let text = fault.to_string();
            assert!(text.contains("different event at revision 2"), "{text}");
        }
    }

    #[test]
    fn the_size_of_each_row_is_reported_once() {
        let backend = two_versions();
        let mut stored = Vec::new();
        for family in [Family::Cur, Family::Ver, Family::Log] {
            scan_prefix(&*backend, family, &[], &mut |key, row| {
                stored.push([key, row].concat().len() as u64);
                Ok(())
            })
            .unwrap();
        }
        let mut reported = Vec::new();
        let found = rows(&*backend, &mut |bytes| reported.push(bytes)).unwrap();
        assert_eq!(found, Rows { keys: 1, events: 2 });
        assert_eq!((reported.len(), reported), (4, stored));
    }
}
