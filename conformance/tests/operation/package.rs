//! Tests the packages that we ship. The Debian package has the same files as the `etcd-server`
//! package, and its systemd unit starts a server. The binaries in the archive run on older systems.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use sternpost_conformance::binaries;

#[test]
fn the_debian_package_takes_the_place_of_etcd_server() {
    let tools = ["dpkg-deb", "strip"];
    let is_there = |tool: &&str| Command::new(tool).arg("--version").output().is_ok();
    if !tools.iter().all(is_there) {
        sternpost_conformance::skip("the package needs dpkg-deb and strip");
        return;
    }
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let root = binaries::root();
    let script = root.join("scripts/deb.sh");
    let words = [&script, &binaries::sternpost(), &dir.path().to_owned()];
    // No compression, because the package is deleted after the test.
    run(Command::new("bash")
        .args(words)
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none"));
    let package = fs::read_dir(dir.path()).expect("it is ours").next();
    let package = package.expect("there is a package").expect("it is ours");
    let tree = dir.path().join("tree");
    run(Command::new("dpkg-deb")
        .arg("-x")
        .args([&package.path(), &tree]));
    for (path, target) in [
        ("usr/bin/etcd", "sternpost"),
        ("usr/bin/etcdutl", "sternpost"),
    ] {
        let link = fs::read_link(tree.join(path)).expect("it is a link");
        assert_eq!(link, Path::new(target));
    }
    assert!(tree.join("usr/share/sternpost/etcd.default").is_file());
    let unit = fs::read_to_string(tree.join("lib/systemd/system/etcd.service"));
    let unit = unit.expect("there is a unit");
    assert!(
        unit.contains("\nType=notify\n") && unit.contains("\nUser=etcd\n"),
        "{unit}"
    );
    let variables = unit
        .lines()
        .filter_map(|line| line.strip_prefix("Environment=")?.split_once('='));
    let output = run(Command::new(tree.join("usr/bin/etcd"))
        .arg("--check-config")
        .envs(variables));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("/var/lib/etcd/default"), "{text}");
}

/// The newest glibc version that the build machine may have for `make dist`. Binaries built with a
/// newer glibc don't run on older systems.
const LIBRARY_MAX: (u32, u32) = (2, 36);

#[test]
fn the_archive_matches_its_checksum_and_unit_file() {
    let library = run(Command::new("getconf").arg("GNU_LIBC_VERSION"));
    let library = String::from_utf8_lossy(&library.stdout).into_owned();
    let numbers = library.trim().trim_start_matches("glibc ").split_once('.');
    let numbers =
        numbers.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    if numbers.is_none_or(|found| found > LIBRARY_MAX) {
        sternpost_conformance::skip(&format!(
            "binaries built with {library} do not run on older systems"
        ));
        return;
    }
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let script = binaries::root().join("scripts/dist.sh");
    run(Command::new("bash").args([&script, &binaries::sternpost(), &dir.path().to_owned()]));
    let names = fs::read_dir(dir.path()).expect("it is ours").flatten();
    let names = names.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names.collect();
    names.sort_unstable();
    let [archive, checksum] = names.as_slice() else {
        panic!("{names:?}")
    };
    assert_eq!(*checksum, format!("{archive}.sha256"));
    let inside = |program: &str| {
        let mut command = Command::new(program);
        command.current_dir(dir.path());
        command
    };
    run(inside("sha256sum").args(["--check", checksum]));
    run(inside("tar").args(["--extract", "--file", archive]));
    let root = dir.path().join(archive.trim_end_matches(".tar.gz"));
    let unit = fs::read_to_string(root.join("etcd.service")).expect("there is a unit");
    assert!(unit.contains("\nExecStart=/usr/local/bin/etcd "), "{unit}");
    for (words, says) in [
        (["etcd", "--version"], "etcd Version: 3.7"),
        (["etcdutl", "version"], "etcdutl version: 3.7"),
    ] {
        let output = run(Command::new(root.join("bin").join(words[0])).arg(words[1]));
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(says), "{text}");
    }
}

fn run(command: &mut Command) -> Output {
    let output = command.output().expect("the program is there");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}");
    output
}
