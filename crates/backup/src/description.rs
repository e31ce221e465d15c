//! The metadata of a backup.

use crate::{Recipients, lineage::Branch};
use anyhow::anyhow;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use sternpost_datadir::snapshot::{self, File, HashKv};
use sternpost_proto::internal::History;

/// The version of the format. A backup without a timeline has format 1.
pub const FORMAT: u32 = 2;

/// The metadata of a backup, stored as a `.json` file next to its snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The version of this format.
    pub format: u32,
    /// The cluster ID in hexadecimal.
    pub cluster_id: String,
    /// When the backup was taken, in RFC 3339.
    pub taken_at: String,
    /// The newest revision.
    pub revision: i64,
    /// The compact revision.
    pub compact_revision: i64,
    /// The HashKV at the newest revision.
    pub hash: u32,
    /// The size of the file after its compression and before its encryption.
    pub bytes: u64,
    /// In format 1, the ID of the increments that follow this backup, if a server took it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_id: Option<u64>,
    /// The SHA-256 of the stored file, in hexadecimal.
    #[serde(default)]
    pub sha256: String,
    /// Why the backup was taken.
    #[serde(default)]
    pub reason: Reason,
    /// The backup's timeline, followed by its ancestors.
    #[serde(default)]
    pub lineage: Vec<Branch>,
    /// Where the related timelines ended when this timeline got its first backup.
    #[serde(default)]
    pub supersedes: Vec<TimelineEnd>,
    /// The hosts in `--sternpost-join` of the server that took the backup. Unlike the cluster ID,
    /// they are still known when all data is lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub join_hosts: Vec<String>,
    /// The peer URLs of the cluster's members. Empty if the file doesn't record them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peer_urls: Vec<String>,
    /// The terms up to the backup's state: an `internal::History` message in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<String>,
    /// The public keys that the file is encrypted for; `None` if it doesn't record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipients: Option<Recipients>,
}

/// Why a backup was taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reason {
    /// The server's schedule.
    Schedule,
    /// The archive could not be continued, or a file was lost.
    Repair,
    /// `backup save`.
    #[default]
    Manual,
}

/// How far a timeline had come. More files or another heartbeat show that its cluster went on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEnd {
    /// The ID of the timeline.
    pub timeline: u64,
    /// The highest log index in the names of its files.
    pub index: u64,
    /// The highest time in the names of its files.
    pub unix_millis: i64,
    /// The time in its heartbeat; `None` if that wasn't recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_unix_millis: Option<i64>,
}

impl Description {
    /// Describes a snapshot of `bytes` bytes. Reads the whole file.
    pub fn of(
        file: &File,
        bytes: u64,
        cluster_id: u64,
        taken_at: chrono::DateTime<chrono::Utc>,
    ) -> anyhow::Result<Self> {
        let found = newest_hash(file)?;
        Ok(Self::new(found, bytes, cluster_id, taken_at))
    }

    /// Describes a snapshot of `bytes` bytes whose HashKV is already known.
    #[must_use]
    pub fn new(
        found: HashKv,
        bytes: u64,
        cluster_id: u64,
        taken_at: chrono::DateTime<chrono::Utc>,
    ) -> Self {
        Self {
            format: 1,
            cluster_id: format!("{cluster_id:016x}"),
            taken_at: taken_at.to_rfc3339_opts(chrono::SecondsFormat::Secs, true),
            revision: found.hash_revision,
            compact_revision: found.compact_revision,
            hash: found.hash,
            bytes,
            ..Self::default()
        }
    }

    /// Places the backup in a timeline.
    #[must_use]
    pub fn in_timeline(self, lineage: Vec<Branch>, supersedes: Vec<TimelineEnd>) -> Self {
        Self {
            format: FORMAT,
            lineage,
            supersedes,
            ..self
        }
    }

    /// Records the terms up to the backup's state.
    #[must_use]
    pub fn with_history(self, history: Option<&History>) -> Self {
        let terms = history.map(|it| BASE64_STANDARD.encode(it.encode_to_vec()));
        Self { terms, ..self }
    }

    /// Those terms, if they are recorded and readable.
    #[must_use]
    pub fn history(&self) -> Option<History> {
        History::decode(&BASE64_STANDARD.decode(self.terms.as_ref()?).ok()?[..]).ok()
    }

    /// Whether a server took the backup, rather than `backup save`.
    #[must_use]
    pub fn is_automatic(&self) -> bool {
        self.reason != Reason::Manual || self.history_id.is_some()
    }

    /// Checks that a restored store has the HashKV that the cluster had.
    pub fn check(&self, found: sternpost_storage::HashKv) -> anyhow::Result<()> {
        if (found.hash, found.hash_revision) == (self.hash, self.revision) {
            Ok(())
        } else {
            Err(anyhow!(
                "HashKV is {} at revision {}, but the backup's metadata has {} at revision {}",
                found.hash,
                found.hash_revision,
                self.hash,
                self.revision
            ))
        }
    }
}

fn newest_hash(file: &File) -> anyhow::Result<HashKv> {
    snapshot::hash_kv(file, 0)?.map_err(anyhow::Error::from)
}
