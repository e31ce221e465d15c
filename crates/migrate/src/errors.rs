//! Migration errors, classified by how the migration recovers from them.

use sternpost_storage::Fault;
use tonic::{Code, Status};

/// The reason why a step failed. The text is one sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub enum MigrateError {
    /// Changes were missed and can't be read any more: the copy has to start again.
    Missed(String),
    /// The source is temporarily unreachable.
    Unreachable(String),
    /// The error is permanent.
    Fatal(String),
}

impl MigrateError {
    /// The error text.
    pub fn text(&self) -> &str {
        match self {
            Self::Missed(text) | Self::Unreachable(text) | Self::Fatal(text) => text,
        }
    }
}

impl From<Status> for MigrateError {
    fn from(status: Status) -> Self {
        let text = format!("the source refused a request: {}", status.message());
        match status.code() {
            _ if is_transient(&status) => {
                Self::Unreachable(format!("the source does not answer: {}", status.message()))
            }
            Code::PermissionDenied => Self::Fatal(format!(
                "{text}: a copy has to read everything, so --user must have the role root"
            )),
            _ if needs_login(&status) => Self::Fatal(format!(
                "{text}: use --user and --password to log in as a user with the role root"
            )),
            _ => Self::Fatal(text),
        }
    }
}

impl From<Fault> for MigrateError {
    fn from(fault: Fault) -> Self {
        Self::Fatal(fault.to_string())
    }
}

impl From<anyhow::Error> for MigrateError {
    fn from(error: anyhow::Error) -> Self {
        Self::Fatal(error.to_string())
    }
}

/// Whether the request may succeed later, or on another member.
pub fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
            | Code::ResourceExhausted
            | Code::Aborted
    )
}

/// Whether the request may succeed with a new auth token.
pub fn needs_login(status: &Status) -> bool {
    let texts = [
        "user name is empty",
        "invalid auth token",
        "revision of auth store is old",
    ];
    texts.iter().any(|text| status.message().contains(text))
}
