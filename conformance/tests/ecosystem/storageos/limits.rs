//! The memory and CPU limits of the vendor's pods, as cgroups.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use sternpost_conformance::binaries;
use sternpost_conformance::cgroup::Group;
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
    groups: Vec<Group>,
    launcher: Option<TempDir>,
}

impl Limits {
    /// Limits each member from its next start on. Without cgroups, the members are only told their
    /// memory limit.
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

    fn create(&mut self, controller: &str, file: &str, limit: u64) -> io::Result<PathBuf> {
        let group = Group::create(controller, file, limit)?;
        let path = group.path().to_owned();
        self.groups.push(group);
        Ok(path)
    }
}
