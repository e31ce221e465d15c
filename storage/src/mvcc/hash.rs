//! Computes HashKV. The result equals etcd's, no matter how many of the compacted rows have been
//! physically deleted so far.
//!
//! Let C be the compact revision, and R the revision that is hashed. etcd
//! hashes the rows on its disk up to R, with these exceptions:
//!
//! - It skips a row at or before C, unless the row is the newest version of a key that exists at R.
//!   However, if the store has no live keys at all at R, this rule skips nothing.
//! - It never hashes a deletion at C.
//!
//! In addition, this code must skip the rows that a finished compaction would have deleted. Reading
//! the column family `log` (the history) takes most of the time, so it is hashed in two parts, the
//! later one first. Their checksums are combined at the end.
//!
//! 1. After C, up to R: hashes all rows. Also finds the rows at or before C that these events have
//!    replaced, and computes the change in the number of live keys. Then finds the rows that the
//!    compaction still has to delete.
//! 2. From the start to C: computes two hashes, one with and one without the replaced rows. Which of
//!    the two is correct depends on whether any key exists at R. That follows from the number of
//!    live keys at C, which is known only at the end of this part, and the change found in part 1.

use super::{compaction, history};
use crate::{
    backend::Read,
    error::Fault,
    ids::Revision,
    schema::{
        etcd,
        rows::{LogChange, LogRow},
    },
};
use std::ops::ControlFlow;

/// The parameters of a hash: the requested revision and the compaction state of the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashScope {
    /// The revision that is hashed (R in the module docs). If it is negative, no row is hashed.
    pub revision: i64,
    /// The compact revision (C in the module docs); -1 if there was no compaction.
    pub compact_revision: i64,
    /// The first event that the compaction has not processed yet.
    pub compaction_position: Revision,
}

/// A hash in progress.
pub(crate) struct Hasher {
    scope: HashScope,
    walk: Walk,
    next: Revision,
    /// The rows at or before C that were replaced in (C, R].
    superseded: RevisionSet,
    /// The rows at or before C that the compaction still has to delete.
    obsolete: RevisionSet,
    /// The number of live keys at R minus the number at C.
    live_change: i64,
    /// The number of live keys at C: the rows at or before C that survive the
    /// compaction, not counting tombstones.
    survivors: i64,
    /// The hash of the rows up to C, without the replaced rows (`sum`) and with them
    /// (`sum_unskipped`).
    sum: u32,
    sum_unskipped: u32,
    /// The hash of the rows in (C, R], and their encoded size.
    window_sum: u32,
    window_bytes: usize,
    scratch: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Walk {
    Window,
    Obsolete,
    Compacted,
}

/// A set of revisions. They are inserted in any order, then looked up in ascending order.
#[derive(Default)]
struct RevisionSet {
    revisions: Vec<Revision>,
    at: usize,
}

impl RevisionSet {
    fn sort(&mut self) {
        self.revisions.sort_unstable();
    }

    fn contains(&mut self, revision: Revision) -> bool {
        while self
            .revisions
            .get(self.at)
            .is_some_and(|&next| next < revision)
        {
            self.at += 1;
        }
        self.revisions.get(self.at) == Some(&revision)
    }
}

impl Hasher {
    /// Creates a hasher that hasn't read any rows yet.
    pub(crate) fn new(scope: HashScope) -> Self {
        let sum = crc32c::crc32c(b"key");
        Self {
            scope,
            walk: Walk::Window,
            next: Revision::new(scope.compact_revision.max(-1) + 1, 0),
            superseded: RevisionSet::default(),
            obsolete: RevisionSet::default(),
            live_change: 0,
            survivors: 0,
            sum,
            sum_unskipped: sum,
            window_sum: 0,
            window_bytes: 0,
            scratch: Vec::new(),
        }
    }

    /// Reads up to `rows_max` rows. Returns the hash when it is complete.
    pub(crate) fn step(&mut self, read: &dyn Read, rows_max: usize) -> Result<Option<u32>, Fault> {
        if self.scope.revision < 0 {
            return Ok(Some(self.sum));
        }
        let mut left = rows_max.max(1);
        loop {
            let end = match self.walk {
                Walk::Window => self.scope.revision,
                Walk::Obsolete | Walk::Compacted => {
                    self.scope.compact_revision.min(self.scope.revision)
                }
            };
            let mut stopped = None;
            history::walk(read, self.next, end, &mut |revision, row| {
                if left == 0 {
                    stopped = Some(revision);
                    return Ok(ControlFlow::Break(()));
                }
                left -= 1;
                self.visit(revision, &row);
                Ok(ControlFlow::Continue(()))
            })?;
            if let Some(revision) = stopped {
                self.next = revision;
                return Ok(None);
            }
            if self.finish_walk() {
                return Ok(Some(self.combined()));
            }
        }
    }

    /// Ends the current walk over the history and starts the next. Returns true if no walk is left.
    fn finish_walk(&mut self) -> bool {
        match self.walk {
            Walk::Window => {
                self.walk = Walk::Obsolete;
                self.next = self.scope.compaction_position;
                false
            }
            Walk::Obsolete => {
                self.superseded.sort();
                self.obsolete.sort();
                self.walk = Walk::Compacted;
                self.next = Revision::default();
                false
            }
            Walk::Compacted => true,
        }
    }

    fn visit(&mut self, revision: Revision, row: &LogRow<'_>) {
        match self.walk {
            Walk::Window => self.visit_window(revision, row),
            Walk::Obsolete => {
                let dead =
                    compaction::obsolete_versions(revision, row, self.scope.compact_revision);
                self.obsolete.revisions.extend(dead.previous);
                self.obsolete
                    .revisions
                    .extend(dead.itself.then_some(revision));
            }
            Walk::Compacted => self.visit_compacted(revision, row),
        }
    }

    fn visit_window(&mut self, revision: Revision, row: &LogRow<'_>) {
        self.encode(revision, row);
        self.window_sum = crc32c::crc32c_append(self.window_sum, &self.scratch);
        self.window_bytes += self.scratch.len();
        let compact_revision = self.scope.compact_revision;
        self.superseded.revisions.extend(
            row.previous
                .filter(|previous| previous.main <= compact_revision),
        );
        self.live_change += match row.change {
            LogChange::Delete => -1,
            LogChange::Put { version: 1, .. } => 1,
            // The first jump of the revision creates an empty key.
            LogChange::Bump => i64::from(row.previous.is_none()),
            LogChange::Put { .. } => 0,
        };
    }

    fn visit_compacted(&mut self, revision: Revision, row: &LogRow<'_>) {
        if row.change == LogChange::Delete && revision.main == self.scope.compact_revision {
            return;
        }
        if self.obsolete.contains(revision) {
            return;
        }
        if row.change != LogChange::Delete {
            self.survivors += 1;
        }
        self.encode(revision, row);
        self.sum_unskipped = crc32c::crc32c_append(self.sum_unskipped, &self.scratch);
        if !self.superseded.contains(revision) {
            self.sum = crc32c::crc32c_append(self.sum, &self.scratch);
        }
    }

    /// The hash of both parts, after all rows have been read.
    fn combined(&self) -> u32 {
        let has_keys = self.survivors + self.live_change != 0;
        let sum = if has_keys {
            self.sum
        } else {
            self.sum_unskipped
        };
        crc32c::crc32c_combine(sum, self.window_sum, self.window_bytes)
    }

    /// Encodes a row as etcd does: the key, then the value.
    fn encode(&mut self, revision: Revision, row: &LogRow<'_>) {
        self.scratch.clear();
        etcd::put_key(&mut self.scratch, revision, &row.change);
        etcd::put_value(&mut self.scratch, revision, row);
    }
}

#[cfg(test)]
mod tests;
