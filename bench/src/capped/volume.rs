//! A volume whose writes the kernel caps, as a cloud provider does.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::volume::power::Disk;

/// AWS counts a larger write as several operations.
const REQUEST_KIB_MAX: u64 = 256;

/// Limits on the writes of one second.
#[derive(Clone, Copy)]
pub struct Caps {
    pub iops: u64,
    pub mib: u64,
}

/// A mounted ext4 volume. Dropping it removes the caps, and then the volume.
pub struct Volume {
    group: Group,
    disk: Disk,
    /// The loop device as `major:minor`.
    device: String,
}

impl Volume {
    /// # Errors
    /// Without root, loop devices or cgroups.
    pub fn create(caps: Caps) -> io::Result<Self> {
        let disk = Disk::create().map_err(io::Error::other)?;
        let number = fs::metadata(disk.mount_point())?.dev();
        let device = format!("{}:{}", libc::major(number), libc::minor(number));
        let group = Group::create(&[Limit::Writes {
            device: device.clone(),
            requests: caps.iops,
            bytes: caps.mib << 20,
        }])?;
        let volume = Self {
            group,
            disk,
            device,
        };
        volume.bypass_page_cache()?;
        volume.limit_requests(REQUEST_KIB_MAX)?;
        Ok(volume)
    }

    pub fn path(&self) -> PathBuf {
        self.disk.mount_point()
    }

    /// Makes the caps apply to a process.
    pub fn cap(&self, pid: u32) -> io::Result<()> {
        self.group.add(pid)
    }

    /// Otherwise each sync would also have to write back the cached pages of the image.
    fn bypass_page_cache(&self) -> io::Result<()> {
        let block = fs::read_link(format!("/sys/dev/block/{}", self.device))?;
        let node = PathBuf::from("/dev").join(block.file_name().unwrap_or_default());
        let mut losetup = Command::new("losetup");
        if losetup.arg("--direct-io=on").arg(node).status()?.success() {
            Ok(())
        } else {
            Err(io::Error::other("the image allows no direct I/O"))
        }
    }

    /// A value of 0 restores the default.
    fn limit_requests(&self, kib: u64) -> io::Result<()> {
        let file = format!("/sys/dev/block/{}/queue/max_sectors_kb", self.device);
        fs::write(file, kib.to_string())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // The kernel would keep the limit for the next user of the loop device.
        if let Err(error) = self.limit_requests(0) {
            eprintln!("cannot reset device {}: {error}", self.device);
        }
    }
}
