//! Each kind of limit takes effect, with either version of cgroups. Other suites rely on that.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::skip;
use sternpost_conformance::volume::power::Disk;

fn create(limits: &[Limit]) -> Option<Group> {
    let group = Group::create(limits);
    group.map_err(|why| skip(&format!("no cgroup: {why}"))).ok()
}

/// Runs a script in the group, and returns whether it has succeeded.
fn run(group: &Group, script: &str) -> bool {
    let mut command = Command::new("env");
    command.args(group.launcher()).args(["bash", "-c", script]);
    command.status().expect("env is installed").success()
}

#[test]
fn a_process_is_killed_above_its_memory_limit() {
    let Some(group) = create(&[Limit::Memory(32 << 20)]) else {
        return;
    };
    let read = |mib| format!("dd if=/dev/zero of=/dev/null count=1 bs={mib}M");
    assert!(run(&group, &read(8)) && !group.has_killed());
    assert!(!run(&group, &read(64)) && group.has_killed());
}

#[test]
fn a_busy_process_is_throttled_and_its_group_is_removed() {
    let Some(group) = create(&[Limit::Cpu(5000), Limit::CpuWeight(16)]) else {
        return;
    };
    assert!(run(&group, "while ((SECONDS < 2)); do :; done"));
    let directories: Vec<PathBuf> = group.directories().map(Into::into).collect();
    let counters = fs::read_to_string(directories[0].join("cpu.stat")).unwrap();
    let (_, throttled) = counters.split_once("nr_throttled ").unwrap();
    assert!(!throttled.starts_with('0'), "{counters}");
    drop(group);
    assert!(directories.iter().all(|it| !it.exists()));
}

#[test]
fn writes_to_a_capped_device_take_their_time() {
    let disk = match Disk::create() {
        Ok(disk) => disk,
        Err(why) => return skip(&format!("no loop device: {why}")),
    };
    let number = fs::metadata(disk.mount_point()).unwrap().dev();
    let Some(group) = create(&[Limit::Writes {
        device: format!("{}:{}", libc::major(number), libc::minor(number)),
        requests: 1000,
        bytes: 1 << 20,
    }]) else {
        return;
    };
    let (file, begun) = (disk.mount_point().join("file"), Instant::now());
    let write = format!("dd if=/dev/zero of={file:?} bs=64k count=64 conv=fdatasync");
    assert!(run(&group, &write));
    assert!(begun.elapsed() > Duration::from_secs(2));
}
