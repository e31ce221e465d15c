//! Limits that the kernel enforces, as for a container. They need root, and cgroup v1 or v2.
//!
//! A group's name has that of the directory for temporary files. Each part of `make conformance` has
//! its own directory, and so can remove the groups that an interrupted test has left.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const MOUNT: &str = "/sys/fs/cgroup";

static CREATED: AtomicUsize = AtomicUsize::new(0);

/// What a group may use.
#[derive(Clone, Debug)]
pub enum Limit {
    /// Bytes of memory, including the page cache. The group doesn't swap.
    Memory(u64),
    /// Microseconds of CPU time in each period of 100 ms.
    Cpu(u64),
    /// The group competes for the CPU like this many threads.
    CpuWeight(u64),
    /// The writes of one second to a block device. Version 1 can't attribute writeback to a group,
    /// so there the limit holds for all processes, and for the journal of the file system too.
    Writes {
        /// `major:minor`
        device: String,
        /// The number of requests.
        requests: u64,
        /// Their total size.
        bytes: u64,
    },
}

/// A cgroup. It can be removed only after its processes have exited, so it must outlive them.
pub struct Group {
    name: String,
    /// Version 1 needs a directory for each controller.
    directories: Vec<PathBuf>,
    /// The files outside of these directories that hold a limit, each with its device.
    capped_devices: Vec<(PathBuf, String)>,
}

impl Group {
    /// Creates a group as close to that of this process as the kernel allows.
    ///
    /// # Errors
    /// If a controller is missing, or the process may not create groups.
    pub fn create(limits: &[Limit]) -> io::Result<Self> {
        let number = CREATED.fetch_add(1, Relaxed);
        let (files, pid) = (std::env::temp_dir(), std::process::id());
        let run = files.file_name().unwrap_or_default().display();
        let mut group = Self {
            name: format!("sternpost-{run}-{pid}-{number}"),
            directories: Vec::new(),
            capped_devices: Vec::new(),
        };
        if Path::new(MOUNT).join("cgroup.controllers").exists() {
            let directory = group.create_below(&parent_in_v2(limits)?)?;
            limits.iter().try_for_each(|it| set_in_v2(&directory, it))?;
        } else {
            limits.iter().try_for_each(|it| group.set_in_v1(it))?;
        }
        Ok(group)
    }

    /// The directories that a process must join.
    pub fn directories(&self) -> impl Iterator<Item = &Path> {
        self.directories.iter().map(PathBuf::as_path)
    }

    /// The words before a command that start it inside the group.
    #[must_use]
    pub fn launcher(&self) -> Vec<String> {
        let script = r#"echo $$ >"$0/cgroup.procs" && exec "$@""#;
        let join = |it: &Path| ["sh", "-c", script, &it.display().to_string()].map(str::to_owned);
        self.directories().flat_map(join).collect()
    }

    /// Moves a running process into the group.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn add(&self, pid: u32) -> io::Result<()> {
        let mut directories = self.directories();
        directories.try_for_each(|it| write(it, "cgroup.procs", pid))
    }

    /// Whether the kernel has killed a process for its memory. That can be known before the process
    /// has ended.
    #[must_use]
    pub fn has_killed(&self) -> bool {
        let files = |it: &Path| ["memory.oom_control", "memory.events"].map(|name| it.join(name));
        let mut counters = self
            .directories()
            .flat_map(files)
            .flat_map(fs::read_to_string);
        let is_kill = |line: &str| line.strip_prefix("oom_kill ").is_some_and(|it| it != "0");
        counters.any(|text| text.lines().any(is_kill))
    }

    fn create_below(&mut self, parent: &Path) -> io::Result<PathBuf> {
        let directory = parent.join(&self.name);
        if !self.directories.contains(&directory) {
            fs::create_dir(&directory)?;
            self.directories.push(directory.clone());
        }
        Ok(directory)
    }

    fn set_in_v1(&mut self, limit: &Limit) -> io::Result<()> {
        let mut directory = |controller| self.create_below(&own_group(controller)?);
        match limit {
            Limit::Memory(bytes) => {
                write(&directory("memory")?, "memory.swappiness", 0)?;
                write(&directory("memory")?, "memory.limit_in_bytes", bytes)
            }
            Limit::Cpu(micros) => write(&directory("cpu")?, "cpu.cfs_quota_us", micros),
            Limit::CpuWeight(threads) => write(&directory("cpu")?, "cpu.shares", threads * 1024),
            Limit::Writes {
                device,
                requests,
                bytes,
            } => {
                for (unit, cap) in [("iops", requests), ("bps", bytes)] {
                    let file = format!("{MOUNT}/blkio/blkio.throttle.write_{unit}_device");
                    fs::write(&file, format!("{device} {cap}"))?;
                    self.capped_devices.push((file.into(), device.clone()));
                }
                Ok(())
            }
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for (file, device) in &self.capped_devices {
            let _ = fs::write(file, format!("{device} 0"));
        }
        for directory in &self.directories {
            let _ = fs::remove_dir(directory);
        }
    }
}

/// The group of this process for a controller of version 1. Version 2 has the empty name.
fn own_group(controller: &str) -> io::Result<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    let own = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let mut controllers = controllers.split(',');
        controllers.any(|it| it == controller).then_some(path)
    });
    let own = own.ok_or_else(|| io::Error::other(format!("no controller {controller}")))?;
    Ok(Path::new(MOUNT).join(controller).join(own))
}

/// The nearest ancestor that can give these limits to a child. Only the root may both have processes
/// and do that.
fn parent_in_v2(limits: &[Limit]) -> io::Result<PathBuf> {
    let controllers = limits.iter().map(|limit| match limit {
        Limit::Memory(_) => "+memory ",
        Limit::Cpu(_) | Limit::CpuWeight(_) => "+cpu ",
        // The memory controller attributes the writeback of a page to its group.
        Limit::Writes { .. } => "+io +memory ",
    });
    let controllers: String = controllers.collect();
    let enable = |group: &Path| write(group, "cgroup.subtree_control", &controllers);
    let is_empty =
        |group: &Path| fs::read(group.join("cgroup.procs")).is_ok_and(|it| it.is_empty());
    let (root, own) = (Path::new(MOUNT), own_group("")?);
    let mut inner = own.ancestors().take_while(|group| *group != root);
    match inner.find(|group| is_empty(group) && enable(group).is_ok()) {
        Some(group) => Ok(group.to_owned()),
        None => enable(root).map(|()| root.to_owned()),
    }
}

fn set_in_v2(directory: &Path, limit: &Limit) -> io::Result<()> {
    match limit {
        Limit::Memory(bytes) => {
            // A kernel without swap lacks this file.
            if directory.join("memory.swap.max").exists() {
                write(directory, "memory.swap.max", 0)?;
            }
            write(directory, "memory.max", bytes)
        }
        Limit::Cpu(micros) => write(directory, "cpu.max", micros),
        Limit::CpuWeight(threads) => write(directory, "cpu.weight", threads * 100),
        Limit::Writes {
            device,
            requests,
            bytes,
        } => {
            let caps = format!("{device} wiops={requests} wbps={bytes}");
            write(directory, "io.max", caps)
        }
    }
}

fn write(directory: &Path, file: &str, value: impl ToString) -> io::Result<()> {
    let path = directory.join(file);
    fs::write(&path, value.to_string())
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}
