//! The scripts behind `make run`, `make test` and `make dist`, on machines that lack something.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;
use sternpost_conformance::binaries::{self, root};
use tempfile::TempDir;

/// A `PATH` with a few basic programs, and with these shell scripts.
fn machine(stand_ins: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    for name in ["bash", "dirname", "echo", "sed", "sort", "uname", "xargs"] {
        let program = binaries::installed(name).expect("every Linux has it");
        symlink(program, dir.path().join(name)).expect("the name is new");
    }
    for (name, script) in stand_ins.iter().chain(&[("id", "echo 1000")]) {
        let path = dir.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("the directory is new");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
    }
    dir
}

fn refusal(command: &mut Command) -> String {
    let output = command.output().expect("the script starts");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn advice(stand_ins: &[(&str, &str)]) -> String {
    let machine = machine(stand_ins);
    let mut deps = Command::new(root().join("scripts/deps.sh"));
    refusal(deps.arg("test").env_clear().env("PATH", machine.path()))
}

#[test]
fn missing_packages_have_the_names_of_the_distribution() {
    for (manager, command, compiler) in [
        ("apt-get", "sudo apt-get install", " g++ "),
        ("dnf", "sudo dnf install", " gcc-c++ "),
        ("zypper", "sudo zypper install", " gcc-c++ "),
        ("pacman", "sudo pacman -S", " gcc "),
    ] {
        let text = advice(&[(manager, "exit 9")]);
        assert!(text.contains(command) && text.contains(compiler), "{text}");
    }
}

#[test]
fn all_old_compilers_are_reported_at_once() {
    for (rustc, others, is_old) in [
        ("echo rustc 1.85.0", "exit 1", true),
        ("echo rustc 1.200.0", "exit 0", false),
    ] {
        let text = advice(&[
            ("cargo", ""),
            ("rustc", rustc),
            ("go", others),
            ("c++", others),
        ]);
        for remedy in ["sh.rustup.rs", "go.dev/dl", "GCC 16"] {
            assert_eq!(text.contains(remedy), is_old, "{text}");
        }
    }
}

#[test]
fn the_archive_refuses_what_rhel_9_lacks() {
    for (readelf, lacking) in [
        ("echo '(NEEDED) [libstdc++.so.6]'", "libstdc++.so.6"),
        ("echo '(NEEDED) [libz.so.1]'", "libz.so.1"),
        ("echo GLIBC_2.35 GLIBC_2.9", "GLIBC_2.35"),
        ("echo GLIBC_2.34 GCC_12.0.0", "GCC_12.0.0"),
    ] {
        let machine = machine(&[("readelf", readelf)]);
        let path = format!("{}:/usr/bin:/bin", machine.path().display());
        let mut dist = Command::new(root().join("scripts/dist.sh"));
        let text = refusal(dist.args([machine.path(); 2]).env_clear().env("PATH", path));
        assert!(text.contains(&format!("needs {lacking}")), "{text}");
    }
}
