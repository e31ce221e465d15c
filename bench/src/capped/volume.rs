//! A volume whose writes the kernel caps, as a cloud provider does.
//!
//! The caps name only the volume's loop device. They are set in the root group of cgroup v1, because
//! writeback and the journal run in kernel threads of that group.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};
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
    disk: Disk,
    /// The loop device as `major:minor`.
    device: String,
}

impl Volume {
    /// # Errors
    /// Without root, loop devices or the `blkio` controller of cgroup v1.
    pub fn create(caps: Caps) -> io::Result<Self> {
        let disk = Disk::create().map_err(io::Error::other)?;
        let number = fs::metadata(disk.mount_point())?.dev();
        let device = format!("{}:{}", libc::major(number), libc::minor(number));
        let volume = Self { disk, device };
        volume.bypass_page_cache()?;
        volume.limit(caps, REQUEST_KIB_MAX)?;
        Ok(volume)
    }

    pub fn path(&self) -> PathBuf {
        self.disk.mount_point()
    }

    /// Otherwise each sync would also have to write back the cached pages of the image.
    fn bypass_page_cache(&self) -> io::Result<()> {
        let block = fs::read_link(format!("/sys/dev/block/{}", self.device))?;
        let node = PathBuf::from("/dev").join(block.file_name().unwrap_or_default());
        let mut losetup = Command::new("losetup");
        match losetup.arg("--direct-io=on").arg(node).status()?.success() {
            true => Ok(()),
            false => Err(io::Error::other("the image allows no direct I/O")),
        }
    }

    /// A value of 0 removes that limit.
    fn limit(&self, caps: Caps, request_kib: u64) -> io::Result<()> {
        let device = &self.device;
        for (unit, cap) in [("iops", caps.iops), ("bps", caps.mib << 20)] {
            let file = format!("/sys/fs/cgroup/blkio/blkio.throttle.write_{unit}_device");
            fs::write(file, format!("{device} {cap}"))?;
        }
        let file = format!("/sys/dev/block/{device}/queue/max_sectors_kb");
        fs::write(file, request_kib.to_string())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // The kernel would keep the limits for the next user of the loop device.
        if let Err(error) = self.limit(Caps { iops: 0, mib: 0 }, 0) {
            eprintln!(
                "cannot remove the limits of device {}: {error}",
                self.device
            );
        }
    }
}
