//! The kinds of requests and commands, as used in metric labels.

use sternpost_proto::internal::{auth_change::Change, command::Verb};

/// Declares the kinds. Their names are the labels, as in etcd.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// The kind of a request or command.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RequestKind { $($(#[$doc])* $name),+ }

        /// The labels, in the order of the enum.
        pub const KINDS: [&str; [$(RequestKind::$name),+].len()] = [$(stringify!($name)),+];
    };
}

kinds! {
    /// A range.
    Range,
    /// A transaction of ranges only.
    ReadonlyTxn,
    /// A put.
    Put,
    /// A delete of a range.
    DeleteRange,
    /// A transaction that may write.
    Txn,
    /// A compaction.
    Compaction,
    /// A grant of a lease.
    LeaseGrant,
    /// A revocation of a lease.
    LeaseRevoke,
    /// A checkpoint of the remaining TTLs of leases.
    LeaseCheckpoint,
    /// An alarm, raised or disarmed.
    Alarm,
    /// An update of a member's name and client URLs.
    ClusterMemberAttrSet,
    /// An update of the cluster version.
    ClusterVersionSet,
    /// A downgrade, enabled or cancelled.
    DowngradeInfoSet,
    /// Authentication enabled.
    AuthEnable,
    /// Authentication disabled.
    AuthDisable,
    /// A login.
    Authenticate,
    /// A new user.
    AuthUserAdd,
    /// A deleted user.
    AuthUserDelete,
    /// A new password.
    AuthUserChangePassword,
    /// A role granted to a user.
    AuthUserGrantRole,
    /// A role revoked from a user.
    AuthUserRevokeRole,
    /// A new role.
    AuthRoleAdd,
    /// A deleted role.
    AuthRoleDelete,
    /// A permission granted to a role.
    AuthRoleGrantPermission,
    /// A permission revoked from a role.
    AuthRoleRevokePermission,
    /// A query of the authentication status.
    AuthStatus,
    /// A query of a user.
    AuthUserGet,
    /// A list of all users.
    AuthUserList,
    /// A query of a role.
    AuthRoleGet,
    /// A list of all roles.
    AuthRoleList,
    /// A change of the rules that limit clients and prefixes.
    LimitChange,
}

impl RequestKind {
    /// The kind of a command.
    pub fn of(verb: &Verb) -> Self {
        match verb {
            Verb::Put(_) => Self::Put,
            Verb::DeleteRange(_) => Self::DeleteRange,
            Verb::Txn(_) => Self::Txn,
            Verb::Compaction(_) => Self::Compaction,
            Verb::LeaseGrant(_) => Self::LeaseGrant,
            Verb::LeaseRevoke(_) => Self::LeaseRevoke,
            Verb::LeaseCheckpoints(_) => Self::LeaseCheckpoint,
            Verb::Alarm(_) => Self::Alarm,
            Verb::MemberAttributes(_) => Self::ClusterMemberAttrSet,
            // etcd has no label for the last two, which also concern the whole cluster.
            Verb::ClusterVersion(_) | Verb::DigestBase(_) | Verb::RaiseRevision(_) => {
                Self::ClusterVersionSet
            }
            Verb::Downgrade(_) => Self::DowngradeInfoSet,
            Verb::Limits(_) => Self::LimitChange,
            Verb::Login(_) => Self::Authenticate,
            Verb::Auth(auth) => match &auth.change {
                Some(Change::Enabled(true)) => Self::AuthEnable,
                None | Some(Change::Enabled(false)) => Self::AuthDisable,
                Some(Change::UserAdd(_)) => Self::AuthUserAdd,
                Some(Change::UserDelete(_)) => Self::AuthUserDelete,
                Some(Change::UserChangePassword(_)) => Self::AuthUserChangePassword,
                Some(Change::UserGrantRole(_)) => Self::AuthUserGrantRole,
                Some(Change::UserRevokeRole(_)) => Self::AuthUserRevokeRole,
                Some(Change::RoleAdd(_)) => Self::AuthRoleAdd,
                Some(Change::RoleDelete(_)) => Self::AuthRoleDelete,
                Some(Change::RoleGrantPermission(_)) => Self::AuthRoleGrantPermission,
                Some(Change::RoleRevokePermission(_)) => Self::AuthRoleRevokePermission,
            },
        }
    }
}
