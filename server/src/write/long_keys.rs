//! Refuses puts of long keys once the store can't keep more of them in memory.
//!
//! Every member has to apply what is committed, also after a restart. So the check comes before the
//! proposal. Deletions are never refused.

use crate::{
    admission::Flow,
    error::ApiError,
    read::{ReadClass, Reader},
};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use sternpost_metrics::AdmissionEvent;

/// The cost of the long keys that are admitted, but not applied yet.
#[derive(Default)]
pub struct LongKeys(AtomicU64);

/// A write's part of that cost.
pub struct Pending<'a>(&'a LongKeys, u64);

impl LongKeys {
    /// Admits a write whose keys have this [`sternpost_storage::long_key_cost`].
    pub async fn admit(
        &self,
        reader: &Reader,
        flow: Flow,
        cost: u64,
    ) -> Result<Pending<'_>, ApiError> {
        // Before the measurement, so that a write that is applied meanwhile counts at least once.
        let pending_bytes = self.0.fetch_add(cost, SeqCst) + cost;
        let pending = Pending(self, cost);
        let reads = reader.member.node.reads().clone();
        let measure = move || reads.file_key_bytes();
        let stored_bytes = reader
            .pool
            .run_for((flow, 1), ReadClass::Short, measure)
            .await??;
        if stored_bytes + pending_bytes > reader.member.memory_shares().file_keys {
            AdmissionEvent::MemoryRefused.count();
            return Err(ApiError::TooManyLongKeys);
        }
        Ok(pending)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(self.1, SeqCst);
    }
}
