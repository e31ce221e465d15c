//! Describes the machine, the versions and the date, so that readers can judge the figures.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use sternpost_conformance::binaries;

/// Date, cores, memory, disk and versions.
#[must_use]
pub fn describe() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let memory = field("/proc/meminfo", "MemTotal:").and_then(|text| {
        let kib: f64 = text.split_whitespace().next()?.parse().ok()?;
        Some(kib / f64::from(1 << 20))
    });
    format!(
        "{}, {cores} cores ({}), {:.0} GiB memory, data on {}, Linux {}, Sternpost {} at {} ({} build), etcd {}",
        output("date", &["-u", "+%Y-%m-%d"]),
        field("/proc/cpuinfo", "model name").unwrap_or_default(),
        memory.unwrap_or_default(),
        file_system(&std::env::temp_dir()),
        output("uname", &["-r"]),
        version(&binaries::sternpost(), "Sternpost Version:"),
        version(&binaries::sternpost(), "Git SHA:"),
        build(&binaries::sternpost()),
        [
            version(&binaries::etcd(), "etcd Version:"),
            version(&binaries::etcd(), "Go Version:")
        ]
        .join(" with ")
    )
}

/// The manual's name for the build of a binary. Cargo names its directory after the profile.
fn build(binary: &Path) -> &'static str {
    let directory = binary.parent().and_then(Path::file_name);
    match directory.and_then(|name| name.to_str()) {
        Some("debug") => "development",
        Some("release") => "optimised",
        Some("dist") => "release",
        _ => "unknown",
    }
}

fn version(program: &Path, name: &str) -> String {
    let text = output(&program.display().to_string(), &["--version"]);
    let found = text.lines().find_map(|line| line.strip_prefix(name));
    found.unwrap_or("of unknown version").trim().to_owned()
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    text.unwrap_or_default().trim().to_owned()
}

fn field(file: &str, name: &str) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

/// The type of the file system that holds `path`. For tmpfs, the returned text also warns that
/// syncs cost nothing.
fn file_system(path: &Path) -> String {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let holding = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        let point = PathBuf::from(words.next()?);
        let kind = words.next()?.to_owned();
        path.starts_with(&point).then_some((point, kind))
    });
    let longest = holding.max_by_key(|(point, _)| point.components().count());
    match longest {
        Some((_, kind)) if kind == "tmpfs" => "tmpfs (MEMORY: syncs cost nothing here)".to_owned(),
        Some((_, kind)) => kind,
        None => "an unknown file system".to_owned(),
    }
}
