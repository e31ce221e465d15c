//! The memory and CPU limits of the vendor's pods, as cgroups.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::{binaries, skip};
use tempfile::TempDir;

pub const MEMORY_BYTES: u64 = 500 << 20;
/// Half of the scheduler's default period of 100 ms.
const CPU_MICROS: u64 = 50_000;

/// Enters the groups before the server starts, because the server reads its limit only then.
const LAUNCHER: &str = r#"#!/bin/sh -e
for group in $CGROUPS; do echo $$ >"$group/cgroup.procs"; done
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
            skip(&format!(
                "no cgroups, so the kernel enforces no limits: {error}"
            ));
            let bytes = PathBuf::from(MEMORY_BYTES.to_string());
            let limit = ("ETCD_STERNPOST_MEMORY_LIMIT".to_owned(), bytes);
            for nth in 0..cluster.size() {
                cluster.set_environment(nth, vec![limit.clone()]);
            }
        }
    }

    fn enforce(&mut self, cluster: &mut Cluster) -> io::Result<()> {
        for nth in 0..cluster.size() {
            let group = Group::create(&[Limit::Memory(MEMORY_BYTES), Limit::Cpu(CPU_MICROS)])?;
            let directories: Vec<_> = group.directories().map(Path::as_os_str).collect();
            let directories = directories.join(" ".as_ref());
            let variables = vec![
                ("CGROUPS".to_owned(), directories.into()),
                ("SERVER".to_owned(), binaries::sternpost()),
            ];
            self.groups.push(group);
            cluster.set_environment(nth, variables);
        }
        let dir = self.launcher.insert(tempfile::tempdir()?);
        let launcher = dir.path().join("sternpost");
        fs::write(&launcher, LAUNCHER)?;
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755))?;
        cluster.set_program(launcher);
        Ok(())
    }
}
