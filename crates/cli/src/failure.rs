//! How commands fail: the text on stderr and the exit code.

/// The reason why a command failed.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// Invalid or contradictory arguments.
    Arguments(String),
    /// The result can't be printed in the format that `--write-out` names.
    Format(String),
    /// The operation failed or was interrupted.
    Work(String),
    /// `doctor` has found problems. The text is its regular output.
    Findings(String),
}

impl Failure {
    /// A failure of the operation.
    pub fn work(error: anyhow::Error) -> Self {
        Self::Work(error.to_string())
    }

    /// A failure because of the arguments.
    pub fn arguments(error: anyhow::Error) -> Self {
        Self::Arguments(error.to_string())
    }

    /// The exit code, matching etcd's tools.
    pub fn code(&self) -> i32 {
        match self {
            Self::Arguments(_) => 128,
            Self::Format(_) => 4,
            Self::Work(_) | Self::Findings(_) => 1,
        }
    }

    /// The text that follows `Error: `.
    pub fn text(&self) -> &str {
        match self {
            Self::Arguments(text)
            | Self::Format(text)
            | Self::Work(text)
            | Self::Findings(text) => text,
        }
    }
}
