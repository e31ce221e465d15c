//! Users, roles and permissions.
//!
//! [`AuthStore`] holds the users and roles at one point in time; each view (read snapshot of the
//! store) has an `AuthStore` that is consistent with its data. [`Rights`] decides whether a user
//! may execute a request. Both the apply code and readers use it.
//!
//! Authentication is the server's task: it verifies passwords, tokens and
//! certificates, and passes the result as an [`AuthInfo`]. Password hashes are
//! the only secrets in the log and in the store.

mod etcd_order;
mod etcd_tree;
mod memory;
mod merged;
mod ranges;
mod rights;
mod role;

pub use rights::{AuthInfo, Rights};
pub(crate) use role::Role;

use crate::{
    backend::{Read, get_owned, prefix_end},
    error::Fault,
    schema::{Family, corrupt, meta},
};
use bytes::Bytes;
use imbl::OrdMap;
use merged::MergedRoles;
use prost::Message;
use std::{fmt, sync::Arc};
use sternpost_proto::{
    authpb::{Permission, permission::Type},
    internal::{AuthStatusRecord, RoleRecord, UserRecord},
};

/// The name of both the superuser and the role that permits everything. The superuser can't be
/// deleted while authentication is enabled.
pub(crate) const ROOT: &str = "root";

/// The users and roles at one point in time.
#[derive(Clone)]
pub struct AuthStore {
    pub(crate) status: AuthStatusRecord,
    pub(crate) users: OrdMap<Arc<str>, Arc<UserRecord>>,
    pub(crate) roles: OrdMap<Arc<str>, Arc<Role>>,
    memory_bytes: usize,
    /// Replaced whenever a user or a role changes.
    merged: Arc<MergedRoles>,
}

impl Default for AuthStore {
    fn default() -> Self {
        let status = AuthStatusRecord {
            revision: 1,
            ..AuthStatusRecord::default()
        };
        Self {
            status,
            users: OrdMap::new(),
            roles: OrdMap::new(),
            memory_bytes: 0,
            merged: Arc::default(),
        }
    }
}

impl AuthStore {
    /// Loads the users and roles from the `meta` column family.
    pub(crate) fn load(read: &dyn Read) -> Result<Self, Fault> {
        let mut store = Self::default();
        if let Some(row) = get_owned(read, Family::Meta, meta::AUTH)? {
            store.status = decode(meta::AUTH, &row)?;
        }
        scan_prefix(read, meta::USER, &mut |name, user: UserRecord| {
            store.set_user(name, Some(user));
        })?;
        scan_prefix(read, meta::ROLE, &mut |name, role: RoleRecord| {
            store.set_role(name, Some(Role::new(role)));
        })?;
        Ok(store)
    }

    /// Adds or replaces a user, or removes it if `user` is `None`.
    pub(crate) fn set_user(&mut self, name: &str, user: Option<UserRecord>) {
        self.memory_bytes += user.as_ref().map_or(0, |it| memory::of_user(name, it));
        let old = match user {
            Some(user) => self.users.insert(name.into(), Arc::new(user)),
            None => self.users.remove(name),
        };
        self.memory_bytes -= old.map_or(0, |it| memory::of_user(name, &it));
        self.merged = Arc::default();
    }

    /// Adds or replaces a role, or removes it if `role` is `None`.
    pub(crate) fn set_role(&mut self, name: &str, role: Option<Role>) {
        self.memory_bytes += role.as_ref().map_or(0, |it| memory::of_role(name, it));
        let old = match role {
            Some(role) => self.roles.insert(name.into(), Arc::new(role)),
            None => self.roles.remove(name),
        };
        self.memory_bytes -= old.map_or(0, |it| memory::of_role(name, &it));
        self.merged = Arc::default();
    }

    /// Whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.status.enabled
    }

    /// The auth revision, which is 1 on a new store. It is incremented whenever a user or a role
    /// changes, and when authentication is disabled.
    pub fn revision(&self) -> u64 {
        self.status.revision
    }

    /// The index of the entry that last enabled authentication. Simple tokens issued before that
    /// entry are invalid. So are tokens issued before the entry that last set their user's password
    /// (`password_index`).
    pub fn enabled_index(&self) -> u64 {
        self.status.enabled_index
    }

    /// Returns a user. The caller must have checked access with [`Rights::user`].
    pub fn user(&self, name: &str) -> Option<&UserRecord> {
        self.users.get(name).map(|user| &**user)
    }

    /// The names of all users, sorted.
    pub fn user_names(&self) -> impl Iterator<Item = &str> {
        self.users.keys().map(|name| &**name)
    }

    /// Returns the permissions of a role, sorted by key. The role `root`
    /// permits everything, so its permissions aren't stored. The caller must
    /// have checked access with [`Rights::role`].
    pub fn role(&self, name: &str) -> Option<Vec<Permission>> {
        let role = self.roles.get(name)?;
        if name != ROOT {
            return Some(role.record.permissions.clone());
        }
        Some(vec![Permission {
            perm_type: Type::Readwrite as i32,
            key: Bytes::new(),
            range_end: Bytes::from_static(b"\0"),
        }])
    }

    /// All users with their stored records, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &UserRecord)> {
        self.users.iter().map(|(name, user)| (&**name, &**user))
    }

    /// All roles with their stored records, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &RoleRecord)> {
        let roles = self.roles.iter();
        roles.map(|(name, role)| (&**name, &role.record))
    }

    /// The names of all roles, sorted.
    pub fn role_names(&self) -> impl Iterator<Item = &str> {
        self.roles.keys().map(|name| &**name)
    }
}

/// Prints only the number of users and roles, to keep password hashes out of the output.
impl fmt::Debug for AuthStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthStore")
            .field("status", &self.status)
            .field("users", &self.users.len())
            .field("roles", &self.roles.len())
            .finish()
    }
}

fn scan_prefix<T: Message + Default>(
    read: &dyn Read,
    prefix: u8,
    visit: &mut dyn FnMut(&str, T),
) -> Result<(), Fault> {
    let mut scan = read.scan(Family::Meta, &[prefix], prefix_end(&[prefix]).as_deref())?;
    while let Some((key, row)) = scan.item() {
        visit(meta::decode_name(key)?, decode(key, row)?);
        scan.advance()?;
    }
    Ok(())
}

fn decode<T: Message + Default>(key: &[u8], row: &[u8]) -> Result<T, Fault> {
    T::decode(row).map_err(|error| corrupt(Family::Meta, key, &error.to_string()))
}

#[cfg(test)]
mod tests;
