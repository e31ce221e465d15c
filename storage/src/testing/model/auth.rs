//! The users and roles of the model. To check a permission, the ranges that the
//! user's permissions cover are subtracted from the requested range. The
//! request is permitted if nothing remains.

use super::{Model, users::Auth};
use crate::{
    apply::Response,
    error::Rejection,
    event::StateChange,
    ids::LeaseId,
    testing::auth::{Action, AuthSummary, Caller},
};
use sternpost_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{self as pb, request_op::Request},
    internal::{AuthChange, LeaseRevoke, Login, UserRecord, auth_change::Change},
};

/// A key range: the inclusive start and the exclusive end, if any.
type Span = (Vec<u8>, Option<Vec<u8>>);

impl Model {
    /// All users and roles.
    pub fn auth(&self) -> AuthSummary {
        let everything = Permission {
            perm_type: Type::Readwrite as i32,
            key: "".into(),
            range_end: "\0".into(),
        };
        let mut roles = self.auth.roles.clone();
        if let Some(root) = roles.get_mut("root") {
            *root = vec![everything];
        }
        AuthSummary {
            enabled: self.auth.enabled,
            revision: self.auth.revision,
            enabled_index: self.auth.enabled_index,
            users: self.auth.users.clone().into_iter().collect(),
            roles: roles.into_iter().collect(),
        }
    }

    /// Applies a `DigestBase` command, which resets the state digest in the real store. Afterwards,
    /// the entry at `index` counts as the entry that set all passwords and enabled authentication.
    pub(super) fn begin_digest(&mut self, index: u64, changes: &mut Vec<StateChange>) -> Response {
        if self.auth.revision > 1 {
            self.auth.enabled_index = index;
        }
        for user in self.auth.users.values_mut() {
            user.password_index = index;
        }
        changes.push(StateChange::Auth);
        Response::Empty
    }

    /// Applies the entry at `index`, in which the user `caller` changes users or roles.
    pub(super) fn change_auth(
        &mut self,
        caller: &Caller,
        change: &AuthChange,
        index: u64,
        changes: &mut Vec<StateChange>,
    ) -> Result<Response, Rejection> {
        self.may(caller, &Action::Admin)?;
        let change = change.change.as_ref();
        let change = change.expect("the model is given known changes only");
        let before = (self.auth.revision, self.auth.enabled);
        match change {
            Change::Enabled(true) if self.auth.enabled => {}
            Change::Enabled(true) => self.auth.enable(index)?,
            Change::Enabled(false) => {
                self.auth.revision += u64::from(self.auth.enabled);
                self.auth.enabled = false;
            }
            _ => self.auth.revision += u64::from(self.auth.change(change, index)?),
        }
        if before != (self.auth.revision, self.auth.enabled) {
            changes.push(StateChange::Auth);
        }
        Ok(Response::Empty)
    }

    /// Whether a user may perform an action.
    pub fn may(&self, caller: &Caller, right: &Action) -> Result<(), Rejection> {
        if matches!(right, Action::Current) {
            let old = caller.revision != 0 && caller.revision != self.auth.revision;
            return reject_if(old, Rejection::AuthOldRevision);
        }
        if !self.auth.enabled {
            return Ok(());
        }
        let root = self.auth.is_root(caller);
        match right {
            Action::Login => reject_if(caller.revision == 0, Rejection::UserEmpty),
            Action::Admin | Action::Current => root,
            Action::User(name) if *name == caller.user => Ok(()),
            Action::Role(name) if self.auth.has_role(&caller.user, name) => Ok(()),
            Action::User(_) | Action::Role(_) => root,
            Action::WriteLease(id) if root.is_err() => self.each_key(caller, *id, Type::Write),
            Action::ReadLease(id) if root.is_err() => self.each_key(caller, *id, Type::Read),
            Action::WriteLease(_) | Action::ReadLease(_) => Ok(()),
            Action::Range(key, range_end) => self.auth.keys(caller, Type::Read, key, range_end),
            Action::Put(put) => {
                self.auth.keys(caller, Type::Write, &put.key, b"")?;
                self.may(caller, &Action::WriteLease(put.lease))?;
                if put.prev_kv {
                    self.auth.keys(caller, Type::Read, &put.key, b"")
                } else {
                    Ok(())
                }
            }
            Action::DeleteRange(delete) => {
                let (key, range_end) = (&delete.key, &delete.range_end);
                self.auth.keys(caller, Type::Write, key, range_end)?;
                if delete.prev_kv {
                    self.auth.keys(caller, Type::Read, key, range_end)
                } else {
                    Ok(())
                }
            }
            Action::Txn(request) => self.may_txn(caller, request),
        }
    }

    /// Checks a lease revocation. An expiry must have been decided in the current term. Any other
    /// revocation needs write access to the keys of the lease.
    pub(super) fn check_revoke(
        &self,
        caller: &Caller,
        revoke: &LeaseRevoke,
        term: u64,
    ) -> Result<(), Rejection> {
        let expired = revoke.expired_in_term != 0;
        let stale = expired && revoke.expired_in_term != term;
        reject_if(stale, Rejection::StaleProposal)?;
        self.check_alarms(false)?;
        if expired {
            Ok(())
        } else {
            self.may(caller, &Action::WriteLease(revoke.id))
        }
    }

    /// Applies a login. Rejects it if the password has changed since the server verified it.
    pub(super) fn log_in(
        &self,
        login: &Login,
        index: u64,
        changes: &mut Vec<StateChange>,
    ) -> Result<Response, Rejection> {
        reject_if(!self.auth.enabled, Rejection::AuthNotEnabled)?;
        let user = self.auth.users.get(&login.user);
        let known = user.filter(|user| !user.no_password);
        let set_by = known.map(|user| user.password_index);
        reject_if(set_by != Some(login.password_index), Rejection::AuthFailed)?;
        changes.push(StateChange::LoggedIn(index));
        Ok(Response::Empty)
    }

    fn may_txn(&self, caller: &Caller, request: &pb::TxnRequest) -> Result<(), Rejection> {
        let compares = request.compare.iter();
        let compared =
            compares.map(|compare| Action::Range(compare.key.clone(), compare.range_end.clone()));
        let operations = request.success.iter().chain(&request.failure);
        let done = operations.map(|operation| match operation.request.clone() {
            Some(Request::RequestRange(range)) => Action::Range(range.key, range.range_end),
            Some(Request::RequestPut(put)) => Action::Put(put),
            Some(Request::RequestDeleteRange(delete)) => Action::DeleteRange(delete),
            Some(Request::RequestTxn(nested)) => Action::Txn(nested),
            None => Action::Txn(pb::TxnRequest::default()),
        });
        compared
            .chain(done)
            .try_for_each(|right| self.may(caller, &right))
    }

    fn each_key(&self, caller: &Caller, lease: i64, kind: Type) -> Result<(), Rejection> {
        // 0 means no lease. Looking it up would return all keys that have no lease.
        let keys = match lease {
            0 => Vec::new(),
            _ => self.lease_keys(LeaseId(lease)),
        };
        keys.iter()
            .try_for_each(|key| self.auth.keys(caller, kind, key, b""))
    }
}

impl Auth {
    fn enable(&mut self, index: u64) -> Result<(), Rejection> {
        let exists = self.users.contains_key("root");
        reject_if(!exists, Rejection::RootUserNotExist)?;
        let has_role = self.has_role("root", "root");
        reject_if(!has_role, Rejection::RootRoleNotExist)?;
        (self.enabled, self.enabled_index) = (true, index);
        Ok(())
    }

    /// Applies a change. Returns whether it had an effect.
    fn change(&mut self, change: &Change, index: u64) -> Result<bool, Rejection> {
        let user_missing = |user: &str| !self.users.contains_key(user);
        let role_missing = |role: &str| !self.roles.contains_key(role);
        let is_protected = |name: &str| self.enabled && name == "root";
        match change {
            Change::Enabled(_) => unreachable!("handled apart"),
            Change::UserAdd(add) => {
                reject_if(add.name.is_empty(), Rejection::UserEmpty)?;
                reject_if(!user_missing(&add.name), Rejection::UserAlreadyExist)?;
                let mut user = UserRecord {
                    no_password: add.options.unwrap_or_default().no_password,
                    ..Default::default()
                };
                set_password(&mut user, &add.password_hash, index);
                self.users.insert(add.name.clone(), user);
            }
            Change::UserDelete(delete) => {
                reject_if(is_protected(&delete.name), Rejection::InvalidAuthMgmt)?;
                let gone = self.users.remove(&delete.name);
                gone.ok_or(Rejection::UserNotFound)?;
            }
            Change::UserChangePassword(change) => {
                let user = self.users.get_mut(&change.name);
                let user = user.ok_or(Rejection::UserNotFound)?;
                let unreadable = change.password_hash.is_none() && !user.no_password;
                reject_if(unreadable, Rejection::NoPasswordUser)?;
                set_password(
                    user,
                    &change.password_hash.clone().unwrap_or_default(),
                    index,
                );
            }
            Change::UserGrantRole(grant) => {
                reject_if(user_missing(&grant.user), Rejection::UserNotFound)?;
                let missing = grant.role != "root" && role_missing(&grant.role);
                reject_if(missing, Rejection::RoleNotFound)?;
                if self.has_role(&grant.user, &grant.role) {
                    return Ok(false);
                }
                let user = self.users.entry(grant.user.clone()).or_default();
                user.roles.push(grant.role.clone());
                user.roles.sort();
            }
            Change::UserRevokeRole(revoke) => {
                let needed = is_protected(&revoke.name) && revoke.role == "root";
                reject_if(needed, Rejection::InvalidAuthMgmt)?;
                reject_if(user_missing(&revoke.name), Rejection::UserNotFound)?;
                let has = self.has_role(&revoke.name, &revoke.role);
                reject_if(!has, Rejection::RoleNotGranted)?;
                let user = self.users.entry(revoke.name.clone()).or_default();
                user.roles.retain(|role| *role != revoke.role);
            }
            _ => self.change_role(change)?,
        }
        Ok(true)
    }

    fn change_role(&mut self, change: &Change) -> Result<(), Rejection> {
        match change {
            Change::RoleAdd(add) => {
                reject_if(add.name.is_empty(), Rejection::RoleEmpty)?;
                let exists = self.roles.contains_key(&add.name);
                reject_if(exists, Rejection::RoleAlreadyExist)?;
                self.roles.insert(add.name.clone(), Vec::new());
            }
            Change::RoleDelete(delete) => {
                let needed = self.enabled && delete.role == "root";
                reject_if(needed, Rejection::InvalidAuthMgmt)?;
                let gone = self.roles.remove(&delete.role);
                gone.ok_or(Rejection::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.retain(|role| *role != delete.role);
                }
            }
            Change::RoleGrantPermission(grant) => {
                let new = grant.perm.clone().ok_or(Rejection::PermissionNotGiven)?;
                let end = &new.range_end[..];
                let empty =
                    new.key.is_empty() || !(matches!(end, b"" | b"\0") || *end > new.key[..]);
                reject_if(empty, Rejection::InvalidAuthMgmt)?;
                let all = self.roles.get_mut(&grant.name);
                let all = all.ok_or(Rejection::RoleNotFound)?;
                match all.iter_mut().find(|known| known.key == new.key) {
                    Some(first) if first.range_end == new.range_end => *first = new,
                    _ => all.push(new),
                }
                // The sort is stable, so permissions with the same key stay in the order in which
                // they were added.
                all.sort_by(|a, b| a.key.cmp(&b.key));
            }
            Change::RoleRevokePermission(revoke) => {
                let all = self.roles.get_mut(&revoke.role);
                let all = all.ok_or(Rejection::RoleNotFound)?;
                let before = all.len();
                all.retain(|known| {
                    (&known.key, &known.range_end) != (&revoke.key, &revoke.range_end)
                });
                reject_if(all.len() == before, Rejection::PermissionNotGranted)?;
            }
            _ => unreachable!("changes to users are handled separately"),
        }
        Ok(())
    }

    fn has_role(&self, user: &str, role: &str) -> bool {
        let user = self.users.get(user);
        user.is_some_and(|user| user.roles.iter().any(|known| known == role))
    }

    fn is_root(&self, caller: &Caller) -> Result<(), Rejection> {
        reject_if(caller.user.is_empty(), Rejection::UserEmpty)?;
        reject_if(
            !self.users.contains_key(&caller.user),
            Rejection::UserNotFound,
        )?;
        reject_if(
            !self.has_role(&caller.user, "root"),
            Rejection::PermissionDenied,
        )
    }

    fn keys(
        &self,
        caller: &Caller,
        kind: Type,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), Rejection> {
        reject_if(caller.revision == 0, Rejection::UserEmpty)?;
        reject_if(caller.revision < self.revision, Rejection::AuthOldRevision)?;
        if self.has_role(&caller.user, "root") {
            return Ok(());
        }
        let user = self.users.get(&caller.user);
        let roles = user.ok_or(Rejection::PermissionDenied)?.roles.iter();
        let kinds = [kind as i32, Type::Readwrite as i32];
        let mut left = vec![span(key, range_end)];
        // An empty range contains no key, so check the range's start key instead.
        if left[0].1.as_ref().is_some_and(|until| *until <= left[0].0) {
            left = vec![span(key, b"")];
        }
        for permission in roles.flat_map(|role| &self.roles[role]) {
            if kinds.contains(&permission.perm_type) {
                let covered = span(&permission.key, &permission.range_end);
                left = left
                    .into_iter()
                    .flat_map(|span| subtract(span, &covered))
                    .collect();
            }
        }
        reject_if(!left.is_empty(), Rejection::PermissionDenied)
    }
}

fn span(key: &[u8], range_end: &[u8]) -> Span {
    let until = match range_end {
        b"" => Some([key, b"\0"].concat()),
        b"\0" => None,
        _ => Some(range_end.to_vec()),
    };
    (key.to_vec(), until)
}

/// Returns the parts of a span that `covered` doesn't cover.
fn subtract((from, until): Span, covered: &Span) -> Vec<Span> {
    let ends_before =
        |end: &Option<Vec<u8>>, key: &Vec<u8>| end.as_ref().is_some_and(|end| end <= key);
    if ends_before(&until, &covered.0) || ends_before(&covered.1, &from) {
        return vec![(from, until)];
    }
    let mut left = Vec::new();
    if from < covered.0 {
        left.push((from, Some(covered.0.clone())));
    }
    if let Some(end) = &covered.1
        && until.as_ref().is_none_or(|until| end < until)
    {
        left.push((end.clone(), until));
    }
    left
}

/// A user without a password gets an empty hash.
fn set_password(user: &mut UserRecord, hash: &bytes::Bytes, index: u64) {
    user.password_index = index;
    user.password_hash = if user.no_password {
        Default::default()
    } else {
        hash.clone()
    };
}

fn reject_if(refused: bool, rejection: Rejection) -> Result<(), Rejection> {
    if refused { Err(rejection) } else { Ok(()) }
}
