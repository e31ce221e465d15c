//! `scripts/nextest.sh` lists and counts skips and repeats. A skip fails where skips are forbidden.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::{env, fs};
use sternpost_conformance::binaries::root;

const TEST: &str = "skips::a_skip_is_listed_and_counted_or_fails";
/// Set in the child process, which plays the test that skips.
const CHILD: &str = "STERNPOST_CHILD";

#[test]
fn a_skip_is_listed_and_counted_or_fails() {
    if env::var_os(CHILD).is_some() {
        sternpost_conformance::repeat("etcd failed");
        sternpost_conformance::skip("no disk");
        return sternpost_conformance::skip("no network");
    }
    let (passed, text) = run("0");
    assert!(passed, "{text}");
    assert!(text.contains(&format!("SKIPPED {TEST}: no disk")), "{text}");
    assert!(
        text.ends_with("2 passed, 0 failed, 1 skipped, 1 repeats\n"),
        "{text}"
    );
    let (passed, text) = run("1");
    assert!(!passed, "{text}");
    assert!(
        text.ends_with("2 passed, 1 failed, 0 skipped, 1 repeats\n"),
        "{text}"
    );
}

/// Runs the script with a stand-in for nextest, which reports the child and two more tests.
fn run(no_skips: &str) -> (bool, String) {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let cargo = format!(
        r#"#!/bin/sh
"${CHILD}" --exact {TEST} && failed=0 || failed=1
mkdir -p target/nextest/default
echo "<testsuites tests=\"3\" failures=\"$failed\" errors=\"0\">" >target/nextest/default/junit.xml
exit $failed
"#
    );
    let script = fs::read_to_string(root().join("scripts/nextest.sh")).expect("it is text");
    let scripts = dir.path().join("scripts");
    fs::create_dir(&scripts).expect("the directory is new");
    for (name, text) in [
        ("cargo", &cargo),
        ("cargo-nextest", &cargo),
        ("nextest.sh", &script),
    ] {
        let path = scripts.join(name);
        fs::write(&path, text).expect("the directory is new");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
    }
    let path = env::var("PATH").expect("there is a PATH");
    let output = Command::new("bash")
        .arg(scripts.join("nextest.sh"))
        .env("PATH", format!("{}:{path}", scripts.display()))
        .env(CHILD, env::current_exe().expect("the test has a path"))
        .env("STERNPOST_NO_SKIPS", no_skips)
        .env_remove("NEXTEST_PROFILE")
        .output()
        .expect("bash is installed");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), text)
}
