//! Raises the revision of a complete store, for the recovery from a lost quorum.

use super::Importer;
use crate::{
    backend::Read,
    error::Fault,
    ids::Revision,
    mvcc::compaction,
    options::StorageOptions,
    schema::{
        Family,
        rows::{LogChange, decode_log, decode_log_key, log_key},
    },
};
use sternpost_proto::internal::Timeline;

impl Importer {
    /// Raises the revision of a stopped member's store to `revision`, compacts up to it, and stores
    /// a lineage, all in one durable write. No log entry has this effect, so other members must
    /// never replay the log that led to this store.
    pub fn raise_revision(
        options: &StorageOptions,
        revision: i64,
        lineage: Vec<Timeline>,
    ) -> Result<(), Fault> {
        Self::open(options)?.raise(revision, lineage)
    }

    pub(super) fn raise(mut self, revision: i64, lineage: Vec<Timeline>) -> Result<(), Fault> {
        let state = self.writer.state;
        self.last = Some(Revision::new(state.revision, 0));
        self.bumped = newest_bump(&*self.writer.backend, state.compact_revision)?;
        self.writer.state.revision = self.bump(revision.saturating_sub(state.revision))?;
        compaction::compact(&mut self.writer.state, revision);
        self.lineage(lineage);
        self.flush()
    }
}

/// The row of the last bump, which the next one makes obsolete. Each bump is marked as compacted,
/// so the search ends at the compact revision.
fn newest_bump(read: &dyn Read, compact_revision: i64) -> Result<Option<Revision>, Fault> {
    let start = log_key(Revision::new(0, 0));
    let (mut rows, mut newest) = (read.scan(Family::Log, &start, None)?, None);
    while let Some((key, row)) = rows.item() {
        let revision = decode_log_key(key)?;
        if revision.main > compact_revision {
            break;
        }
        if decode_log(revision, row)?.change == LogChange::Bump {
            newest = Some(revision);
        }
        rows.advance()?;
    }
    Ok(newest)
}
