//! The row by which a snapshot names its timeline and its place in that timeline.

use super::{
    File,
    schema::{META, ORIGIN},
};
use prost::Message as _;
use sternpost_proto::internal::{History, SnapshotOrigin, Timeline};
use sternpost_storage::StatePoint;

/// Where a snapshot comes from.
pub struct Origin {
    /// The lineage, as the cluster stores it.
    pub lineage: Vec<Timeline>,
    /// The state in the file.
    pub point: StatePoint,
    /// The terms up to that state, if the file records them.
    pub history: Option<History>,
    /// The cluster's feature level, or 0.
    pub feature_level: u32,
}

/// Reads the origin of a snapshot; `None` if the file has no valid row for its own state, as in etcd's files.
pub fn origin(file: &File) -> anyhow::Result<Option<Origin>> {
    let row = file.value(META, ORIGIN)?;
    let Some(origin) = row.and_then(|row| SnapshotOrigin::decode(&row[..]).ok()) else {
        return Ok(None);
    };
    // An etcd that was restored from one of our snapshots keeps the row, but has its own log.
    for (key, expected) in [
        ("consistent_index", origin.index.wrapping_add(1)),
        ("term", origin.term),
    ] {
        if file
            .value(META, key)?
            .is_none_or(|value| value != expected.to_be_bytes())
        {
            return Ok(None);
        }
    }
    let SnapshotOrigin {
        lineage,
        index,
        revision,
        digest,
        history,
        feature_level,
        ..
    } = origin;
    Ok(Some(Origin {
        lineage,
        history,
        feature_level,
        point: StatePoint {
            index,
            revision,
            digest,
        },
    }))
}
