//! Refuses writes of what the store keeps in memory, once its share of the limit is used: long keys,
//! users and roles, and leases.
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
use sternpost_proto::internal::auth_change::Change;

/// The memory of a lease on the leader, just after its tables have grown.
pub const LEASE_BYTES: u64 = 200;

/// The costs of the writes that are admitted, but not applied yet.
#[derive(Default)]
pub struct StoreMemory {
    keys: AtomicU64,
    auth: AtomicU64,
    leases: AtomicU64,
}

/// A write's part of such a cost.
pub struct Pending<'a> {
    total: &'a AtomicU64,
    cost: u64,
}

impl StoreMemory {
    /// Admits a write whose keys have this [`sternpost_storage::long_key_cost`].
    pub async fn admit_keys(
        &self,
        reader: &Reader,
        flow: Flow,
        cost: u64,
    ) -> Result<Pending<'_>, ApiError> {
        let (pending, pending_bytes) = Pending::add(&self.keys, cost);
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

    /// Admits a change with this [`sternpost_storage::AuthStore::growth`].
    pub async fn admit_auth(
        &self,
        reader: &Reader,
        change: &Change,
        growth: u64,
    ) -> Result<Pending<'_>, ApiError> {
        let (pending, pending_bytes) = Pending::add(&self.auth, growth);
        // Changes through other members must count too, and those whose clients have gone.
        reader.read_index().await?;
        let (view, shares) = (
            reader.member.node.reads().view(),
            reader.member.memory_shares(),
        );
        let total_bytes = view.auth().memory_bytes() + pending_bytes;
        let row_bytes = view.auth().row_bytes(change) + (pending_bytes - growth);
        if total_bytes > shares.auth || row_bytes > shares.auth_row {
            AdmissionEvent::MemoryRefused.count();
            return Err(ApiError::TooManyUsersAndRoles);
        }
        Ok(pending)
    }

    /// Admits the grant of a lease. Grants that other members have in flight don't count yet, but their
    /// queues of writes hold only a few thousand.
    pub async fn admit_lease(&self, reader: &Reader) -> Result<Pending<'_>, ApiError> {
        let (pending, pending_count) = Pending::add(&self.leases, 1);
        let count = reader.lease_count().await? + pending_count;
        if count * LEASE_BYTES > reader.member.memory_shares().leases {
            AdmissionEvent::MemoryRefused.count();
            return Err(ApiError::TooManyLeases);
        }
        Ok(pending)
    }
}

impl<'a> Pending<'a> {
    /// Also returns the new total. Call it before measuring the store, so that a write that is
    /// applied meanwhile counts at least once.
    fn add(total: &'a AtomicU64, cost: u64) -> (Self, u64) {
        (Self { total, cost }, total.fetch_add(cost, SeqCst) + cost)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.cost, SeqCst);
    }
}
