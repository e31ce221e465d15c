//! Reads stored leases: their TTL, last checkpoint and attached keys. Only the leader counts down
//! the remaining time. A checkpoint stores that time, so that a new leader can resume the
//! countdown.

use crate::{
    backend::{Read, Scan, get_owned, prefix_end},
    error::Fault,
    ids::LeaseId,
    schema::{Family, corrupt, meta},
};
use bytes::Bytes;
use prost::Message as _;
use std::{
    ops::ControlFlow,
    sync::{Arc, OnceLock},
};
use sternpost_proto::internal::LeaseRecord;

/// A lease, in the form in which every member stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The ID.
    pub id: LeaseId,
    /// The granted TTL in seconds.
    pub ttl_secs: i64,
    /// The remaining seconds at the last checkpoint; 0 if there is none.
    pub remaining_secs: i64,
    /// The index of the log entry that granted the lease. It distinguishes leases that reuse an ID.
    pub granted_index: u64,
}

/// The number of leases. No row stores it, so the first caller that needs it counts them.
#[derive(Clone, Default)]
pub(crate) struct LeaseCount {
    /// The number when the store was opened, which all its views share.
    at_open: Arc<OnceLock<i64>>,
    /// The grants since then, minus the revocations.
    pub growth: i64,
}

impl LeaseCount {
    /// The number, if the leases have been counted.
    pub(crate) fn known(&self) -> Option<u64> {
        let at_open = self.at_open.get()?;
        Some((at_open + self.growth).cast_unsigned())
    }

    /// The number of leases in `read`, which must be the state of this value.
    pub(crate) fn count(&self, read: &dyn Read) -> Result<u64, Fault> {
        if let Some(count) = self.known() {
            return Ok(count);
        }
        let (mut scan, mut count) = (scan(read)?, 0);
        while scan.item().is_some() {
            count += 1;
            scan.advance()?;
        }
        self.at_open.get_or_init(|| count - self.growth);
        Ok(count.cast_unsigned())
    }
}

/// Returns a lease, if it exists.
pub(crate) fn get(read: &dyn Read, id: LeaseId) -> Result<Option<LeaseInfo>, Fault> {
    let key = meta::lease(id);
    match get_owned(read, Family::Meta, &key)? {
        Some(row) => decode_lease(&key, &row).map(Some),
        None => Ok(None),
    }
}

/// All leases, sorted by ID.
pub(crate) fn all(read: &dyn Read) -> Result<Vec<LeaseInfo>, Fault> {
    let mut scan = scan(read)?;
    let mut all = Vec::new();
    while let Some((key, row)) = scan.item() {
        all.push(decode_lease(key, row)?);
        scan.advance()?;
    }
    Ok(all)
}

fn scan(read: &dyn Read) -> Result<Box<dyn Scan + '_>, Fault> {
    let prefix = [meta::LEASE];
    read.scan(Family::Meta, &prefix, prefix_end(&prefix).as_deref())
}

/// The keys attached to a lease, sorted.
pub(crate) fn keys(read: &dyn Read, id: LeaseId) -> Result<Vec<Bytes>, Fault> {
    let mut keys = Vec::new();
    each_key(read, id, &mut |key| {
        keys.push(Bytes::copy_from_slice(key));
        Ok::<_, Fault>(())
    })?;
    Ok(keys)
}

/// Passes the keys attached to a lease to `visit`, and stops at the first error.
pub(crate) fn each_key<E: From<Fault>>(
    read: &dyn Read,
    id: LeaseId,
    visit: &mut dyn FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    each_key_from(read, id, &[], &mut |key| {
        visit(key).map(ControlFlow::Continue)
    })
}

/// Like [`each_key`], but starts at the key `from`, and also stops at `Break`.
pub(crate) fn each_key_from<E: From<Fault>>(
    read: &dyn Read,
    id: LeaseId,
    from: &[u8],
    visit: &mut impl FnMut(&[u8]) -> Result<ControlFlow<()>, E>,
) -> Result<(), E> {
    let (prefix, first) = (meta::lease_keys(id), meta::lease_key(id, from));
    let mut scan = read.scan(Family::Meta, &first, prefix_end(&prefix).as_deref())?;
    while let Some((key, _)) = scan.item()
        && visit(&key[prefix.len()..])?.is_continue()
    {
        scan.advance()?;
    }
    Ok(())
}

fn decode_lease(key: &[u8], row: &[u8]) -> Result<LeaseInfo, Fault> {
    let record =
        LeaseRecord::decode(row).map_err(|error| corrupt(Family::Meta, key, &error.to_string()))?;
    Ok(LeaseInfo {
        id: meta::decode_lease(key)?,
        ttl_secs: record.ttl_secs,
        remaining_secs: record.remaining_secs,
        granted_index: record.granted_index,
    })
}

#[cfg(test)]
mod tests {
    use crate::fixture::Store;

    #[test]
    fn leases_are_counted_once_and_then_followed() {
        let mut store = Store::rocks();
        (1..=5).for_each(|id| store.grant(id));
        store.machine.flusher().flush().unwrap();
        let mut store = store.crash();
        store.grant(6);
        let older = store.view();
        store.revoke(1);
        store.revoke(6);
        assert_eq!(store.view().known_lease_count(), None);
        assert_eq!(older.lease_count().unwrap(), 6);
        assert_eq!(store.view().known_lease_count(), Some(4));
    }
}
