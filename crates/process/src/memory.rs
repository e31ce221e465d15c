//! Detects how much memory this process may use.

use rlimit::Resource;
use std::{fs, path::Path};

/// The lowest of the machine's memory, the limits of the process's cgroup, and `ulimit`.
pub fn available_bytes() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup = cgroup_bytes(Path::new("/sys/fs/cgroup"), &groups);
    let limits = [address_space_bytes(), cgroup, machine_bytes()];
    limits.into_iter().flatten().min()
}

/// The lower of `ulimit -v` and `ulimit -d`. Both count mapped addresses, used or not.
pub fn address_space_bytes() -> Option<u64> {
    let limits = [Resource::AS, Resource::DATA].into_iter();
    let limits = limits.filter_map(|resource| resource.get_soft().ok());
    limits.filter(|limit| *limit != rlimit::INFINITY).min()
}

fn machine_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib: u64 = line?.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// The lowest limit of the process's cgroup and its ancestors, in cgroup v1 or v2. `groups` has lines
/// of the form `ID:CONTROLLERS:PATH`. In a container the path may not exist, because the container's
/// own group is mounted as the root.
fn cgroup_bytes(mount: &Path, groups: &str) -> Option<u64> {
    let files = [
        ("", "memory.max"),
        ("", "memory.high"),
        ("memory", "memory.limit_in_bytes"),
    ];
    let limits = files.into_iter().flat_map(|(controller, file)| {
        let group = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers
                .split(',')
                .any(|it| it == controller)
                .then_some(path)
        });
        let ancestors = Path::new(group.unwrap_or_default()).ancestors();
        ancestors.filter_map(move |group| {
            let text = fs::read_to_string(mount.join(controller).join(group).join(file)).ok()?;
            // Without a limit, v2 has the word `max`, and v1 a number close to 2^63.
            text.trim()
                .parse()
                .ok()
                .filter(|bytes: &u64| *bytes < 1 << 60)
        })
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        cgroup_bytes(mount.path(), groups)
    }

    #[test]
    fn a_systemd_unit_has_the_lowest_limit_of_itself_and_its_slice() {
        for (slice, unit, expected) in [
            ("max", "5", Some(5)),
            ("3", "5", Some(3)),
            ("max", "max", None),
        ] {
            let files = [
                ("system.slice/memory.max", slice),
                ("system.slice/etcd.service/memory.max", unit),
                ("system.slice/other.service/memory.max", "1"),
            ];
            assert_eq!(limit("0::/system.slice/etcd.service\n", &files), expected);
        }
    }

    #[test]
    fn containers_and_cgroup_v1_are_understood() {
        assert_eq!(limit("0::/\n", &[("memory.max", "7")]), Some(7));
        let v1 = "5:cpu,cpuacct:/x\n4:memory:/pods/a\n0::/\n";
        let (root, own) = (
            "memory/memory.limit_in_bytes",
            "memory/pods/a/memory.limit_in_bytes",
        );
        assert_eq!(limit(v1, &[(root, "7")]), Some(7));
        assert_eq!(limit(v1, &[(root, "9"), (own, "6")]), Some(6));
        assert_eq!(limit(v1, &[(root, "9223372036854771712")]), None);
    }

    #[test]
    fn this_machine_has_memory() {
        assert!(available_bytes().is_some_and(|bytes| bytes > 64 << 20));
    }
}
