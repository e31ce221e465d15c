//! Finds the commit that is being built. Only this crate knows it, so that a new commit recompiles
//! no library. `scripts/version.sh` reads the same sources in the same order.

use std::{env, path::Path, process::Command};

const VARIABLE: &str = "STERNPOST_GIT_SHA";
/// Begins with the commit in a source archive, and with a placeholder in a clone.
const ARCHIVED: &str = include_str!("archived-commit.txt");
const DIGITS: usize = 8;

/// Passes the commit to the compiler as `STERNPOST_COMMIT`, which is empty if it is unknown.
pub fn export() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(|| abbreviate(ARCHIVED)).or_else(checked_out);
    let commit = commit.unwrap_or_default();
    println!("cargo::rustc-env=STERNPOST_COMMIT={commit}");
}

fn checked_out() -> Option<String> {
    // Without this check, git would name the commit of an unrelated repository further up.
    if !Path::new("../.git").exists() {
        return None;
    }
    let branch = rev_parse(&["--symbolic-full-name", "HEAD"])?;
    // A packed branch has no file, but a commit on it changes the reflog.
    for name in ["HEAD", "logs/HEAD", &branch] {
        let path = rev_parse(&["--git-path", name])?;
        // A missing file would make cargo run this script in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    abbreviate(&rev_parse(&["HEAD"])?)
}

fn abbreviate(hash: &str) -> Option<String> {
    let digits = hash.get(..DIGITS)?;
    let is_hash = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| digits.to_owned())
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("rev-parse")
        .args(arguments)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
