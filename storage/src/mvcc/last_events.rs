//! Finds old versions in the history instead of `ver` (the index of older versions).
//!
//! If the keys of a range are written all the time, as heartbeats are, each takes a seek in `ver` and
//! a lookup of its value. But the last events up to the requested revision contain most of these
//! versions, and one short scan reads them. The versions that a read has found so far show whether
//! that is the case. This changes only the speed of a read, never its result.

use super::{history, visit::Version};
use crate::{
    backend::Read,
    error::Fault,
    ids::Revision,
    schema::rows::{Header, LogChange},
};
use std::{
    collections::BTreeMap,
    ops::{ControlFlow, RangeInclusive},
};

/// A scan is considered after this many seeks, and whenever their number has doubled.
const SEEKS_MIN: usize = 16;
const SEEKS_MAX: usize = 64;
/// A scan of this many events takes about as long as a seek and a lookup.
const EVENTS_PER_SEEK: usize = 8;
/// Larger values are in blob files, where a scan is no faster than lookups.
const EVENT_BYTES_MAX: usize = 2 << 10;
/// A smaller event counts as this size, so that the limit on bytes is also one on rows.
const EVENT_BYTES_MIN: usize = EVENT_BYTES_MAX / 2;

/// The header and the value of each key; `None` if its last event is no put.
type Versions = BTreeMap<Vec<u8>, Option<(Header, Vec<u8>)>>;

/// The versions at a revision that its last events have written.
pub(super) struct LastEvents {
    revision: i64,
    /// For each seek, the age of its version in revisions. `None` if a scan for it would be slow.
    ages: Vec<Option<usize>>,
    /// The most events that a revision is known to have.
    width: usize,
    /// The number of seeks after which the next scan is considered.
    seeks_due: usize,
    versions: Versions,
}

impl LastEvents {
    pub(super) fn new(revision: i64) -> Self {
        Self {
            revision,
            ages: Vec::new(),
            width: 1,
            seeks_due: SEEKS_MIN,
            versions: Versions::new(),
        }
    }

    /// Records that it took a seek to find the version that was written at `modified`.
    pub(super) fn note_seek(&mut self, modified: Revision, value_bytes: usize) {
        if self.ages.len() < SEEKS_MAX {
            let age = (self.revision - modified.main) as usize;
            self.ages
                .push((value_bytes < EVENT_BYTES_MAX).then_some(age));
            self.width = self.width.max(modified.sub as usize + 1);
        }
    }

    /// Returns the version of a key. `None` means that the caller has to search for it.
    pub(super) fn get(
        &mut self,
        read: &dyn Read,
        key: &[u8],
    ) -> Result<Option<Version<'_>>, Fault> {
        if self.ages.len() == self.seeks_due {
            let events = self.seeks_due * EVENTS_PER_SEEK;
            self.seeks_due *= 2;
            if self.has_found_most_within(events) {
                self.scan(read, events)?;
            }
        }
        let Some((key, Some((header, value)))) = self.versions.get_key_value(key) else {
            return Ok(None);
        };
        let header = *header;
        Ok(Some(Version { key, header, value }))
    }

    /// Whether a scan of this many events would have spared three quarters of the seeks.
    fn has_found_most_within(&self, events: usize) -> bool {
        let ages = self.ages.iter().flatten();
        4 * ages.filter(|&&age| age < events / self.width).count() >= 3 * self.ages.len()
    }

    /// Reads the last revisions that have about `events` events together. A scan only runs forward,
    /// so it goes back in pieces, and each piece shows how many revisions the next one may have.
    fn scan(&mut self, read: &dyn Read, events: usize) -> Result<(), Fault> {
        let (mut last, mut revisions, mut events_left) = (self.revision, 1, events);
        self.versions.clear();
        while last > 0 && revisions > 0 {
            let first = (last - revisions as i64).max(0) + 1;
            let Some((mut older, found)) = read_piece(read, first..=last, events_left)? else {
                break;
            };
            older.append(&mut self.versions);
            self.versions = older;
            events_left = events_left.saturating_sub(found.max(revisions));
            (last, revisions) = (first - 1, events_left / self.width.max(found / revisions));
        }
        Ok(())
    }
}

/// Returns the last versions that these revisions have written, and the number of their events.
/// Returns `None` if reading them costs far more than `events` small events.
fn read_piece(
    read: &dyn Read,
    revisions: RangeInclusive<i64>,
    events: usize,
) -> Result<Option<(Versions, usize)>, Fault> {
    let (from, to) = (Revision::new(*revisions.start(), 0), *revisions.end());
    let (mut versions, mut found, mut bytes) = (Versions::new(), 0, 0);
    let bytes_max = events * EVENT_BYTES_MAX;
    history::walk(read, from, to, &mut |modified, row| {
        found += 1;
        bytes += history::size(&row).max(EVENT_BYTES_MIN);
        if bytes > bytes_max {
            return Ok(ControlFlow::Break(()));
        }
        let version = match row.change {
            LogChange::Put {
                create_revision,
                version,
                lease,
                value,
            } => {
                let header = Header {
                    create_revision,
                    modified,
                    version,
                    lease,
                };
                Some((header, value.to_vec()))
            }
            LogChange::Delete | LogChange::Bump => None,
        };
        versions.insert(row.key.to_vec(), version);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((bytes <= bytes_max).then_some((versions, found)))
}

#[cfg(test)]
mod tests;
