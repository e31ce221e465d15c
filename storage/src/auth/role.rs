//! A role: its permissions, and the key ranges that they cover.

use super::{etcd_order, ranges::KeyRanges};
use crate::{etcd_rules::EtcdRules, span::KeySpan};
use bytes::Bytes;
use sternpost_proto::{
    authpb::{Permission, permission::Type},
    internal::RoleRecord,
};

/// A stored role with its merged key ranges. The ranges are merged when the
/// role changes, not on each permission check.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Role {
    pub record: RoleRecord,
    pub(super) read: KeyRanges,
    pub(super) write: KeyRanges,
}

impl Role {
    pub(crate) fn new(record: RoleRecord) -> Self {
        let ranges = |kind| KeyRanges::merge(spans(&record, kind));
        Self {
            read: ranges(Type::Read),
            write: ranges(Type::Write),
            record,
        }
    }

    /// Returns the role with an additional permission. As in etcd, the new
    /// permission is compared only with the first existing one that has the
    /// same key. If their ranges are equal, the existing permission gets the
    /// new type. Otherwise the new permission is added after all others with
    /// this key, even if it is a duplicate. Under etcd's `rules`, etcd's sort
    /// decides the order of equal keys instead.
    pub(crate) fn with(&self, permission: &Permission, rules: Option<EtcdRules>) -> Self {
        let mut all = self.record.permissions.clone();
        match self.replaces(permission) {
            Some(at) => all[at].perm_type = permission.perm_type,
            None => {
                // Copy the keys. They may be slices of a larger buffer, which a clone would keep
                // alive.
                let permission = Permission {
                    perm_type: permission.perm_type,
                    key: Bytes::copy_from_slice(&permission.key),
                    range_end: Bytes::copy_from_slice(&permission.range_end),
                };
                all.push(permission);
                match rules {
                    Some(_) => etcd_order::sort_in_last(&mut all),
                    None => all.sort_by(|one, other| one.key.cmp(&other.key)),
                }
            }
        }
        Self::new(RoleRecord { permissions: all })
    }

    /// The position of the permission whose type a grant of `permission` would replace.
    pub(super) fn replaces(&self, permission: &Permission) -> Option<usize> {
        let all = &self.record.permissions;
        let first = all.partition_point(|known| known.key < permission.key);
        is_same(all.get(first)?, &permission.key, &permission.range_end).then_some(first)
    }

    /// Returns the role without the permissions for exactly this range; `None` if there are none.
    pub(crate) fn without(&self, key: &[u8], range_end: &[u8]) -> Option<Self> {
        let mut all = self.record.permissions.clone();
        all.retain(|known| !is_same(known, key, range_end));
        (all.len() < self.record.permissions.len())
            .then(|| Self::new(RoleRecord { permissions: all }))
    }
}

/// The keys of each permission that grants this kind of access, in the role's order.
pub(super) fn spans(record: &RoleRecord, kind: Type) -> impl Iterator<Item = KeySpan<'_>> {
    let permissions = record.permissions.iter();
    permissions
        .filter(move |it| [kind as i32, Type::Readwrite as i32].contains(&it.perm_type))
        .map(|permission| KeySpan::new(&permission.key, &permission.range_end))
}

fn is_same(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}
