//! Applies changes to users, roles and the authentication status, following
//! etcd's rules. `authorize.rs` has already checked the caller's permissions.

use super::Response;
use crate::{
    auth::{AuthStore, ROOT, Role},
    error::{Fault, ReadError, Rejection},
    event::StateChange,
    ids::LogMark,
    mvcc::{digest::DigestRecord, write_txn::WriteTxn},
    schema::meta,
};
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use sternpost_proto::{
    etcdserverpb as pb,
    internal::{
        AuthChange, AuthStatusRecord, RoleRecord, UserAdd, UserChangePassword, UserRecord,
        auth_change::Change,
    },
};

/// Applies a change and increments the auth revision. Three changes have no effect: enabling
/// authentication when it is enabled, disabling it when it is disabled, and granting a role that
/// the user already has.
pub(super) fn change(
    txn: &mut WriteTxn<'_>,
    change: &AuthChange,
    mark: LogMark,
) -> Result<Response, ReadError> {
    let Some(change) = &change.change else {
        let detail = "the auth change is unknown to this version".to_owned();
        let index = mark.index;
        return Err(Fault::Entry { index, detail }.into());
    };
    let mut edit = Edit {
        txn,
        index: mark.index,
    };
    match change {
        Change::Enabled(true) => edit.enable(),
        Change::Enabled(false) => edit.disable(),
        Change::UserAdd(request) => edit.add_user(request),
        Change::UserDelete(request) => edit.delete_user(&request.name),
        Change::UserChangePassword(request) => edit.change_password(request),
        Change::UserGrantRole(request) => edit.grant_role(&request.user, &request.role),
        Change::UserRevokeRole(request) => edit.revoke_role(&request.name, &request.role),
        Change::RoleAdd(request) => edit.add_role(&request.name),
        Change::RoleDelete(request) => edit.delete_role(&request.role),
        Change::RoleGrantPermission(request) => edit.grant_permission(request),
        Change::RoleRevokePermission(request) => edit.revoke_permission(request),
    }?;
    Ok(Response::Empty)
}

/// Applies a change within the current entry. Every change also writes the auth status row, which
/// has the auth revision and the enabled flag.
struct Edit<'t, 'w> {
    txn: &'t mut WriteTxn<'w>,
    index: u64,
}

impl Edit<'_, '_> {
    fn enable(&mut self) -> Result<(), Rejection> {
        let auth = self.txn.auth();
        if auth.is_enabled() {
            return Ok(());
        }
        let root = auth.user(ROOT).ok_or(Rejection::RootUserNotExist)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(Rejection::RootRoleNotExist);
        }
        // Enabling authentication is the only change that doesn't increment the auth revision.
        self.put_status(AuthStatusRecord {
            enabled: true,
            enabled_index: self.index,
            ..auth.status
        });
        Ok(())
    }

    fn disable(&mut self) -> Result<(), Rejection> {
        let status = self.txn.auth().status;
        if status.enabled {
            self.put_status(AuthStatusRecord {
                enabled: false,
                revision: status.revision + 1,
                ..status
            });
        }
        Ok(())
    }

    fn add_user(&mut self, request: &UserAdd) -> Result<(), Rejection> {
        if request.name.is_empty() {
            return Err(Rejection::UserEmpty);
        }
        if self.txn.auth().user(&request.name).is_some() {
            return Err(Rejection::UserAlreadyExist);
        }
        let no_password = request.options.is_some_and(|options| options.no_password);
        let user = UserRecord {
            no_password,
            ..self.with_password(no_password, &request.password_hash)
        };
        self.put_user(&request.name, user);
        self.bump_revision();
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), Rejection> {
        if self.txn.auth().is_enabled() && name == ROOT {
            return Err(Rejection::InvalidAuthMgmt);
        }
        self.user(name)?;
        self.store().set_user(name, None);
        self.write(&meta::user(name), None);
        self.bump_revision();
        Ok(())
    }

    fn change_password(&mut self, request: &UserChangePassword) -> Result<(), Rejection> {
        let old = self.user(&request.name)?;
        let hash = match &request.password_hash {
            None if !old.no_password => return Err(Rejection::NoPasswordUser),
            hash => hash.as_deref().unwrap_or_default(),
        };
        let user = UserRecord {
            no_password: old.no_password,
            roles: old.roles.clone(),
            ..self.with_password(old.no_password, hash)
        };
        self.put_user(&request.name, user);
        self.bump_revision();
        Ok(())
    }

    /// The role `root` can be granted without being created first.
    fn grant_role(&mut self, name: &str, role: &str) -> Result<(), Rejection> {
        let mut user = UserRecord::clone(&*self.user(name)?);
        if role != ROOT {
            self.role(role)?;
        }
        if let Err(at) = user
            .roles
            .binary_search_by(|known| known.as_str().cmp(role))
        {
            user.roles.insert(at, role.to_owned());
            self.put_user(name, user);
            self.bump_revision();
        }
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), Rejection> {
        if self.txn.auth().is_enabled() && name == ROOT && role == ROOT {
            return Err(Rejection::InvalidAuthMgmt);
        }
        let user = self.user(name)?;
        let user = without_role(&user, role).ok_or(Rejection::RoleNotGranted)?;
        self.put_user(name, user);
        self.bump_revision();
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), Rejection> {
        if name.is_empty() {
            return Err(Rejection::RoleEmpty);
        }
        if self.role(name).is_ok() {
            return Err(Rejection::RoleAlreadyExist);
        }
        self.put_role(name, Role::new(RoleRecord::default()));
        self.bump_revision();
        Ok(())
    }

    /// Also revokes the role from all users, so that they don't inherit a later role with the same
    /// name.
    fn delete_role(&mut self, name: &str) -> Result<(), Rejection> {
        if self.txn.auth().is_enabled() && name == ROOT {
            return Err(Rejection::InvalidAuthMgmt);
        }
        self.role(name)?;
        self.store().set_role(name, None);
        self.write(&meta::role(name), None);
        for (user, record) in &self.txn.auth().users.clone() {
            if let Some(record) = without_role(record, name) {
                self.put_user(user, record);
            }
        }
        self.bump_revision();
        Ok(())
    }

    fn grant_permission(
        &mut self,
        request: &pb::AuthRoleGrantPermissionRequest,
    ) -> Result<(), Rejection> {
        let permission = request.perm.as_ref();
        let permission = permission.ok_or(Rejection::PermissionNotGiven)?;
        if !is_range(&permission.key, &permission.range_end) {
            return Err(Rejection::InvalidAuthMgmt);
        }
        let rules = self.txn.cluster().etcd_rules();
        let role = self.role(&request.name)?.with(permission, rules);
        self.put_role(&request.name, role);
        self.bump_revision();
        Ok(())
    }

    fn revoke_permission(
        &mut self,
        request: &pb::AuthRoleRevokePermissionRequest,
    ) -> Result<(), Rejection> {
        let role = self.role(&request.role)?;
        let role = role
            .without(&request.key, &request.range_end)
            .ok_or(Rejection::PermissionNotGranted)?;
        self.put_role(&request.role, role);
        self.bump_revision();
        Ok(())
    }

    fn user(&self, name: &str) -> Result<Arc<UserRecord>, Rejection> {
        let user = self.txn.auth().users.get(name);
        user.cloned().ok_or(Rejection::UserNotFound)
    }

    fn role(&self, name: &str) -> Result<Arc<Role>, Rejection> {
        let role = self.txn.auth().roles.get(name);
        role.cloned().ok_or(Rejection::RoleNotFound)
    }

    /// Returns a user record with the credentials that the current log entry
    /// sets. The hash is empty for a user without a password.
    fn with_password(&self, no_password: bool, hash: &[u8]) -> UserRecord {
        UserRecord {
            password_hash: if no_password {
                Bytes::new()
            } else {
                // Copy the hash. It may be a slice of a larger buffer, which a clone would keep
                // alive.
                Bytes::copy_from_slice(hash)
            },
            password_index: self.index,
            ..UserRecord::default()
        }
    }

    fn put_user(&mut self, name: &str, user: UserRecord) {
        self.write(&meta::user(name), Some(&user.encode_to_vec()));
        self.store().set_user(name, Some(user));
    }

    fn put_role(&mut self, name: &str, role: Role) {
        self.write(&meta::role(name), Some(&role.record.encode_to_vec()));
        self.store().set_role(name, Some(role));
    }

    /// Increments the auth revision.
    fn bump_revision(&mut self) {
        let status = self.txn.auth().status;
        let revision = status.revision + 1;
        self.put_status(AuthStatusRecord { revision, ..status });
    }

    fn put_status(&mut self, status: AuthStatusRecord) {
        self.write(meta::AUTH, Some(&status.encode_to_vec()));
        self.store().status = status;
        self.txn.changed(StateChange::Auth);
    }

    fn write(&mut self, key: &[u8], row: Option<&[u8]>) {
        let overlay = &mut self.txn.writer().overlay;
        match row {
            Some(row) => overlay.put_meta(key, row),
            None => overlay.delete_meta(key),
        }
        self.txn.digest(DigestRecord::Auth { key, row });
    }

    fn store(&mut self) -> &mut AuthStore {
        Arc::make_mut(&mut self.txn.writer().cluster.auth)
    }
}

/// Returns the user without `role`; `None` if the user doesn't have this role.
fn without_role(user: &UserRecord, role: &str) -> Option<UserRecord> {
    let at = user.roles.iter().position(|known| known == role)?;
    let mut user = user.clone();
    user.roles.remove(at);
    Some(user)
}

/// Whether the range is valid for a permission: a single key, a non-empty range, or an open-ended
/// range that starts at `key`.
fn is_range(key: &[u8], range_end: &[u8]) -> bool {
    !key.is_empty() && (range_end.is_empty() || range_end == b"\0" || key < range_end)
}
