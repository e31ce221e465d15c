//! A disk that can lose power.
//!
//! It is an ext4 file system in a file on a loop device. A power failure is simulated by ext4's
//! emergency shutdown (`FS_IOC_SHUTDOWN` without a flush of the journal): from then on, nothing is
//! written to the file. The next mount replays the journal and finds only data that was synced. The
//! journal's commit interval is longer than any test run, so that nothing becomes durable without
//! an explicit sync.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use tempfile::TempDir;

/// `_IOR('X', 125, u32)`.
const FS_IOC_SHUTDOWN: libc::c_ulong = 0x8004_587d;
/// Shuts the file system down immediately, without a flush of the journal.
const NO_LOG_FLUSH: u32 = 2;
/// Size of the disk. The file is sparse.
const SIZE: u64 = 2 << 30;
/// Commit interval of the file system in seconds.
const COMMIT_SECS: u32 = 900;

/// A mounted disk. Dropping it unmounts and removes it.
pub struct Disk {
    dir: TempDir,
    /// The file of the loop device's request limit and its former value, while the limit is changed.
    /// The kernel would keep a changed limit for the next user of the device.
    former_limit: Mutex<Option<(String, String)>>,
}

impl Disk {
    /// Creates and mounts a disk.
    ///
    /// # Errors
    /// When loop devices can't be mounted. Mounting requires root.
    pub fn create() -> Result<Self, String> {
        Self::create_in(&std::env::temp_dir())
    }

    /// Like [`Self::create`], with the disk's file in this directory.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn create_in(parent: &Path) -> Result<Self, String> {
        let dir = tempfile::Builder::new().prefix("power-").tempdir_in(parent);
        let dir = dir.map_err(|error| error.to_string())?;
        let disk = Self {
            dir,
            former_limit: Mutex::default(),
        };
        let image = File::create(disk.image()).map_err(|error| error.to_string())?;
        image.set_len(SIZE).map_err(|error| error.to_string())?;
        fs::create_dir(disk.mount_point()).map_err(|error| error.to_string())?;
        run("mkfs.ext4", &["-q", "-F", &text(&disk.image())])?;
        disk.mount()?;
        Ok(disk)
    }

    /// The directory where the disk is mounted.
    #[must_use]
    pub fn mount_point(&self) -> PathBuf {
        self.dir.path().join("disk")
    }

    /// Limits each write request to a single page, until the disk is unmounted. Without this limit,
    /// the Linux loop device reports a longer write as successful even if only its first part fit
    /// into the backing file.
    ///
    /// # Panics
    /// When the device can't be found.
    pub fn write_by_pages(&self) {
        let mounts = fs::read_to_string("/proc/self/mounts").expect("Linux lists its mounts");
        let place = text(&self.mount_point());
        let device = mounts
            .lines()
            .filter_map(|line| line.strip_prefix("/dev/")?.split_once(' '))
            .find_map(|(device, rest)| rest.starts_with(&format!("{place} ")).then_some(device))
            .expect("the disk is mounted");
        let limit = format!("/sys/block/{device}/queue/max_sectors_kb");
        let former = fs::read_to_string(&limit).expect("the limit can be read");
        fs::write(&limit, "4").expect("the limit can be set");
        let mut saved = self.former_limit.lock().expect("no holder panics");
        saved.get_or_insert((limit, former));
    }

    /// Must precede the unmount, after which the loop device may belong to another disk.
    fn restore_limit(&self) -> std::io::Result<()> {
        let saved = self.former_limit.lock().expect("no holder panics").take();
        saved.map_or(Ok(()), |(limit, former)| fs::write(limit, former))
    }

    /// Simulates a power failure: later writes fail.
    ///
    /// # Panics
    /// When the file system rejects the request.
    pub fn lose_power(&self) {
        let root = File::open(self.mount_point()).expect("the disk is mounted");
        // SAFETY: the descriptor is open, and the argument is the u32 that this call reads.
        let done = unsafe { libc::ioctl(root.as_raw_fd(), FS_IOC_SHUTDOWN, &NO_LOG_FLUSH) };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
    }

    /// Mounts the disk again after a power failure. All processes that used it must have ended.
    ///
    /// # Panics
    /// When the disk can't be unmounted or mounted.
    pub fn power_on(&self) {
        self.restore_limit().expect("the limit can be set");
        run("umount", &[&text(&self.mount_point())]).expect("no process uses the disk");
        if self.is_attached() {
            self.replace_image().expect("the image can be copied");
        }
        // The unmount has discarded any cached data that had not reached the disk.
        self.mount().expect("the journal can be replayed");
    }

    /// Whether a loop device uses the image. After an unmount, that is the case if a mount namespace
    /// was created while the disk was mounted. A new mount would then get the same file system, which
    /// is still shut down.
    fn is_attached(&self) -> bool {
        let mut losetup = Command::new("losetup");
        let listed = losetup.arg("--associated").arg(self.image()).output();
        !listed.expect("losetup is installed").stdout.is_empty()
    }

    /// Replaces the image with a copy, which no loop device uses.
    fn replace_image(&self) -> Result<(), String> {
        let copy = self.dir.path().join("copy");
        run(
            "cp",
            &["--sparse=always", &text(&self.image()), &text(&copy)],
        )?;
        fs::rename(copy, self.image()).map_err(|error| error.to_string())
    }

    fn mount(&self) -> Result<(), String> {
        let options = format!("loop,commit={COMMIT_SECS},noauto_da_alloc");
        run(
            "mount",
            &[
                "-o",
                &options,
                &text(&self.image()),
                &text(&self.mount_point()),
            ],
        )
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.restore_limit();
        let _ = run("umount", &["--lazy", &text(&self.mount_point())]);
    }
}

/// A path as a command line argument.
pub(crate) fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Runs a system program. If the program fails, returns its standard error output as the error.
pub(crate) fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr)
    ))
}
