//! Reports what a test leaves out because this machine lacks something.

use std::io::Write;

/// Reports that the calling test, or a part of it, can't run here. `why` names what is missing.
///
/// Rust's test runners know no skips at run time, so `scripts/nextest.sh` collects them in the file
/// that `STERNPOST_SKIP_LIST` names.
///
/// # Panics
/// When `STERNPOST_NO_SKIPS=1` is set, as in CI, or the skip can't be reported.
pub fn skip(why: &str) {
    let forbidden = std::env::var("STERNPOST_NO_SKIPS").is_ok_and(|value| value == "1");
    assert!(!forbidden, "STERNPOST_NO_SKIPS forbids this skip: {why}");
    let thread = std::thread::current();
    let test = std::env::var("NEXTEST_TEST_NAME");
    let test = test.as_deref().ok().or(thread.name()).unwrap_or("a test");
    let line = format!("SKIPPED {test}: {}\n", why.trim().replace('\n', " "));
    let written = match std::env::var_os("STERNPOST_SKIP_LIST") {
        Some(path) => std::fs::File::options()
            .append(true)
            .open(path)
            .and_then(|mut list| list.write_all(line.as_bytes())),
        // `cargo test` would hide the output of `eprintln!`.
        None => std::io::stderr().write_all(line.as_bytes()),
    };
    written.expect("the skip can be reported");
}
