//! Tests what we ship: the Debian package, which replaces `etcd-server`, the archive, and their
//! versions.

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
    let version = stdout(
        Command::new("dpkg-deb")
            .arg("--field")
            .arg(package.path())
            .arg("Version"),
    );
    assert_identifies_the_build(&version.replace('~', "-"));
    run(Command::new("dpkg-deb")
        .arg("--info")
        .arg(package.path())
        .arg("preinst"));
    assert_has_manuals_and_notices(&tree.join("usr/share"));
    assert!(tree.join("usr/share/sternpost/etcd.default").is_file());
}

#[test]
#[ignore = "long: make conformance"]
fn the_archive_matches_its_checksum_and_unit_file() {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let script = binaries::root().join("scripts/dist.sh");
    run(Command::new("bash").env("PORTABLE", "0").args([
        &script,
        &binaries::sternpost(),
        &dir.path().to_owned(),
    ]));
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
    assert_identifies_the_build(archive);
    assert_has_manuals_and_notices(&root.join("share"));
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

#[test]
fn the_chart_and_the_changelog_agree_with_the_version() {
    let read =
        |path| fs::read_to_string(binaries::root().join(path)).expect("it is in the sources");
    let version = reported("Sternpost Version");
    let script = binaries::root().join("scripts/version.sh");
    let tag = stdout(Command::new("bash").arg(script).arg("image").arg(&version));
    assert!(tag.starts_with(&reported("etcd Version")), "{tag}");
    let lines = format!("\nversion: {version}\nappVersion: {tag}");
    assert!(
        read("deploy/chart/Chart.yaml").contains(&lines),
        "run `scripts/version.sh set {version}`"
    );
    let changelog = read("CHANGELOG.md");
    let newest = changelog
        .lines()
        .find_map(|line| line.strip_prefix("## ")?.split(' ').next());
    let expected = if version.ends_with("-dev") {
        "Unreleased"
    } else {
        &version
    };
    assert_eq!(newest, Some(expected));
}

/// Between releases, only the commit tells two builds apart.
fn assert_identifies_the_build(name: &str) {
    let (version, commit) = (reported("Sternpost Version"), reported("Git SHA"));
    assert!(name.contains(&version), "{name} lacks {version}");
    // A plain copy of the files has no commit.
    if version.ends_with("-dev") && binaries::root().join(".git").exists() {
        assert!(
            name.contains(&format!(".g{}", commit.replace('-', "."))),
            "{name} lacks {commit}"
        );
    }
}

fn assert_has_manuals_and_notices(share: &Path) {
    for (page, says) in [
        ("etcd", "--listen-client-urls"),
        (
            "sternpost-snapshot-restore",
            "  sternpost snapshot restore ",
        ),
    ] {
        let text = stdout(Command::new("zcat").arg(share.join(format!("man/man1/{page}.1.gz"))));
        assert!(text.replace("\\-", "-").contains(says), "{text}");
        assert!(!text.contains("{bin}"), "{text}");
    }
    let notices = fs::read_to_string(share.join("doc/sternpost/THIRD-PARTY-NOTICES"));
    let notices = notices.expect("there are notices");
    for part in ["\nopenraft ", "Tokio Contributors", "The LevelDB Authors"] {
        assert!(notices.contains(part), "the notices lack {part}");
    }
    assert!(!notices.contains("\nproptest "), "only tests link proptest");
}

/// A line of the server's `--version`.
fn reported(name: &str) -> String {
    let text = stdout(Command::new(binaries::sternpost()).arg("--version"));
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.expect("--version has that line").to_owned()
}

fn stdout(command: &mut Command) -> String {
    String::from_utf8_lossy(&run(command).stdout).into_owned()
}

fn run(command: &mut Command) -> Output {
    let output = command.output().expect("the program is there");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}");
    output
}
