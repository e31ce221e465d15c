//! Reads keys at an old revision. A key that hasn't changed since that revision is read from the
//! column family `cur` (current versions). For any other key, the old version is looked up in `ver`
//! (the index of older versions), and its value in `log` (the history).

use super::{
    count::CountTable,
    current,
    current_scan::CurrentScan,
    history,
    last_events::LastEvents,
    visit::{Values, Version, Visit},
};
use crate::{
    backend::{Read, Scan},
    error::Fault,
    ids::Revision,
    schema::{
        Family, corrupt,
        rows::{self, Header, VerRow},
    },
    span::KeySpan,
};
use std::{borrow::Cow, cmp::Ordering, ops::ControlFlow};

/// The scan steps over at most this many versions of a key. If there are more, it seeks.
const STEPS_MAX: usize = 8;

/// Passes the keys of a span, as they were at `revision`, to `visit`, in order. `counts` is used
/// as in [`current::walk`].
pub(crate) fn walk(
    read: &dyn Read,
    counts: Option<&CountTable>,
    span: KeySpan<'_>,
    revision: i64,
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<(), Fault> {
    let Some((from, until)) = bounds(span) else {
        return Ok(());
    };
    let until = until.as_deref();
    let currents = CurrentScan::new(read, counts, from, until)?;
    let versions = VersionScan::new(read, from, until)?;
    if counts.is_none_or(|counts| counts.may_have_lost_keys(from, until, revision)) {
        walk_all_keys(read, currents, versions, revision, values, visit)
    } else {
        walk_live_keys(read, currents, versions, revision, values, visit)
    }
}

/// For a span that has lost no key since `revision`. This takes at most one search in `ver` for each
/// changed key, and none to find the next key.
fn walk_live_keys(
    read: &dyn Read,
    mut currents: CurrentScan<'_>,
    mut versions: VersionScan<'_>,
    revision: i64,
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<(), Fault> {
    let mut last_events = LastEvents::new(revision);
    while let Some((key, row)) = currents.item() {
        let (header, _) = rows::decode_current(key, row)?;
        let flow = if current::visible(header.modified, revision) {
            current::visit_row(read, key, row, values, visit)?
        } else if let Some(version) = last_events.get(read, key)? {
            visit(version)?
        } else {
            versions.select(key);
            let mut found = None;
            let flow = visit_old(read, &mut versions, revision, values, &mut |version| {
                found = Some((version.header.modified, version.value.len()));
                visit(version)
            })?;
            if let Some((modified, value_bytes)) = found
                && values != Values::Skip
                && versions.has_sought_version()
            {
                last_events.note_seek(modified, value_bytes);
            }
            flow
        };
        if flow.is_break() {
            break;
        }
        currents.advance()?;
    }
    Ok(())
}

/// Merges the keys of `cur` with those of `ver`, which include the deleted ones.
fn walk_all_keys(
    read: &dyn Read,
    mut currents: CurrentScan<'_>,
    mut versions: VersionScan<'_>,
    revision: i64,
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<(), Fault> {
    loop {
        let order = match (currents.item(), versions.key()) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some((key, _)), Some(versioned)) => key.cmp(versioned),
        };
        if let (Ordering::Less | Ordering::Equal, Some((key, row))) = (order, currents.item()) {
            let (header, _) = rows::decode_current(key, row)?;
            if current::visible(header.modified, revision) {
                if current::visit_row(read, key, row, values, visit)?.is_break() {
                    return Ok(());
                }
                if order == Ordering::Equal {
                    versions.next_key()?;
                }
                currents.advance()?;
                continue;
            }
            currents.advance()?;
        }
        if order != Ordering::Less {
            if visit_old(read, &mut versions, revision, values, visit)?.is_break() {
                return Ok(());
            }
            versions.next_key()?;
        }
    }
}

/// Visits the current key of `versions`, if it existed at `revision`.
fn visit_old(
    read: &dyn Read,
    versions: &mut VersionScan<'_>,
    revision: i64,
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<ControlFlow<()>, Fault> {
    let Some((
        modified,
        VerRow::Live {
            create_revision,
            version,
        },
    )) = versions.find(revision)?
    else {
        return Ok(ControlFlow::Continue(()));
    };
    let key = versions.user_key.as_slice();
    let mut header = Header {
        create_revision,
        modified,
        version,
        lease: 0,
    };
    if values == Values::Skip {
        return visit(Version {
            key,
            header,
            value: &[],
        });
    }
    let found = history::value_of(read, modified, |lease, value| {
        header.lease = lease;
        visit(Version { key, header, value })
    })?;
    match found {
        Some(flow) => flow,
        None => Err(corrupt(
            Family::Log,
            &rows::log_key(modified),
            "`ver` refers to a version that is missing in `log`",
        )),
    }
}

/// Returns the first revision from `revision` on that has changed a key of the span, if any. Reads all
/// versions of these keys.
pub(crate) fn first_change(
    read: &dyn Read,
    counts: Option<&CountTable>,
    span: KeySpan<'_>,
    revision: i64,
) -> Result<Option<i64>, Fault> {
    let Some((from, until)) = bounds(span) else {
        return Ok(None);
    };
    let mut first = None;
    let mut note = |changed: i64| {
        if changed >= revision && first.is_none_or(|first| changed < first) {
            first = Some(changed);
        }
    };
    current::walk(read, counts, span, Values::Skip, &mut |version| {
        note(version.header.modified.main);
        Ok(ControlFlow::Continue(()))
    })?;
    let mut scan = VersionScan::new(read, from, until.as_deref())?.scan;
    while let Some((key, _)) = scan.item() {
        note(rows::split_ver_key(key)?.1.main);
        scan.advance()?;
    }
    Ok(first)
}

/// The first key of a span, and the key after its last.
type Bounds<'k> = (&'k [u8], Option<Cow<'k, [u8]>>);

/// Returns `None` if the span is empty.
fn bounds(span: KeySpan<'_>) -> Option<Bounds<'_>> {
    match span {
        _ if span.is_empty() => None,
        KeySpan::One(key) => Some((key, Some([key, &[0]].concat().into()))),
        KeySpan::Range { from, until } => Some((from, until.map(Cow::Borrowed))),
    }
}

/// Iterates over `ver`, key by key.
struct VersionScan<'a> {
    scan: Box<dyn Scan + 'a>,
    /// The current key.
    user_key: Vec<u8>,
    /// The current key in escaped form.
    prefix: Vec<u8>,
    at_end: bool,
    /// Whether the last search for a version, and for the next key, needed a seek. Neighbouring keys
    /// have similar histories, so the next search of that kind seeks after one step.
    was_far: [bool; 2],
    seek: Vec<u8>,
}

impl<'a> VersionScan<'a> {
    fn new(read: &'a dyn Read, from: &[u8], until: Option<&[u8]>) -> Result<Self, Fault> {
        let mut lower = Vec::with_capacity(from.len() + 8);
        rows::put_ver_prefix(&mut lower, from);
        let upper = until.map(|until| {
            let mut upper = Vec::with_capacity(until.len() + 8);
            rows::put_ver_prefix(&mut upper, until);
            upper
        });
        let scan = read.scan(Family::Ver, &lower, upper.as_deref())?;
        let mut versions = Self {
            scan,
            user_key: Vec::new(),
            prefix: Vec::new(),
            at_end: false,
            was_far: [false; 2],
            seek: Vec::new(),
        };
        versions.load()?;
        Ok(versions)
    }

    fn load(&mut self) -> Result<(), Fault> {
        match self.scan.item() {
            Some((key, _)) => {
                let (prefix, _) = rows::split_ver_key(key)?;
                self.prefix.clear();
                self.prefix.extend_from_slice(prefix);
                rows::unescape_ver_prefix(prefix, &mut self.user_key)
            }
            None => {
                self.at_end = true;
                Ok(())
            }
        }
    }

    fn key(&self) -> Option<&[u8]> {
        (!self.at_end).then_some(self.user_key.as_slice())
    }

    /// Makes a later key the current one. It need not have any rows.
    fn select(&mut self, key: &[u8]) {
        key.clone_into(&mut self.user_key);
        self.prefix.clear();
        rows::put_ver_prefix(&mut self.prefix, key);
    }

    /// The current row, if it still belongs to the current key.
    fn row(&self) -> Result<Option<(Revision, VerRow)>, Fault> {
        let Some((key, value)) = self.scan.item() else {
            return Ok(None);
        };
        let (prefix, revision) = rows::split_ver_key(key)?;
        if prefix != self.prefix.as_slice() {
            return Ok(None);
        }
        Ok(Some((revision, rows::decode_ver(key, value)?)))
    }

    /// Returns the newest version of the current key that was written at or before `revision`.
    fn find(&mut self, revision: i64) -> Result<Option<(Revision, VerRow)>, Fault> {
        self.pass_newer(revision)?;
        self.row()
    }

    /// Whether the last call of [`Self::find`] needed a seek.
    fn has_sought_version(&self) -> bool {
        self.was_far[0]
    }

    /// Moves to the first version of the next key.
    fn next_key(&mut self) -> Result<(), Fault> {
        // No version has revision 0.
        self.pass_newer(0)?;
        self.load()
    }

    /// Moves past all earlier keys, and the current key's versions after `revision`. The newest comes
    /// first.
    fn pass_newer(&mut self, revision: i64) -> Result<(), Fault> {
        let kind = usize::from(revision == 0);
        let mut steps_left = if std::mem::take(&mut self.was_far[kind]) {
            1
        } else {
            STEPS_MAX
        };
        self.seek.clear();
        rows::put_ver_seek(&mut self.seek, &self.user_key, revision);
        while self
            .scan
            .item()
            .is_some_and(|(key, _)| key < &self.seek[..])
        {
            if steps_left == 0 {
                self.was_far[kind] = true;
                return self.scan.seek(&self.seek);
            }
            steps_left -= 1;
            self.scan.advance()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::Store,
        mvcc::{metered::Metered, source::Source},
    };

    fn key(number: usize) -> String {
        format!("k{number:04}")
    }

    fn put_all(store: &mut Store, numbers: std::ops::Range<usize>) -> i64 {
        let revisions = numbers.map(|number| store.put(&key(number), ""));
        revisions.max().unwrap()
    }

    /// Returns how many keys from `k` on existed at `revision`, and the rows read from `ver`.
    fn keys_and_rows(store: &Store, revision: i64) -> (u64, u64) {
        let view = store.view();
        let read = &Metered::new(view.snapshot());
        let source = Source {
            read,
            ..view.source()
        };
        let mut keys = 0;
        let span = KeySpan::new(b"k", b"l");
        let walked = source.walk(span, revision, Values::Skip, &mut |_| {
            keys += 1;
            Ok(ControlFlow::Continue(()))
        });
        walked.unwrap();
        (keys, read.reads(Family::Ver).rows)
    }

    #[test]
    fn a_span_without_deletions_takes_one_search_for_each_key() {
        let mut store = Store::memory();
        (0..1000).for_each(|number| _ = store.put(&format!("a{number:04}"), ""));
        let rounds: Vec<i64> = (0..40).map(|_| put_all(&mut store, 0..100)).collect();
        store.delete("a0000", "");
        let (keys, rows) = keys_and_rows(&store, rounds[20]);
        // A search is one step and one seek.
        assert!(keys == 100 && rows < 220, "{keys} keys, {rows} rows");
    }

    #[test]
    fn a_deleted_key_is_found_after_splits_merges_and_a_restart() {
        let mut store = Store::rocks();
        store.put("k9999", "");
        let revision = store.put("k5000", "");
        store.delete("k9999", "");
        let found = |store: &Store| store.list("k9", "l", revision).len();
        assert_eq!(found(&store), 1);
        put_all(&mut store, 0..1500);
        assert_eq!(found(&store), 1, "split");
        store.machine.flusher().flush().unwrap();
        assert_eq!(found(&store.crash()), 1, "restarted");

        let mut store = Store::memory();
        let revision = put_all(&mut store, 0..600);
        // Few keys are left in the last block, so the first takes it over.
        store.delete(&key(10), &key(250));
        let later = store.put("other", "");
        store.delete(&key(260), &key(598));
        assert_eq!(keys_and_rows(&store, revision).0, 600);
        assert_eq!(keys_and_rows(&store, later).0, 360);
    }
}
