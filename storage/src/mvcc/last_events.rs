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
use std::{collections::BTreeMap, ops::ControlFlow};

/// A scan is considered after this many seeks, and whenever their number has doubled.
const SEEKS_MIN: usize = 16;
const SEEKS_MAX: usize = 64;
/// A scan of this many events takes about as long as a seek and a lookup.
const EVENTS_PER_SEEK: usize = 8;
/// Larger values are in blob files, where a scan is no faster than lookups.
const EVENT_BYTES_MAX: usize = 2 << 10;
/// A smaller event counts as this size, so that the limit on bytes is also one on rows.
const EVENT_BYTES_MIN: usize = EVENT_BYTES_MAX / 2;

/// The header and the value of each key.
type Versions = BTreeMap<Vec<u8>, (Header, Vec<u8>)>;

/// The versions at a revision that its last events have written.
pub(super) struct LastEvents {
    revision: i64,
    /// For each seek, the age of its version in revisions. `None` if a scan for it would be slow.
    ages: Vec<Option<i64>>,
    /// The number of seeks after which the next scan is considered.
    seeks_due: usize,
    versions: Versions,
}

impl LastEvents {
    pub(super) fn new(revision: i64) -> Self {
        Self {
            revision,
            ages: Vec::new(),
            seeks_due: SEEKS_MIN,
            versions: Versions::new(),
        }
    }

    /// Records that it took a seek to find the version that was written at `modified`.
    pub(super) fn note_seek(&mut self, modified: Revision, value_bytes: usize) {
        if self.ages.len() < SEEKS_MAX {
            // With several changes in each revision, the age says little about the number of events.
            let is_cheap = modified.sub == 0 && value_bytes < EVENT_BYTES_MAX;
            self.ages
                .push(is_cheap.then_some(self.revision - modified.main));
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
            if self.has_found_most_within(events)
                && let Some(versions) = scan(read, self.revision, events)?
            {
                self.versions = versions;
            }
        }
        let found = self.versions.get_key_value(key);
        Ok(found.map(|(key, (header, value))| Version {
            key,
            header: *header,
            value,
        }))
    }

    /// Whether a scan of this many events would have spared three quarters of the seeks.
    fn has_found_most_within(&self, events: usize) -> bool {
        let ages = self.ages.iter().flatten();
        4 * ages.filter(|&&age| age < events as i64).count() >= 3 * self.ages.len()
    }
}

/// Returns the live versions at `revision` that the last `count` revisions have written. Returns
/// `None` if their events are too large or too many.
fn scan(read: &dyn Read, revision: i64, count: usize) -> Result<Option<Versions>, Fault> {
    let from = Revision::new((revision - count as i64).max(0) + 1, 0);
    let (mut versions, mut bytes) = (Versions::new(), 0);
    let bytes_max = count * EVENT_BYTES_MAX;
    history::walk(read, from, revision, &mut |modified, row| {
        bytes += history::size(&row).max(EVENT_BYTES_MIN);
        if bytes > bytes_max {
            return Ok(ControlFlow::Break(()));
        }
        match row.change {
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
                versions.insert(row.key.to_vec(), (header, value.to_vec()))
            }
            LogChange::Delete | LogChange::Bump => versions.remove(row.key),
        };
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((bytes <= bytes_max).then_some(versions))
}

#[cfg(test)]
mod tests;
