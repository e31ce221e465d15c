//! Reads the column family `log`, which contains every event, keyed by revision. Lagging watches
//! use it to catch up, and reads at old revisions get their values from it.

use super::visit::key_value;
use crate::{
    backend::Read,
    error::Fault,
    event::{Change, Event, RevisionEvents},
    ids::Revision,
    schema::{
        Family, corrupt,
        rows::{self, Header, LogChange, LogRow},
    },
};
use bytes::Bytes;
use std::ops::{ControlFlow, RangeInclusive};
use sternpost_proto::mvccpb;

/// The memory of an event besides its key and value.
const EVENT_BYTES: usize = 160;
/// A revision whose events take more memory than this is read in parts.
const REVISION_BYTES_MAX: usize = 4 << 20;

/// Called for each event; `Break` ends the walk.
pub(crate) type VisitEvent<'v> =
    dyn FnMut(Revision, LogRow<'_>) -> Result<ControlFlow<()>, Fault> + 'v;

/// Looks up an event and passes it to `take`, without copying it.
pub(crate) fn get<T>(
    read: &dyn Read,
    revision: Revision,
    take: impl FnOnce(LogRow<'_>) -> T,
) -> Result<Option<T>, Fault> {
    let mut take = Some(take);
    let mut result = Ok(None);
    read.get(Family::Log, &rows::log_key(revision), &mut |row| {
        result = rows::decode_log(revision, row).map(|row| take.take().map(|take| take(row)));
    })?;
    result
}

/// Passes the lease and the value of a version in `cur` or `ver` to `take`. Returns `None` if the
/// history has no put at that revision.
pub(crate) fn value_of<T>(
    read: &dyn Read,
    revision: Revision,
    take: impl FnOnce(i64, &[u8]) -> T,
) -> Result<Option<T>, Fault> {
    let mut take = Some(take);
    let mut result = Ok(None);
    read.get_referenced(&rows::log_key(revision), &mut |row| {
        result = rows::decode_log(revision, row).map(|row| match row.change {
            LogChange::Put { lease, value, .. } => take.take().map(|take| take(lease, value)),
            LogChange::Delete | LogChange::Bump => None,
        });
    })?;
    result
}

/// Returns the version that a put at `revision` has created. The version must
/// exist, because only compacted versions are deleted.
pub(crate) fn version_at(read: &dyn Read, revision: Revision) -> Result<mvccpb::KeyValue, Fault> {
    let missing = || {
        corrupt(
            Family::Log,
            &rows::log_key(revision),
            "missing version that is not compacted",
        )
    };
    let kv = get(read, revision, |row| match row.change {
        LogChange::Put {
            create_revision,
            version,
            lease,
            value,
        } => {
            let header = Header {
                create_revision,
                modified: revision,
                version,
                lease,
            };
            Some(key_value(
                Bytes::copy_from_slice(row.key),
                &header,
                Bytes::copy_from_slice(value),
            ))
        }
        LogChange::Delete | LogChange::Bump => None,
    })?;
    kv.flatten().ok_or_else(missing)
}

/// Calls `visit` for each event in order, starting at `from` and ending with the last event of the
/// main revision `to`.
pub(crate) fn walk(
    read: &dyn Read,
    from: Revision,
    to: i64,
    visit: &mut VisitEvent<'_>,
) -> Result<(), Fault> {
    if to < from.main {
        return Ok(());
    }
    let until = to
        .checked_add(1)
        .map(|end| rows::log_key(Revision::new(end, 0)));
    let mut scan = read.scan(
        Family::Log,
        &rows::log_key(from),
        until.as_ref().map(|key| key.as_slice()),
    )?;
    while let Some((key, row)) = scan.item() {
        let revision = rows::decode_log_key(key)?;
        if visit(revision, rows::decode_log(revision, row)?)?.is_break() {
            break;
        }
        scan.advance()?;
    }
    Ok(())
}

/// Implements [`crate::ReadView::history`], up to the revision `newest`.
pub(crate) fn revisions(
    read: &dyn Read,
    from: i64,
    newest: i64,
    revisions_max: usize,
    bytes_max: usize,
) -> Result<Vec<RevisionEvents>, Fault> {
    let mut all: Vec<RevisionEvents> = Vec::new();
    let (mut bytes, mut revision_bytes) = (0, 0);
    walk(
        read,
        Revision::new(from.max(0), 0),
        newest,
        &mut |revision, row| {
            let is_next = all.last().is_none_or(|last| last.revision != revision.main);
            if is_next && (all.len() >= revisions_max || bytes >= bytes_max) {
                return Ok(ControlFlow::Break(()));
            }
            let Some(event) = to_event(revision, &row) else {
                return Ok(ControlFlow::Continue(()));
            };
            if is_next {
                all.push(RevisionEvents {
                    revision: revision.main,
                    events: Vec::new(),
                });
                revision_bytes = 0;
            }
            bytes += size(&row);
            revision_bytes += size(&row) + EVENT_BYTES;
            if let Some(last) = all.last_mut() {
                if revision_bytes > REVISION_BYTES_MAX.max(bytes_max) {
                    last.events = Vec::new();
                    return Ok(ControlFlow::Break(()));
                }
                last.events.push(event);
            }
            Ok(ControlFlow::Continue(()))
        },
    )?;
    Ok(all)
}

/// Implements [`crate::ReadView::revision_part`].
pub(crate) fn part(
    read: &dyn Read,
    main: i64,
    subs: RangeInclusive<i64>,
    bytes_max: usize,
) -> Result<Vec<Event>, Fault> {
    let (mut events, mut bytes) = (Vec::new(), 0);
    let from = Revision::new(main, *subs.start());
    walk(read, from, main, &mut |revision, row| {
        if bytes >= bytes_max || revision.sub > *subs.end() {
            return Ok(ControlFlow::Break(()));
        }
        if let Some(event) = to_event(revision, &row) {
            bytes += size(&row) + EVENT_BYTES;
            events.push(event);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(events)
}

/// The size of an event's key and value.
pub(crate) fn size(row: &LogRow<'_>) -> usize {
    match row.change {
        LogChange::Put { value, .. } => row.key.len() + value.len(),
        LogChange::Delete | LogChange::Bump => row.key.len(),
    }
}

/// Converts a row to an event. Returns `None` for a row added by `--bump-revision`, which changes
/// no key.
fn to_event(revision: Revision, row: &LogRow<'_>) -> Option<Event> {
    let change = match row.change {
        LogChange::Put {
            create_revision,
            version,
            lease,
            value,
        } => Change::Put {
            value: Bytes::copy_from_slice(value),
            create_revision,
            version,
            lease,
        },
        LogChange::Delete if !row.key.is_empty() => Change::Delete,
        LogChange::Delete | LogChange::Bump => return None,
    };
    Some(Event {
        revision,
        key: Bytes::copy_from_slice(row.key),
        change,
        previous: row.previous,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Store;

    #[test]
    fn a_tombstone_without_a_key_is_no_event() {
        let event = |key| {
            let row = LogRow {
                key,
                previous: None,
                change: LogChange::Delete,
            };
            to_event(Revision::new(2, 0), &row)
        };
        assert!(event(b"").is_none() && event(b"k").is_some());
    }

    #[test]
    fn values_count_towards_the_byte_limit() {
        let mut store = Store::memory();
        for _ in 0..5 {
            store.put("k", &"v".repeat(99));
        }
        let returned = |bytes_max| store.view().history(2, 100, bytes_max).unwrap().len();
        assert_eq!([200, 201].map(returned), [2, 3]);
    }
}
