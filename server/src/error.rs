//! The table of all API errors with their gRPC codes and texts.
//!
//! Clients compare codes and texts, so both must match etcd's byte for byte. Handlers return an
//! [`ApiError`]; errors of the crates `raft` and `storage` are converted here. Other modules write
//! a status text only for errors that aren't in etcd's table, such as protocol errors.

use parking_lot::Mutex;
use std::time::Instant;
use sternpost_auth::AuthError;
use sternpost_inspect::rules::describe;
use sternpost_proto::sternpostpb::LimitRule;
use sternpost_raft::{MembershipError, ProposeError, ReadIndexError};
use sternpost_storage::{Fault, ReadError, Rejection};
use tonic::{Code, Status};

/// Defines [`ApiError`] with its codes and texts.
macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident = $code:ident, $text:literal;)+) => {
        /// The reason why a request fails; one variant for each etcd error.
        // The table lists all of etcd's errors, including some that this server recognizes but
        // never returns.
        #[allow(dead_code, missing_docs)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ApiError { $($(#[$doc])* $name),+ }

        impl ApiError {
            /// All errors.
            const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The gRPC code.
            pub const fn code(self) -> Code {
                match self { $(Self::$name => Code::$code),+ }
            }

            /// The text that clients compare.
            pub const fn text(self) -> &'static str {
                match self { $(Self::$name => $text),+ }
            }
        }
    };
}

errors! {
    // etcd's errors, in the order of its table.
    EmptyKey = InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound = InvalidArgument, "etcdserver: key not found";
    ValueProvided = InvalidArgument, "etcdserver: value is provided";
    LeaseProvided = InvalidArgument, "etcdserver: lease is provided";
    TooManyOps = InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey = InvalidArgument, "etcdserver: duplicate key given in txn request";
    InvalidClientAPIVersion = InvalidArgument, "etcdserver: invalid client api version";
    InvalidSortOption = InvalidArgument, "etcdserver: invalid sort option";
    Compacted = OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRev = OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace = ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    LeaseNotFound = NotFound, "etcdserver: requested lease not found";
    LeaseExist = FailedPrecondition, "etcdserver: lease already exists";
    LeaseTTLTooLarge = OutOfRange, "etcdserver: too large lease TTL";
    WatchCanceled = Cancelled, "etcdserver: watch canceled";
    MemberExist = FailedPrecondition, "etcdserver: member ID already exist";
    PeerURLExist = FailedPrecondition, "etcdserver: Peer URLs already exists";
    MemberNotEnoughStarted = Unknown, "etcdserver: re-configuration failed due to not enough started members";
    MemberBadURLs = InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound = NotFound, "etcdserver: member not found";
    MemberNotLearner = FailedPrecondition, "etcdserver: can only promote a learner member";
    LearnerNotReady = FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners = FailedPrecondition, "etcdserver: too many learner members in cluster";
    ClusterIDMismatch = FailedPrecondition, "etcdserver: cluster ID mismatch";
    RequestTooLarge = InvalidArgument, "etcdserver: request is too large";
    RequestTooManyRequests = Unknown, "etcdserver: too many requests";
    RootUserNotExist = FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotExist = FailedPrecondition, "etcdserver: root user does not have root role";
    UserAlreadyExist = FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty = InvalidArgument, "etcdserver: user name is empty";
    UserNotFound = FailedPrecondition, "etcdserver: user name not found";
    RoleAlreadyExist = FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound = FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty = InvalidArgument, "etcdserver: role name is empty";
    AuthFailed = InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    PermissionNotGiven = InvalidArgument, "etcdserver: permission not given";
    PermissionDenied = PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted = FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted = FailedPrecondition, "etcdserver: permission is not granted to the role";
    AuthNotEnabled = FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken = Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthMgmt = InvalidArgument, "etcdserver: invalid auth management";
    AuthOldRevision = InvalidArgument, "etcdserver: revision of auth store is old";
    NoLeader = Unavailable, "etcdserver: no leader";
    NotLeader = FailedPrecondition, "etcdserver: not leader";
    LeaderChanged = Unavailable, "etcdserver: leader changed";
    NotCapable = FailedPrecondition, "etcdserver: not capable";
    Stopped = Unavailable, "etcdserver: server stopped";
    Timeout = Unavailable, "etcdserver: request timed out";
    TimeoutDueToLeaderFail = Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutDueToConnectionLost = Unavailable, "etcdserver: request timed out, possibly due to connection lost";
    TimeoutWaitAppliedIndex = Unavailable, "etcdserver: request timed out, waiting for the applied index took too long";
    Unhealthy = Unavailable, "etcdserver: unhealthy cluster";
    Corrupt = DataLoss, "etcdserver: corrupt cluster";
    NotSupportedForLearner = FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee = FailedPrecondition, "etcdserver: bad leader transferee";
    WrongDowngradeVersionFormat = InvalidArgument, "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTargetVersion = InvalidArgument, "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable = FailedPrecondition, "etcdserver: cluster version not found during downgrade";
    DowngradeInProcess = FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
    NoInflightDowngrade = FailedPrecondition, "etcdserver: no inflight downgrade job";
    Canceled = Cancelled, "etcdserver: request canceled";
    DeadlineExceeded = DeadlineExceeded, "etcdserver: context deadline exceeded";
    NotPrimaryLessor = Unknown, "not a primary lessor";
    TimeoutLeaderTransfer = Unknown, "etcdserver: request timed out, leader transfer took too long";
    NoPasswordUser = Unknown, "auth: authentication failed, password was given for no password user";
    VerifyOnlyKey = Unknown, "auth: token signing attempted with verify-only key";
    PasswordTooLong = Unknown, "bcrypt: password length exceeds 72 bytes";
    UnknownMethod = Unknown, "etcdserver: unknown method";
    ProposalDropped = Unknown, "raft proposal dropped";
    SessionExpired = Unknown, "mutex: session is expired";
    LeaderFieldMissing = Unknown, "\"leader\" field must be provided";
    ElectionNotLeader = Unknown, "election: not leader";
    ElectionNoLeader = Unknown, "election: no leader";
    StreamSortOrder = Unimplemented, "RangeStream does not support custom sort orders";
    StreamRevisionFilter = Unimplemented, "RangeStream does not support revision filters";
    ContextCanceled = Cancelled, "context canceled";
    ContextDeadlineExceeded = DeadlineExceeded, "context deadline exceeded";
    // Our own errors, for cases where etcd crashes or returns nothing (docs/reference/compat.md).
    UnknownAlarmAction = InvalidArgument, "etcdserver: unknown alarm action";
    UnknownAlarmType = InvalidArgument, "etcdserver: unknown alarm type";
    StorageFault = Internal, "etcdserver: stored data can't be read, see this member's log";
    ResponseTooLarge = ResourceExhausted, "etcdserver: the response is too large for the member's memory: request fewer keys, or raise --sternpost-memory-limit";
    TooManyLongKeys = ResourceExhausted, "etcdserver: the member's memory can't hold more long keys: compact and defragment, after deleting some if needed, or raise --sternpost-memory-limit";
    TooManyUsersAndRoles = ResourceExhausted, "etcdserver: the member's memory can't hold more or larger users and roles: delete some, revoke permissions, or raise --sternpost-memory-limit";
    TooManyLeases = ResourceExhausted, "etcdserver: the member's memory can't hold more leases: revoke some, let them expire, or raise --sternpost-memory-limit";
    TooManyConnections = Unavailable, "etcdserver: the member's memory can't hold more connections: use another member, close some, or raise --sternpost-memory-limit";
    NotWhileMixed = FailedPrecondition, "etcdserver: etcd members would apply this request differently, so it is refused until mixed mode has ended";
    PromoteAtLeader = FailedPrecondition, "etcdserver: the leader runs etcd, which accepts a forwarded promotion only with a token: send the request to the leader, or log in with a password";
    LearnerFirst = FailedPrecondition, "etcdserver: in mixed mode, a member that the quorum would depend on must be added as a learner";
    LimitsUnsupported = FailedPrecondition, "etcdserver: limits need feature level 2: upgrade all members, and remove --sternpost-keep-feature-level";
    LayeredRulesUnsupported = FailedPrecondition, "etcdserver: a second rule of this kind, client and prefix needs feature level 3: remove the first, or upgrade all members and remove --sternpost-keep-feature-level";
    TooManyRules = InvalidArgument, "etcdserver: the cluster has too many rules: remove some first";
    // After any other code, a Go client closes its watches instead of logging in again. Without
    // etcd's prefix, locks and elections keep the code.
    CredentialsRevoked = Unavailable, "the credentials of this call were revoked: log in again";
    // After this text, etcd's Go client repeats even a write, on its next endpoint.
    UseAnotherMember = Unavailable, "there is no connection available";
    UnexpectedAnswer = Internal, "etcdserver: the answer does not belong to the request";
}

impl ApiError {
    /// Recognizes the error in another member's response; `None` if it is not in the table.
    pub fn from_status(status: &Status) -> Option<Self> {
        let known = Self::ALL.iter().copied();
        known
            .into_iter()
            .find(|error| (error.code(), error.text()) == (status.code(), status.message()))
    }
}

/// Reasons for cancelling a watch. etcd sends them in `cancel_reason`, not as a gRPC status.
pub mod cancel_reason {
    /// `range_end` is set, but not greater than `key`.
    pub const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
    /// The client chose a watch ID that the stream already uses.
    pub const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
    /// `start_revision` is negative. etcd reports that as a compacted revision.
    pub const COMPACTED: &str = crate::error::ApiError::Compacted.text();

    /// The cancel reason for a caller that lacks memory or permission. For permissions, the text is a
    /// whole gRPC error, formatted as Go prints it.
    pub fn refused(error: crate::error::ApiError) -> &'static str {
        use crate::error::ApiError::{
            AuthOldRevision, CredentialsRevoked, InvalidAuthToken, UserEmpty,
        };
        match error {
            InvalidAuthToken | CredentialsRevoked => {
                "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
            }
            AuthOldRevision => {
                "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
            }
            UserEmpty => "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
            crate::error::ApiError::RequestTooManyRequests => error.text(),
            _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
        }
    }
}

impl ApiError {
    /// Whether a status was made from this error.
    pub fn is(self, status: &Status) -> bool {
        (status.code(), status.message()) == (self.code(), self.text())
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        Self::new(error.code(), error.text())
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::KeyNotFound => Self::KeyNotFound,
            Rejection::Compacted => Self::Compacted,
            Rejection::FutureRevision => Self::FutureRev,
            Rejection::LeaseNotFound => Self::LeaseNotFound,
            Rejection::LeaseExists => Self::LeaseExist,
            Rejection::NoSpace => Self::NoSpace,
            Rejection::Corrupt => Self::Corrupt,
            Rejection::RootUserNotExist => Self::RootUserNotExist,
            Rejection::RootRoleNotExist => Self::RootRoleNotExist,
            Rejection::UserAlreadyExist => Self::UserAlreadyExist,
            Rejection::UserEmpty => Self::UserEmpty,
            Rejection::UserNotFound => Self::UserNotFound,
            Rejection::RoleAlreadyExist => Self::RoleAlreadyExist,
            Rejection::RoleNotFound => Self::RoleNotFound,
            Rejection::RoleEmpty => Self::RoleEmpty,
            Rejection::PermissionNotGiven => Self::PermissionNotGiven,
            Rejection::PermissionDenied => Self::PermissionDenied,
            Rejection::RoleNotGranted => Self::RoleNotGranted,
            Rejection::PermissionNotGranted => Self::PermissionNotGranted,
            Rejection::InvalidAuthMgmt => Self::InvalidAuthMgmt,
            Rejection::AuthOldRevision => Self::AuthOldRevision,
            Rejection::NoPasswordUser => Self::NoPasswordUser,
            Rejection::AuthNotEnabled => Self::AuthNotEnabled,
            Rejection::TooManyRules => Self::TooManyRules,
            Rejection::AuthFailed => Self::AuthFailed,
            // This rejection is normally handled earlier, either by the code that forwards commands
            // to the leader or by the code that expires leases.
            Rejection::StaleProposal => Self::TimeoutDueToLeaderFail,
        }
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::InvalidToken => Self::InvalidAuthToken,
            AuthError::OldRevision => Self::AuthOldRevision,
            AuthError::Revoked => Self::CredentialsRevoked,
            AuthError::VerifyOnlyKey => Self::VerifyOnlyKey,
            AuthError::PasswordTooLong => Self::PasswordTooLong,
            AuthError::TooManyRequests => Self::RequestTooManyRequests,
            AuthError::Stopped => Self::Stopped,
        }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            // Every proposal waits for a leader first, so this error means that the leader was lost
            // just afterwards. In etcd, such a call times out.
            ProposeError::NoLeader => Self::Timeout,
            ProposeError::Overloaded => Self::RequestTooManyRequests,
            ProposeError::Stopped => Self::Stopped,
            ProposeError::OutcomeUnknown => Self::Timeout,
            // The decoder of requests has already refused a client's transaction of that depth.
            ProposeError::TooDeep => Self::TooManyOps,
        }
    }
}

impl From<ReadIndexError> for ApiError {
    fn from(error: ReadIndexError) -> Self {
        match error {
            ReadIndexError::NoLeader | ReadIndexError::TimedOut => Self::Timeout,
            ReadIndexError::LeaderChanged => Self::LeaderChanged,
            ReadIndexError::Stopped => Self::Stopped,
        }
    }
}

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NotLeader(_) => Self::NotLeader,
            MembershipError::Removed | MembershipError::NotFound => Self::MemberNotFound,
            MembershipError::Exists => Self::MemberExist,
            MembershipError::PeerUrlExists => Self::PeerURLExist,
            MembershipError::TooManyLearners => Self::TooManyLearners,
            MembershipError::NotLearner => Self::MemberNotLearner,
            MembershipError::LastVoter => Self::MemberNotEnoughStarted,
            MembershipError::LearnerFirst => Self::LearnerFirst,
            MembershipError::InFlight | MembershipError::OutcomeUnknown => Self::Timeout,
            MembershipError::Stopped => Self::Stopped,
        }
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Rejected(rejection) => rejection.into(),
            ReadError::Fault(fault) => fault.into(),
        }
    }
}

static LAST_STORAGE_FAULT: Mutex<Option<Instant>> = Mutex::new(None);

/// When a request last failed because stored data couldn't be read.
pub fn last_storage_fault() -> Option<Instant> {
    *LAST_STORAGE_FAULT.lock()
}

/// Records that a request fails because stored data can't be read, and returns its error.
pub fn storage_fault() -> ApiError {
    *LAST_STORAGE_FAULT.lock() = Some(Instant::now());
    ApiError::StorageFault
}

impl From<Fault> for ApiError {
    /// Logs the fault; the client only gets the generic [`ApiError::StorageFault`].
    fn from(fault: Fault) -> Self {
        tracing::error!(error = %fault, "storage: cannot read stored data; the request fails");
        storage_fault()
    }
}

/// The error for a request of more than `max` bytes, with grpc-go's text.
pub fn message_too_large(bytes: usize, max: usize) -> Status {
    let text = format!("grpc: received message larger than max ({bytes} vs. {max})");
    Status::resource_exhausted(text)
}

/// The error for a write that would grow a prefix beyond its quota.
pub fn quota_exceeded(rule: &LimitRule) -> Status {
    Status::resource_exhausted(format!(
        "etcdserver: the write would exceed the quota of {}",
        describe(rule)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const TABLE: &str = include_str!("../testdata/errors.tsv");

    /// The rows of etcd's table: name, gRPC code, text.
    fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
        TABLE.lines().skip(1).map(|line| {
            let columns: Vec<&str> = line.split('\t').collect();
            (columns[0], columns[3], columns[4])
        })
    }

    fn by_text() -> BTreeMap<&'static str, ApiError> {
        ApiError::ALL
            .iter()
            .map(|&error| (error.text(), error))
            .collect()
    }

    #[test]
    fn every_etcd_error_has_a_matching_variant() {
        let ours = by_text();
        for (name, code, text) in rows() {
            if code == "cancel_reason" || text.starts_with("grpc: received message larger") {
                continue;
            }
            let error = ours
                .get(text)
                .unwrap_or_else(|| panic!("{name}: no error has text {text:?}"));
            // Go spells `Canceled` with a single l.
            assert_eq!(
                format!("{:?}", error.code()).replace("Cancelled", "Canceled"),
                code,
                "{text}"
            );
            if let Some(short) = name.strip_prefix("ErrGRPC") {
                assert_eq!(format!("{error:?}"), short);
            }
        }
    }

    #[test]
    fn every_variant_is_an_etcd_error_or_a_listed_extension() {
        let table: Vec<&str> = rows().map(|row| row.2).collect();
        let own = [
            ApiError::UnknownAlarmAction,
            ApiError::UnknownAlarmType,
            ApiError::StorageFault,
            ApiError::ResponseTooLarge,
            ApiError::TooManyLongKeys,
            ApiError::TooManyUsersAndRoles,
            ApiError::TooManyLeases,
            ApiError::TooManyConnections,
            ApiError::NotWhileMixed,
            ApiError::PromoteAtLeader,
            ApiError::LearnerFirst,
            ApiError::LimitsUnsupported,
            ApiError::LayeredRulesUnsupported,
            ApiError::TooManyRules,
            ApiError::CredentialsRevoked,
            ApiError::UseAnotherMember,
            ApiError::UnexpectedAnswer,
        ];
        for error in ApiError::ALL {
            assert_ne!(
                table.contains(&error.text()),
                own.contains(error),
                "{error:?}"
            );
        }
        assert_eq!(
            by_text().len(),
            ApiError::ALL.len(),
            "two errors have the same text"
        );
    }

    #[test]
    fn cancel_reasons_are_in_the_table() {
        let reasons = [
            cancel_reason::EMPTY_RANGE,
            cancel_reason::DUPLICATE_ID,
            cancel_reason::COMPACTED,
        ];
        let of_table: Vec<&str> = rows()
            .filter(|row| row.1 == "cancel_reason")
            .map(|row| row.2)
            .collect();
        for reason in reasons {
            assert!(of_table.contains(&reason), "{reason}");
        }
    }

    #[test]
    fn oversized_message_error_matches_grpc_go() {
        let status = message_too_large(2_097_153, 2_097_152);
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(
            status.message(),
            "grpc: received message larger than max (2097153 vs. 2097152)"
        );
    }
}
