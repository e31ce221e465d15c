//! Computes HashKV in steps.

use super::view::ReadView;
use crate::{
    backend::Uncached,
    error::{Fault, ReadError, Rejection},
    mvcc::hash::{HashScope, Hasher},
};
use std::sync::Arc;

/// The result of HashKV.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// The CRC-32C that etcd computes.
    pub hash: u32,
    /// The revision that was hashed.
    pub hash_revision: i64,
    /// The compact revision; -1 if there was no compaction.
    pub compact_revision: i64,
    /// The current revision.
    pub current_revision: i64,
}

/// A HashKV computation in progress. It doesn't run on the apply thread.
pub struct HashTask {
    view: Arc<ReadView>,
    scope: HashScope,
    hasher: Hasher,
}

impl ReadView {
    /// Starts hashing the history up to `revision`; 0 means the current revision.
    pub fn hash_kv(self: &Arc<Self>, revision: i64) -> Result<HashTask, ReadError> {
        let state = self.state();
        if revision > state.revision {
            return Err(Rejection::FutureRevision.into());
        }
        if revision > 0 && revision < state.compact_revision {
            return Err(Rejection::Compacted.into());
        }
        let scope = HashScope {
            revision: if revision == 0 {
                state.revision
            } else {
                revision
            },
            compact_revision: state.compact_revision,
            compaction_position: state.compaction_position,
        };
        Ok(HashTask {
            view: self.clone(),
            scope,
            hasher: Hasher::new(scope),
        })
    }
}

impl HashTask {
    /// Reads about `rows_max` rows. Returns the response when the hash is complete.
    pub fn step(&mut self, rows_max: usize) -> Result<Option<HashKv>, Fault> {
        let hash = self
            .hasher
            .step(&Uncached(self.view.snapshot()), rows_max)?;
        Ok(hash.map(|hash| HashKv {
            hash,
            hash_revision: self.scope.revision,
            compact_revision: self.scope.compact_revision,
            current_revision: self.view.revision(),
        }))
    }
}
