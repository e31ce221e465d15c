//! Reads the column family `cur`, which contains the current version of each live key.

use super::{
    count::CountTable,
    current_scan::CurrentScan,
    history,
    visit::{Values, Version, Visit},
};
use crate::{
    backend::Read,
    error::Fault,
    ids::Revision,
    schema::{
        Family, corrupt,
        rows::{self, CurrentValue, Header},
    },
    span::KeySpan,
};
use std::ops::ControlFlow;

/// Looks up a key and passes its version to `take`, without copying it.
pub(crate) fn get<T>(
    read: &dyn Read,
    key: &[u8],
    values: Values,
    take: impl FnOnce(Version<'_>) -> T,
) -> Result<Option<T>, Fault> {
    if values != Values::Load
        && let Some(header) = read.cached_header(key)
    {
        let value = &[];
        return Ok(Some(take(Version { key, header, value })));
    }
    let mut take = Some(take);
    let mut result = Ok(None);
    let mut in_log = None;
    read.get(Family::Cur, key, &mut |row| {
        result = rows::decode_current(key, row).map(|(header, value)| {
            let value = match (value, values) {
                (CurrentValue::Inline(value), _) => value,
                (CurrentValue::InLog, Values::Skip | Values::LeaseOnly) => &[],
                (CurrentValue::InLog, Values::Load) => {
                    in_log = Some(header);
                    return None;
                }
            };
            let take = take.take();
            take.map(|take| take(Version { key, header, value }))
        });
    })?;
    match (in_log, take) {
        (Some(header), Some(take)) => from_log(read, key, header, take).map(Some),
        _ => result,
    }
}

/// Reads a large value, which is stored only in the column family `log` (the history), and passes
/// the version to `take`.
fn from_log<T>(
    read: &dyn Read,
    key: &[u8],
    header: Header,
    take: impl FnOnce(Version<'_>) -> T,
) -> Result<T, Fault> {
    let found = history::value_of(read, header.modified, |_, value| {
        take(Version { key, header, value })
    })?;
    found.ok_or_else(|| {
        corrupt(
            Family::Log,
            &rows::log_key(header.modified),
            "`cur` refers to a value that is missing in `log`",
        )
    })
}

/// Returns the header of a key's current version.
pub(crate) fn header(read: &dyn Read, key: &[u8]) -> Result<Option<Header>, Fault> {
    get(read, key, Values::Skip, |version| version.header)
}

/// Passes the version in a `cur` row to `visit`.
pub(super) fn visit_row(
    read: &dyn Read,
    key: &[u8],
    row: &[u8],
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<ControlFlow<()>, Fault> {
    let (header, value) = rows::decode_current(key, row)?;
    let value = match (value, values) {
        (CurrentValue::Inline(value), _) => value,
        (CurrentValue::InLog, Values::Skip | Values::LeaseOnly) => &[],
        (CurrentValue::InLog, Values::Load) => return from_log(read, key, header, visit)?,
    };
    visit(Version { key, header, value })
}

/// Passes the keys of a span to `visit`, in order. If the count table `counts` is given, the scan
/// skips the blocks (key ranges) that the table lists as empty, because RocksDB can be slow to
/// iterate over deleted keys. `counts` must describe the same state as `read`.
pub(crate) fn walk(
    read: &dyn Read,
    counts: Option<&CountTable>,
    span: KeySpan<'_>,
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<(), Fault> {
    let (from, until) = match span {
        KeySpan::One(key) => {
            get(read, key, values, &mut *visit)?.transpose()?;
            return Ok(());
        }
        _ if span.is_empty() => return Ok(()),
        KeySpan::Range { from, until } => (from, until),
    };
    let mut scan = CurrentScan::new(read, counts, from, until)?;
    while let Some((key, row)) = scan.item()
        && visit_row(read, key, row, values, visit)?.is_continue()
    {
        scan.advance()?;
    }
    Ok(())
}

/// Whether a version with the mod revision `modified` was written at or before `revision`.
pub(crate) fn visible(modified: Revision, revision: i64) -> bool {
    modified.main <= revision
}
