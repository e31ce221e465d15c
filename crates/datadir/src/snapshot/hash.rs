//! Computes the HashKV of a snapshot file by etcd's rules. `storage` implements the same rules on
//! an open store. This module has no store, so it tracks the live keys in memory.

use super::{
    File,
    import::Compactions,
    row::{Revision, Row},
    schema::KEY,
};
use std::collections::{BTreeMap, BTreeSet};
use sternpost_storage::Rejection;

/// The hash of a snapshot file. It equals the HashKV response of the member that wrote the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// The CRC-32C, computed as in etcd.
    pub hash: u32,
    /// The revision up to which the history was hashed.
    pub hash_revision: i64,
    /// The compact revision, or -1 before the first compaction.
    pub compact_revision: i64,
}

/// Decides which of the rows at or below the compact revision are included in the hash.
#[derive(Default)]
struct LiveKeys {
    /// The newest row of each live key, among the rows added so far.
    newest: BTreeMap<Vec<u8>, Revision>,
    /// The rows that were live at the compact revision.
    compacted: BTreeSet<Revision>,
    is_past_compaction: bool,
}

impl LiveKeys {
    fn add(&mut self, compact_revision: i64, row: &Row<'_>) {
        if row.main > compact_revision {
            self.pass_compaction();
        }
        if row.is_deletion {
            self.newest.remove(row.key)
        } else {
            self.newest.insert(row.key.to_vec(), row.revision)
        };
    }

    /// Called when all rows up to the compact revision were added.
    fn pass_compaction(&mut self) {
        if !std::mem::replace(&mut self.is_past_compaction, true) {
            self.compacted = self.newest.values().copied().collect();
        }
    }

    /// Returns the rows that are hashed even if they are at or below the compact revision. Normally
    /// these are the rows that are live at the hashed revision. If no key is live at that revision,
    /// the result is the rows that were live at the compact revision.
    fn counted(mut self) -> BTreeSet<Revision> {
        self.pass_compaction();
        if self.newest.is_empty() {
            self.compacted
        } else {
            self.newest.into_values().collect()
        }
    }
}

/// Computes the hash of the history up to `revision`; 0 stands for the newest revision. The inner
/// error is the one that etcd returns for a revision that is not available.
pub fn hash_kv(file: &File, revision: i64) -> anyhow::Result<Result<HashKv, Rejection>> {
    let compactions = Compactions::of(file)?;
    let compact_revision = compactions.finished.max(compactions.scheduled);
    if 0 < revision && revision < compact_revision {
        return Ok(Err(Rejection::Compacted));
    }
    let until = match revision {
        0 => i64::MAX,
        revision => revision,
    };
    let (mut alive, mut current) = (LiveKeys::default(), compact_revision.max(1));
    file.each(KEY.as_bytes(), &mut |key, value| {
        let row = Row::read(key, value)?;
        current = current.max(row.main);
        if compact_revision > 0 && row.main <= until {
            alive.add(compact_revision, &row);
        }
        Ok(())
    })?;
    if revision > current {
        return Ok(Err(Rejection::FutureRevision));
    }
    let counted = alive.counted();
    let mut hash = crc32c::crc32c(KEY.as_bytes());
    file.each(KEY.as_bytes(), &mut |key, value| {
        let row = Row::read(key, value)?;
        if row.main <= until && (row.main > compact_revision || counted.contains(&row.revision)) {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
        }
        Ok(())
    })?;
    Ok(Ok(HashKv {
        hash,
        hash_revision: match revision {
            0 => current,
            revision => revision,
        },
        compact_revision,
    }))
}
