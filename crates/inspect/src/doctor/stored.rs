//! The properties of the stored data that the checks need.

use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::{
    etcdserverpb::RangeRequest,
    sternpostpb::{KeySize, LimitRule, UsageResponse},
};
use sternpost_storage::{ReadError, ReadView};

/// A lease without keys counts as idle from this TTL on.
const IDLE_LEASE_SECS: i64 = 3600;

/// The default stands for unknown data, and causes no finding.
#[derive(Default)]
pub struct StoredData {
    /// Whether a downgrade is enabled.
    pub is_downgrading: bool,
    /// The longest TTL in seconds, and the ID of its lease.
    pub longest_lease: Option<(i64, i64)>,
    /// The largest current key.
    pub largest_key: Option<KeySize>,
    /// The number of revisions that a compaction would remove.
    pub old_revisions: u64,
    /// Their share of the keys and values in the store.
    pub old_percent: u64,
    /// The number of long leases without keys.
    pub idle_leases: u64,
    /// The quotas of prefixes, each with its use.
    pub quotas: Vec<(LimitRule, u64)>,
}

impl StoredData {
    /// Reads a member's store. `usage` may be hours old, so its largest keys are measured again.
    pub fn read(view: &Arc<ReadView>, usage: &UsageResponse) -> Result<Self, ReadError> {
        let mut largest = Vec::new();
        for KeySize { key, .. } in &usage.largest_keys {
            // The name may be shortened.
            let range = RangeRequest {
                key: key.clone(),
                range_end: Bytes::from(crate::range_of(key).1),
                ..RangeRequest::default()
            };
            let found = view.cursor(&range)?.next_chunk(1, 1)?;
            largest.extend(found.first().map(|kv| KeySize {
                key: key.clone(),
                bytes: (kv.key.len() + kv.value.len()) as u64,
            }));
        }
        let (leases, mut idle_leases) = (view.leases()?, 0);
        for lease in leases.iter().filter(|it| it.ttl_secs >= IDLE_LEASE_SECS) {
            idle_leases += u64::from(!view.lease_has_keys(lease.id)?);
        }
        let all = usage.prefixes.first().cloned().unwrap_or_default();
        let quotas = view.limits().quotas();
        Ok(Self {
            is_downgrading: view.downgrade_target().is_some(),
            longest_lease: leases.iter().map(|it| (it.ttl_secs, it.id.0)).max(),
            largest_key: largest.into_iter().max_by_key(|it| it.bytes),
            old_revisions: all.revisions.saturating_sub(all.keys),
            old_percent: all.held_bytes.saturating_sub(all.bytes) * 100 / all.held_bytes.max(1),
            idle_leases,
            quotas: quotas.map(|(rule, used)| (rule.clone(), used)).collect(),
        })
    }
}
