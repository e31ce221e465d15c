//! Permission checks: etcd's rules for each type of request, used by the apply code and by readers.

use super::{AuthStore, ROOT, merged::SEPARATE_ROLES_MAX, ranges::cover, role};
use crate::{
    backend::Read,
    cluster::ClusterState,
    error::{ReadError, Rejection},
    etcd_rules::EtcdRules,
    ids::LeaseId,
    lease,
    span::KeySpan,
};
use sternpost_proto::{
    authpb::permission::Type,
    etcdserverpb::{self as pb, request_op::Request},
    internal::UserRecord,
};

/// The authenticated user who sends a request. The default is an unauthenticated caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuthInfo<'a> {
    /// The name of the user.
    pub user: &'a str,
    /// The auth revision at which the user was authenticated; 0 if unauthenticated.
    pub revision: u64,
}

/// The permissions of a user at one point in time. While authentication is
/// disabled, everything is permitted.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    auth: &'a AuthStore,
    /// Used to read the keys attached to a lease.
    read: &'a dyn Read,
    caller: AuthInfo<'a>,
    etcd_rules: Option<EtcdRules>,
}

impl<'a> Rights<'a> {
    /// Creates the permissions of `caller`. `cluster` and `read` must show the store at the same
    /// point in time.
    pub(crate) fn new(cluster: &'a ClusterState, read: &'a dyn Read, caller: AuthInfo<'a>) -> Self {
        Self {
            auth: &cluster.auth,
            read,
            caller,
            etcd_rules: cluster.etcd_rules(),
        }
    }

    /// Checks a request that every authenticated user may make: granting a
    /// lease, or reading members, status or alarms. Must also be called before
    /// [`Self::write_lease`] and [`Self::read_lease`].
    pub fn login(&self) -> Result<(), Rejection> {
        if self.auth.is_enabled() && self.caller.revision == 0 {
            Err(Rejection::UserEmpty)
        } else {
            Ok(())
        }
    }

    /// Checks a request that needs the role `root`. As in etcd, an old auth revision is accepted.
    pub fn admin(&self) -> Result<(), Rejection> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        if self.caller.user.is_empty() {
            return Err(Rejection::UserEmpty);
        }
        match self.auth.user(self.caller.user) {
            None => Err(Rejection::UserNotFound),
            Some(user) if !has_role(user, ROOT) => Err(Rejection::PermissionDenied),
            Some(_) => Ok(()),
        }
    }

    /// Checks a read or a watch of a key range.
    pub fn range(&self, key: &[u8], range_end: &[u8]) -> Result<(), Rejection> {
        self.keys(Type::Read, key, range_end)
    }

    /// Checks a put. The user needs write access to the key, and also read access if the put
    /// requests the previous value. If the put has a lease, the user needs write access to all keys
    /// of that lease, because a user who attaches a key must be able to revoke the lease.
    pub fn put(&self, request: &pb::PutRequest) -> Result<(), ReadError> {
        self.keys(Type::Write, &request.key, &[])?;
        if request.prev_kv {
            self.keys(Type::Read, &request.key, &[])?;
        }
        match request.lease {
            0 => Ok(()),
            id => self.write_lease(LeaseId(id)),
        }
    }

    /// Checks a delete: write access to the keys, and read access if their
    /// previous values are requested.
    pub fn delete_range(&self, request: &pb::DeleteRangeRequest) -> Result<(), Rejection> {
        self.keys(Type::Write, &request.key, &request.range_end)?;
        if request.prev_kv {
            self.keys(Type::Read, &request.key, &request.range_end)
        } else {
            Ok(())
        }
    }

    /// Checks a transaction: all comparisons and all operations of both
    /// branches, at any depth. An empty transaction is allowed without
    /// authentication.
    pub fn txn(&self, request: &pb::TxnRequest) -> Result<(), ReadError> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        // Use a stack instead of recursion, because clients control the nesting depth.
        let mut open = vec![request];
        while let Some(txn) = open.pop() {
            for compare in &txn.compare {
                self.keys(Type::Read, &compare.key, &compare.range_end)?;
            }
            for operation in txn.success.iter().chain(&txn.failure) {
                match &operation.request {
                    Some(Request::RequestRange(range)) => {
                        self.keys(Type::Read, &range.key, &range.range_end)?;
                    }
                    Some(Request::RequestPut(put)) => self.put(put)?,
                    Some(Request::RequestDeleteRange(delete)) => self.delete_range(delete)?,
                    Some(Request::RequestTxn(nested)) => open.push(nested),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Checks write access to all keys of a lease. A user needs this access to revoke the lease, to
    /// renew it, or to attach a key to it. Succeeds if the lease doesn't exist.
    pub fn write_lease(&self, id: LeaseId) -> Result<(), ReadError> {
        self.lease(Type::Write, id)
    }

    /// Checks read access to all keys of a lease. A user needs this access to list the lease's
    /// keys, and to list the lease itself.
    pub fn read_lease(&self, id: LeaseId) -> Result<(), ReadError> {
        self.lease(Type::Read, id)
    }

    /// Checks a request to read a user. Users may read their own record, and `root` may read any.
    pub fn user(&self, name: &str) -> Result<(), Rejection> {
        match self.admin() {
            Err(_) if name == self.caller.user => Ok(()),
            answer => answer,
        }
    }

    /// Checks a request to read a role. Users may read their own roles, and `root` may read any.
    pub fn role(&self, name: &str) -> Result<(), Rejection> {
        let has_it = |user| has_role(user, name);
        match self.admin() {
            Err(_) if self.auth.user(self.caller.user).is_some_and(has_it) => Ok(()),
            answer => answer,
        }
    }

    /// Checks the auth revision after this member has executed a Range or a read-only Txn. As in
    /// etcd, the request is rejected if the token's auth revision differs from the store's, even if
    /// the token's is newer.
    pub fn check_auth_revision(&self) -> Result<(), Rejection> {
        match self.caller.revision {
            0 => Ok(()),
            revision if revision == self.auth.revision() => Ok(()),
            _ => Err(Rejection::AuthOldRevision),
        }
    }

    fn keys(&self, kind: Type, key: &[u8], range_end: &[u8]) -> Result<(), Rejection> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        if self.caller.revision == 0 {
            return Err(Rejection::UserEmpty);
        }
        if self.caller.revision < self.auth.revision() {
            return Err(Rejection::AuthOldRevision);
        }
        let Some(user) = self.auth.user(self.caller.user) else {
            return Err(Rejection::PermissionDenied);
        };
        if let Some(rules) = self.etcd_rules
            && KeySpan::new(key, range_end).is_empty()
            && !has_role(user, ROOT)
        {
            let roles = user
                .roles
                .iter()
                .filter_map(|it| self.auth.roles.get(&**it));
            let spans = roles.flat_map(|it| role::spans(&it.record, kind));
            let tree = self.auth.merged.tree(self.caller.user, kind, spans, rules);
            return (tree.permits(key, range_end))
                .then_some(())
                .ok_or(Rejection::PermissionDenied);
        }
        let span = KeySpan::new(key, range_end);
        (has_role(user, ROOT) || self.roles_cover(user, kind, span))
            .then_some(())
            .ok_or(Rejection::PermissionDenied)
    }

    fn roles_cover(&self, user: &UserRecord, kind: Type, span: KeySpan<'_>) -> bool {
        let roles = user.roles.iter();
        let ranges = roles
            .filter_map(|role| self.auth.roles.get(&**role))
            .map(|role| match kind {
                Type::Write => &role.write,
                _ => &role.read,
            });
        if user.roles.len() > SEPARATE_ROLES_MAX
            && let Some(merged) = self.auth.merged.get(self.caller.user, kind, ranges.clone())
        {
            return cover([&*merged].into_iter(), span);
        }
        cover(ranges, span)
    }

    fn lease(&self, kind: Type, id: LeaseId) -> Result<(), ReadError> {
        if self.admin().is_ok() {
            return Ok(());
        }
        lease::each_key(self.read, id, &mut |key| {
            self.keys(kind, key, &[]).map_err(ReadError::from)
        })
    }
}

fn has_role(user: &UserRecord, name: &str) -> bool {
    user.roles
        .binary_search_by(|role| role.as_str().cmp(name))
        .is_ok()
}
