//! The two kinds of failure.
//!
//! A [`Rejection`] is a response to the client, and every member computes the same rejection for
//! the same entry. A [`Fault`] is an I/O error, damaged data or a broken invariant. It terminates
//! the process, because continuing could let the members diverge.

use thiserror::Error;

/// Tells the operator how to recover from a corrupt store.
pub const ADVICE: &str = "Put the original files back, or run `sternpost check DATA-DIR`, which \
    prints the commands that replace or restore this member";

/// The reason for rejecting a request, with one variant per etcd error.
/// `server/src/error.rs` maps them to etcd's error codes and messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Rejection {
    /// A put sets `ignore_value` or `ignore_lease`, but the key does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// The revision is older than the last compaction.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is newer than the current one.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// A lease with this ID already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// The NOSPACE alarm is active.
    #[error("database space exceeded")]
    NoSpace,
    /// The CORRUPT alarm is active.
    #[error("corrupt cluster")]
    Corrupt,
    /// Authentication can't be enabled without the user `root`.
    #[error("root user does not exist")]
    RootUserNotExist,
    /// Authentication can't be enabled while the user `root` lacks the role `root`.
    #[error("root user does not have root role")]
    RootRoleNotExist,
    /// A user with this name already exists.
    #[error("user name already exists")]
    UserAlreadyExist,
    /// The name of a user is empty, or the caller is not authenticated.
    #[error("user name is empty")]
    UserEmpty,
    /// The user does not exist.
    #[error("user name not found")]
    UserNotFound,
    /// A role with this name already exists.
    #[error("role name already exists")]
    RoleAlreadyExist,
    /// The role does not exist.
    #[error("role name not found")]
    RoleNotFound,
    /// The name of a role is empty.
    #[error("role name is empty")]
    RoleEmpty,
    /// A request to grant a permission doesn't specify the permission.
    #[error("permission not given")]
    PermissionNotGiven,
    /// The user lacks a permission.
    #[error("permission denied")]
    PermissionDenied,
    /// The user does not have the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role has no permission for exactly this range.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// Either a permission has an invalid range, or the change would remove the user `root` or its
    /// role `root` while authentication is enabled.
    #[error("invalid auth management")]
    InvalidAuthMgmt,
    /// Users or roles have changed since the permissions were checked.
    #[error("revision of auth store is old")]
    AuthOldRevision,
    /// Authentication is disabled, so users can't log in.
    #[error("authentication is not enabled")]
    AuthNotEnabled,
    /// The user does not exist, or the password has changed.
    #[error("authentication failed")]
    AuthFailed,
    /// The password hash in the request can't be decoded.
    #[error("password was given for no password user")]
    NoPasswordUser,
    /// The change would leave more than [`crate::limits::RULES_MAX`] rules.
    #[error("too many rules")]
    TooManyRules,
    /// The command is only valid in a specific raft term, but it was appended to the log in a
    /// different term. Clients never get this error.
    #[error("proposed in another term")]
    StaleProposal,
}

/// A failure that stops the node. The message names the affected file, key or entry.
#[derive(Debug, Error)]
pub enum Fault {
    /// The storage engine failed.
    #[error("storage engine: {0}")]
    Backend(String),
    /// The storage engine has found damage in its files.
    #[error("storage engine: {0}. {ADVICE}")]
    DamagedFiles(String),
    /// A file of the store is missing, although its data files exist.
    #[error("corrupt data in {path}: file is missing, but {existing} exists. {ADVICE}")]
    MissingFile {
        /// The missing file.
        path: String,
        /// The name of a data file.
        existing: String,
    },
    /// The disk is full. Nothing was changed, so the operation can be retried.
    #[error("storage engine: {0}. Free space on this disk; acknowledged data is safe")]
    DiskFull(String),
    /// Stored data is damaged.
    #[error("corrupt data in {place}: {detail}")]
    Corrupt {
        /// The location of the damage: a column family and a key, or a file and an offset.
        place: String,
        /// A description of the damage.
        detail: String,
    },
    /// The data has a newer format than this version supports.
    #[error("data has format {found}, this version reads up to {supported}")]
    Format {
        /// The format of the data.
        found: u32,
        /// The newest format that this version supports.
        supported: u32,
    },
    /// The cluster uses commands of a later version.
    #[error(
        "the cluster has feature level {found}, but this version supports up to {supported}: run a newer version"
    )]
    FeatureLevel {
        /// The cluster's level.
        found: u32,
        /// The newest level that this version supports.
        supported: u32,
    },
    /// This version can't apply a log entry.
    #[error("log entry {index}: {detail}")]
    Entry {
        /// The index of the entry.
        index: u64,
        /// The reason.
        detail: String,
    },
}

/// The reason why a read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The request is rejected.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The data can't be read.
    #[error(transparent)]
    Fault(#[from] Fault),
}
