//! Runs command line tools and collects their output.

use crate::binaries::{self, Kind};
use std::path::Path;
use std::process::{Command, Stdio};

/// The output of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolOutput {
    /// The exit code; -1 for a signal.
    pub code: i32,
    /// Standard output.
    pub answer: String,
    /// Standard error.
    pub errors: String,
}

/// Runs the offline tool of a server: `sternpost` or `etcdutl`.
///
/// # Panics
/// When the program can't be started.
#[must_use]
pub fn tool(kind: Kind, words: &[&str]) -> ToolOutput {
    let program = match kind {
        Kind::Sternpost => binaries::sternpost(),
        Kind::Etcd => binaries::etcdutl(),
    };
    run(&program, words)
}

/// Runs a program until it exits.
///
/// # Panics
/// When the program can't be started.
#[must_use]
pub fn run(program: &Path, words: &[&str]) -> ToolOutput {
    run_with(program, words, &[])
}

/// Like [`run`], with these environment variables.
///
/// # Panics
/// When the program can't be started.
#[must_use]
pub fn run_with(program: &Path, words: &[&str], variables: &[(&str, String)]) -> ToolOutput {
    let output = Command::new(program)
        .args(words)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .output()
        .expect("the program is built");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    ToolOutput {
        code: output.status.code().unwrap_or(-1),
        answer: text(output.stdout),
        errors: text(output.stderr),
    }
}

/// Runs the offline tool and returns its standard output.
///
/// # Panics
/// When the command fails.
#[must_use]
pub fn answer(kind: Kind, words: &[&str]) -> String {
    let output = tool(kind, words);
    assert_eq!(output.code, 0, "{words:?}: {}", output.errors);
    output.answer
}
