//! Raises the revision of a complete store, for the recovery from a lost quorum.

use super::Importer;
use crate::{error::Fault, ids::Revision, jumps, mvcc::compaction, options::StorageOptions};
use sternpost_proto::internal::{RevisionJumps, Timeline};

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
        self.bumped = jumps::last_row(&self.writer)?;
        self.writer.state.revision = self.bump(revision.saturating_sub(state.revision))?;
        compaction::compact(&mut self.writer.state, revision);
        // A store without the list may be below the feature level that allows one.
        if *self.writer.cluster.jumps != RevisionJumps::default() {
            jumps::store(&mut self.writer, std::mem::take(&mut self.jumps), None);
        }
        self.lineage(lineage);
        self.flush()
    }
}
