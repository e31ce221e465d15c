//! Limits that the kernel enforces, as for a container. They need root and cgroup v1: version 2
//! allows no limits below a group that has processes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static CREATED: AtomicUsize = AtomicUsize::new(0);

/// A cgroup. It can be removed only after its processes have exited, so it must outlive them.
pub struct Group(PathBuf);

impl Group {
    /// Creates a group below that of this process, whose limits therefore still apply.
    ///
    /// # Errors
    /// If the controller is missing, or the process may not create groups.
    pub fn create(controller: &str, file: &str, limit: u64) -> io::Result<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let mut controllers = controllers.split(',');
            controllers.any(|it| it == controller).then_some(path)
        });
        let own = own.ok_or_else(|| io::Error::other(format!("no v1 controller {controller}")))?;
        let name = format!(
            "sternpost-{}-{}",
            std::process::id(),
            CREATED.fetch_add(1, Relaxed)
        );
        let mount = Path::new("/sys/fs/cgroup").join(controller);
        let group = Self(mount.join(own).join(name));
        fs::create_dir(&group.0)?;
        fs::write(group.0.join(file), limit.to_string())?;
        Ok(group)
    }

    /// The group's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
