//! The cluster's timeline and its ancestors, by which backups tell histories apart.
//!
//! The lineage travels in `MemberAttributes`. A store may have applied that entry without
//! recording it, so the lineage is not part of the state digest, and no other state may depend on
//! it.

use crate::{ReadView, StatePoint, cluster::ClusterState, mvcc::writer::Writer, schema::meta};
use prost::Message as _;
use sternpost_proto::internal::{Lineage, StoredMembership, Timeline, timeline::Cause};

/// Stores a proposed lineage. All members of a new cluster propose one, and the first one wins.
pub(crate) fn propose(writer: &mut Writer, timelines: &[Timeline]) {
    let Some(own) = timelines.first() else { return };
    if is_new(&writer.cluster) || matches!(own.cause(), Cause::Forced | Cause::Diverged) {
        store(writer, timelines.to_vec());
    }
}

pub(crate) fn store(writer: &mut Writer, timelines: Vec<Timeline>) {
    let lineage = Lineage { timelines };
    writer
        .overlay
        .put_meta(meta::LINEAGE, &lineage.encode_to_vec());
    writer.cluster.lineage = lineage.timelines.into();
}

fn is_new(cluster: &ClusterState) -> bool {
    cluster.attributes.is_empty() && cluster.lineage.first().is_none_or(|own| own.id == 0)
}

impl ReadView {
    /// The cluster's timeline, followed by its ancestors. Empty if none is recorded, as when etcd
    /// founded the cluster.
    pub fn lineage(&self) -> &[Timeline] {
        &self.cluster().lineage
    }

    /// Whether the cluster was just founded or restored: no member has published its attributes.
    pub fn is_new_cluster(&self) -> bool {
        is_new(self.cluster())
    }

    /// The log index of the last change of the membership.
    pub fn membership_index(&self) -> Option<u64> {
        let stored = StoredMembership::decode(self.cluster().membership.clone()?);
        Some(stored.ok()?.log_id?.index)
    }

    /// The log index, revision and digest of this state.
    pub fn point(&self) -> StatePoint {
        StatePoint {
            index: self.applied().unwrap_or_default().index,
            revision: self.revision(),
            digest: self.state_digest(),
        }
    }
}
