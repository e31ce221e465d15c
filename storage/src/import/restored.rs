//! Records what a restored store has to know about the break in its history (docs/adr/0047).

use super::Importer;
use crate::{
    feature_level, jumps,
    mvcc::digest::{self, DigestRecord},
    schema::meta,
    terms,
};
use sternpost_proto::internal::{DueJump, History, Timeline, timeline::Cause};

/// The circumstances of a restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct Restored {
    /// When it has taken place.
    pub unix_millis: i64,
    /// The jump that the cluster has to make before it creates a revision.
    pub due: Option<DueJump>,
}

impl Importer {
    /// Makes [`Self::finish`] complete a restore. The new cluster must have no etcd members, which
    /// would read at skipped revisions.
    pub fn restored(&mut self, restored: Restored) {
        self.restored = Some(restored);
    }

    /// Keeps the last terms of the state that is restored, to compare the new history with it.
    pub fn inherit(&mut self, parent: &History) {
        terms::inherit(&mut self.writer, parent);
    }

    /// Raises the feature level to `level`, unless it is that high already.
    pub fn require_level(&mut self, level: u32) {
        let writer = &mut self.writer;
        if level > writer.cluster.feature_level() {
            writer.cluster.raised_level = Some(level);
            (writer.overlay).put_meta(meta::FEATURE_LEVEL, &level.to_be_bytes());
        }
    }

    pub(super) fn store_restored(&mut self) {
        let Some(Restored { unix_millis, due }) = self.restored else {
            return;
        };
        let mut lineage = self.writer.cluster.lineage.to_vec();
        if lineage.is_empty() {
            let raise = self.jumps.last().filter(|it| it.to == self.revision());
            lineage.push(Timeline {
                cause: Cause::Restored.into(),
                parent_revision: raise.map_or(self.revision(), |it| it.from),
                ..Timeline::default()
            });
        }
        lineage[0].began_unix_millis = unix_millis;
        self.lineage(lineage);
        let compacted = self.writer.state.compact_revision;
        if due.is_some() || self.jumps.iter().any(|it| it.to > compacted) {
            jumps::store(&mut self.writer, std::mem::take(&mut self.jumps), due);
            self.require_level(feature_level::JUMPS);
        }
        if due.is_some() {
            // The cluster ID comes from the digest, so hosts that disagree refuse each other.
            let (state, level) = (&mut self.writer.state, feature_level::JUMPS);
            state.digest = digest::record(state.digest, DigestRecord::FeatureLevel(level));
        }
    }
}
