//! Reads keys at an old revision. A key that hasn't changed since that revision is read from the
//! column family `cur` (current versions). For any other key, the old version is looked up in `ver`
//! (the index of older versions), and its value in `log` (the history).

use super::{
    count::CountTable,
    current,
    current_scan::CurrentScan,
    history,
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
    let mut currents = CurrentScan::new(read, counts, from, until)?;
    let mut versions = VersionScan::new(read, from, until)?;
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
            if let Some((modified, row)) = versions.find(revision)?
                && visit_old(read, versions.user_key(), modified, row, values, visit)?.is_break()
            {
                return Ok(());
            }
            versions.next_key()?;
        }
    }
}

fn visit_old(
    read: &dyn Read,
    key: &[u8],
    modified: Revision,
    row: VerRow,
    values: Values,
    visit: &mut Visit<'_>,
) -> Result<ControlFlow<()>, Fault> {
    let VerRow::Live {
        create_revision,
        version,
    } = row
    else {
        return Ok(ControlFlow::Continue(()));
    };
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

    fn user_key(&self) -> &[u8] {
        &self.user_key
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

    /// Moves to the first version of the next key.
    fn next_key(&mut self) -> Result<(), Fault> {
        // No version has revision 0.
        self.pass_newer(0)?;
        self.load()
    }

    /// Moves past the current key's versions after `revision`. The newest comes first.
    fn pass_newer(&mut self, revision: i64) -> Result<(), Fault> {
        let kind = usize::from(revision == 0);
        let mut steps_left = match std::mem::take(&mut self.was_far[kind]) {
            true => 1,
            false => STEPS_MAX,
        };
        while self.row()?.is_some_and(|(it, _)| it.main > revision) {
            if steps_left == 0 {
                self.was_far[kind] = true;
                self.seek.clear();
                rows::put_ver_seek(&mut self.seek, &self.user_key, revision);
                return self.scan.seek(&self.seek);
            }
            steps_left -= 1;
            self.scan.advance()?;
        }
        Ok(())
    }
}
