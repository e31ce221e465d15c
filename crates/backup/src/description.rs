//! The metadata of a backup.

use serde::{Deserialize, Serialize};
use sternpost_datadir::snapshot::{self, File, HashKv};

/// The version of the format.
const FORMAT: u32 = 1;

/// The metadata of a backup, stored as a `.json` file next to its snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The size of the snapshot.
    pub bytes: u64,
    /// The ID shared by all increments (the archived changes) that follow this backup. It is set
    /// only if a server took the backup, not the command line tool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_id: Option<u64>,
}

impl Description {
    /// Describes a snapshot of `bytes` bytes. Reads the whole file.
    pub fn of(
        file: &File,
        bytes: u64,
        cluster_id: u64,
        taken_at: chrono::DateTime<chrono::Utc>,
    ) -> Result<Self, String> {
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
            format: FORMAT,
            cluster_id: format!("{cluster_id:016x}"),
            taken_at: taken_at.to_rfc3339_opts(chrono::SecondsFormat::Secs, true),
            revision: found.hash_revision,
            compact_revision: found.compact_revision,
            hash: found.hash,
            bytes,
            history_id: None,
        }
    }

    /// Checks that a downloaded snapshot matches this metadata.
    pub fn check(&self, file: &File) -> Result<(), String> {
        file.check()?;
        let found = newest_hash(file)?;
        match (found.hash, found.hash_revision) == (self.hash, self.revision) {
            true => Ok(()),
            false => Err(format!(
                "HashKV is {} at revision {}, but the backup's metadata has {} at revision {}",
                found.hash, found.hash_revision, self.hash, self.revision
            )),
        }
    }
}

fn newest_hash(file: &File) -> Result<HashKv, String> {
    snapshot::hash_kv(file, 0)?.map_err(|rejection| rejection.to_string())
}
