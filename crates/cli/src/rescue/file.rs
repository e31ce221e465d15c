//! A snapshot file, or the database of an etcd whose log is unreadable, as a candidate.

use super::{
    candidate::{Base, Candidate, Condition, Members},
    history::{Changes, DataCopy},
};
use serde_json::Value;
use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
};
use sternpost_backup::lineage;
use sternpost_datadir::{
    inventory::Inventory,
    snapshot::{self, Compactions, File},
};
use sternpost_proto::internal::MemberRecord;
use sternpost_storage::StatePoint;

/// An open file.
pub struct SnapshotFile {
    /// The argument that has led to the file.
    pub path: PathBuf,
    /// The content of that directory, if the file is the database of an etcd member.
    pub member: Option<Inventory>,
    pub file: File,
}

impl SnapshotFile {
    /// Reads all rows of the history. `position` is the place that the file gets in the sources.
    pub fn read(
        path: &Path,
        member: Option<Inventory>,
        file: File,
        position: usize,
    ) -> anyhow::Result<(Self, Candidate)> {
        let compacted = Compactions::of(&file)?.scheduled;
        let mut revision = compacted.max(1);
        file.each(b"key", &mut |key, _| {
            revision = revision.max(key.first_chunk().map_or(0, |it| i64::from_be_bytes(*it)));
            Ok(())
        })?;
        // Without an origin, the file's index may count from 0 or from 1.
        let origin = snapshot::origin(&file)?;
        let term = file.value("meta", "term")?.filter(|_| origin.is_some());
        let unplaced = StatePoint {
            revision,
            ..StatePoint::default()
        };
        let terms = origin.as_ref().and_then(|it| it.history.clone());
        let (timelines, last) = origin.map_or((Vec::new(), unplaced), |it| (it.lineage, it.point));
        let history = DataCopy {
            lineage: lineage::of(&timelines, 0),
            term: term.and_then(|it| Some(u64::from_be_bytes(it.try_into().ok()?))),
            last,
            committed: last,
            compacted,
            terms: terms.unwrap_or_default(),
            ..DataCopy::default()
        };
        let name = path.display().to_string();
        let candidate = Candidate {
            members: members_in(&file),
            ..Candidate::new(name, Base::File(position), Condition::Snapshot, history)
        };
        let path = path.to_owned();
        Ok((Self { path, member, file }, candidate))
    }

    /// The changes in some ranges of revisions.
    pub fn changes(&self, ranges: &[RangeInclusive<i64>]) -> anyhow::Result<Changes> {
        let mut changes = Changes::default();
        self.file.each(b"key", &mut |key, value| {
            let _is_added = ranges.iter().any(|it| changes.add(it, key, value));
            Ok(())
        })?;
        Ok(changes)
    }
}

/// The members that a snapshot lists. A restore doesn't need them, so unreadable ones are skipped.
pub fn members_in(file: &File) -> Members {
    let mut members = Members::new();
    let _ = file.each(b"members", &mut |_, value| {
        members.extend(member(value));
        Ok(())
    });
    members
}

fn member(json: &[u8]) -> Option<(u64, MemberRecord)> {
    let member: Value = serde_json::from_slice(json).ok()?;
    let urls = member["peerURLs"].as_array()?.iter();
    let record = MemberRecord {
        name: member["name"].as_str().unwrap_or_default().to_owned(),
        peer_urls: urls.filter_map(Value::as_str).map(str::to_owned).collect(),
        is_learner: member["isLearner"] == true,
        ..MemberRecord::default()
    };
    Some((member["id"].as_u64()?, record))
}
