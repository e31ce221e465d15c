//! Errors of authentication. The server maps each to one of etcd's errors.

/// Why a token or a password operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthError {
    /// The token is unknown, expired, revoked or wrongly signed.
    InvalidToken,
    /// The JWT is from before a change of its user's password, or may be.
    OldRevision,
    /// The credential was valid when its call began, but isn't any more.
    Revoked,
    /// This member has only the public JWT key, so it can't issue tokens.
    VerifyOnlyKey,
    /// The password is longer than bcrypt supports.
    PasswordTooLong,
    /// The queue of the password threads is full.
    TooManyRequests,
    /// The password threads have stopped.
    Stopped,
}
