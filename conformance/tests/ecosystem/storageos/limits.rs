//! The memory and CPU limits of the vendor's pods, as cgroups.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use sternpost_conformance::binaries;
use sternpost_conformance::cluster::Cluster;
use tempfile::TempDir;

pub const MEMORY_BYTES: u64 = 500 << 20;
/// Half of the scheduler's default period of 100 ms.
const CPU_MICROS: u64 = 50_000;

/// Enters the groups before the server starts, because the server reads its limit only then.
const LAUNCHER: &str = r#"#!/bin/sh -e
echo $$ >"$MEMORY_GROUP/cgroup.procs"
echo $$ >"$CPU_GROUP/cgroup.procs"
exec "$SERVER" "$@"
"#;

/// The cgroups of all members. They can be removed only after the members have exited, so this
/// value must outlive the cluster.
#[derive(Default)]
pub struct Limits {
    groups: Vec<PathBuf>,
    launcher: Option<TempDir>,
}

impl Limits {
    /// Limits each member from its next start on. Without root and cgroup v1, the members are only
    /// told their memory limit: cgroup v2 allows no limits below a group that has processes.
    pub fn apply(&mut self, cluster: &mut Cluster) {
        if let Err(error) = self.enforce(cluster) {
            println!("no cgroups, so the kernel enforces no limits: {error}");
            let bytes = PathBuf::from(MEMORY_BYTES.to_string());
            let limit = ("ETCD_STERNPOST_MEMORY_LIMIT".to_owned(), bytes);
            for nth in 0..cluster.size() {
                cluster.set_environment(nth, vec![limit.clone()]);
            }
        }
    }

    fn enforce(&mut self, cluster: &mut Cluster) -> io::Result<()> {
        for nth in 0..cluster.size() {
            let memory = self.create("memory", "memory.limit_in_bytes", MEMORY_BYTES)?;
            let cpu = self.create("cpu", "cpu.cfs_quota_us", CPU_MICROS)?;
            let variables = vec![
                ("MEMORY_GROUP".to_owned(), memory),
                ("CPU_GROUP".to_owned(), cpu),
                ("SERVER".to_owned(), binaries::sternpost()),
            ];
            cluster.set_environment(nth, variables);
        }
        let dir = self.launcher.insert(tempfile::tempdir()?);
        let launcher = dir.path().join("sternpost");
        fs::write(&launcher, LAUNCHER)?;
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755))?;
        cluster.set_program(launcher);
        Ok(())
    }

    /// Creates a group below that of this process, whose limits therefore still apply.
    fn create(&mut self, controller: &str, file: &str, limit: u64) -> io::Result<PathBuf> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let mut controllers = controllers.split(',');
            controllers.any(|it| it == controller).then_some(path)
        });
        let own = own.ok_or_else(|| io::Error::other(format!("no v1 controller {controller}")))?;
        let name = format!("sternpost-{}-{}", std::process::id(), self.groups.len());
        let mount = Path::new("/sys/fs/cgroup").join(controller);
        let group = mount.join(own).join(name);
        fs::create_dir(&group)?;
        self.groups.push(group.clone());
        fs::write(group.join(file), limit.to_string())?;
        Ok(group)
    }
}

impl Drop for Limits {
    fn drop(&mut self) {
        for group in &self.groups {
            let _ = fs::remove_dir(group);
        }
    }
}
