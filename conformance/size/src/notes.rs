//! Reports what a passing test would otherwise hide: skips, repeated attempts and seeds.
//!
//! Rust's test runners know none of these, so `scripts/nextest.sh` collects them in the file that
//! `STERNPOST_NOTES` names. Each line has the form `KIND TEST: TEXT`.

use crate::variable;
use std::fs::File;
use std::io::{self, Write as _};

/// Reports that the calling test, or a part of it, can't run here. `why` names what is missing.
///
/// # Panics
/// When `STERNPOST_NO_SKIPS=1` is set, as in CI, or the skip can't be reported.
pub fn skip(why: &str) {
    let forbidden = variable("STERNPOST_NO_SKIPS").is_some_and(|value| value == "1");
    assert!(!forbidden, "STERNPOST_NO_SKIPS forbids this skip: {why}");
    note("SKIPPED", why);
}

/// Reports that the calling test repeats an attempt. It may do so only if etcd's own run was off,
/// or if the compared figure is random by design. `why` says which.
pub fn repeat(why: &str) {
    note("REPEATED", why);
}

pub(crate) fn note(kind: &str, text: &str) {
    let thread = std::thread::current();
    let test = variable("NEXTEST_TEST_NAME");
    let test = test.as_deref().or(thread.name()).unwrap_or("a test");
    let line = format!("{kind} {test}: {}\n", text.trim().replace('\n', " "));
    let written = match variable("STERNPOST_NOTES") {
        Some(path) => File::options()
            .append(true)
            .open(path)
            .and_then(|mut notes| notes.write_all(line.as_bytes())),
        // `cargo test` would hide the output of `eprintln!`.
        None => io::stderr().write_all(line.as_bytes()),
    };
    written.expect("the note can be written");
}
