//! Estimates the memory that users and roles take. The estimates include the allocator's overhead.

use super::{AuthStore, Role};
use sternpost_proto::{
    authpb::Permission,
    internal::{UserRecord, auth_change::Change},
};

/// A user or a role, without its name and its lists.
const ENTRY_BYTES: usize = 256;
/// One role of a user, without its name.
const GRANT_BYTES: usize = 64;
/// A permission and its two merged ranges, without their keys.
const PERMISSION_BYTES: usize = 320;

impl AuthStore {
    /// The memory that all users and roles take.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes as u64
    }

    /// The memory that the permission checks have cached. It differs between members.
    pub fn cache_bytes(&self) -> u64 {
        self.merged.bytes() as u64
    }

    /// The most by which a change raises [`Self::memory_bytes`].
    pub fn growth(&self, change: &Change) -> u64 {
        let bytes = match change {
            Change::UserAdd(it) if self.user(&it.name).is_none() => {
                ENTRY_BYTES + it.name.len() + it.password_hash.len()
            }
            Change::UserChangePassword(it) => {
                let new = it.password_hash.as_ref().map_or(0, |hash| hash.len());
                let old = self.user(&it.name).map(|user| user.password_hash.len());
                new.saturating_sub(old.unwrap_or(0))
            }
            Change::UserGrantRole(it) => match self.user(&it.user) {
                Some(user) if user.roles.contains(&it.role) => 0,
                _ => GRANT_BYTES + it.role.len(),
            },
            Change::RoleAdd(it) if !self.roles.contains_key(&*it.name) => {
                ENTRY_BYTES + it.name.len()
            }
            Change::RoleGrantPermission(it) => match (&it.perm, self.roles.get(&*it.name)) {
                (Some(permission), Some(role)) if role.replaces(permission).is_some() => 0,
                (permission, _) => permission.as_ref().map_or(0, of_permission),
            },
            _ => 0,
        };
        bytes as u64
    }

    /// The most bytes that the stored row of the changed user or role has after a change.
    pub fn row_bytes(&self, change: &Change) -> u64 {
        let user = |name| self.user(name).map_or(0, |it| of_user(name, it)) as u64;
        let growth = self.growth(change);
        match change {
            Change::UserChangePassword(it) => user(&it.name) + growth,
            Change::UserGrantRole(it) => user(&it.user) + growth,
            Change::RoleGrantPermission(it) => {
                let role = self.roles.get(&*it.name);
                // Each byte of a permission is in memory at least three times.
                (role.map_or(0, |role| of_role("", role)) as u64 + growth) / 3
            }
            _ => growth,
        }
    }
}

pub(super) fn of_user(name: &str, user: &UserRecord) -> usize {
    let roles: usize = user.roles.iter().map(|it| GRANT_BYTES + it.len()).sum();
    ENTRY_BYTES + name.len() + user.password_hash.len() + roles
}

pub(super) fn of_role(name: &str, role: &Role) -> usize {
    let permissions: usize = role.record.permissions.iter().map(of_permission).sum();
    ENTRY_BYTES + name.len() + permissions
}

/// The ranges for reading and for writing each copy both ends. A single key is both ends.
fn of_permission(permission: &Permission) -> usize {
    let (key, range_end) = (permission.key.len(), permission.range_end.len());
    let until = if range_end == 0 { key } else { range_end };
    PERMISSION_BYTES + key + range_end + 2 * (key + until)
}
