//! Small file systems, which can be filled. Mounting them requires root.

use crate::volume::power::{run, text};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// A file system, usually in memory. Dropping it unmounts it.
pub struct Space {
    dir: TempDir,
}

impl Space {
    /// Mounts a file system of this size.
    ///
    /// # Errors
    /// When the mount fails. Mounting requires root.
    pub fn create(bytes: u64) -> Result<Self, String> {
        Self::create_in(&std::env::temp_dir(), bytes)
    }

    /// Like [`Self::create`], below this directory.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn create_in(parent: &Path, bytes: u64) -> Result<Self, String> {
        Self::mount(
            parent,
            &["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"],
        )
    }

    /// Mounts a file system that reports no size. It must not be filled.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn without_size() -> Result<Self, String> {
        Self::mount(&std::env::temp_dir(), &["-t", "ramfs", "ramfs"])
    }

    /// Mounts btrfs on a loop device of this size.
    ///
    /// # Errors
    /// As [`Self::create`], or when btrfs isn't installed.
    pub fn btrfs(bytes: u64) -> Result<Self, String> {
        let image = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
        image
            .as_file()
            .set_len(bytes)
            .map_err(|error| error.to_string())?;
        run("mkfs.btrfs", &["-q", &text(image.path())])?;
        Self::mount(&std::env::temp_dir(), &["-o", "loop", &text(image.path())])
    }

    fn mount(parent: &Path, arguments: &[&str]) -> Result<Self, String> {
        let dir = tempfile::Builder::new().prefix("space-").tempdir_in(parent);
        let dir = dir.map_err(|error| error.to_string())?;
        run("mount", &[arguments, &[&text(dir.path())]].concat())?;
        Ok(Self { dir })
    }

    /// The directory where the file system is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// The free space.
    ///
    /// # Panics
    /// When the file system doesn't report it.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(self.path()).expect("it is mounted");
        stat.f_bavail * stat.f_frsize
    }

    /// Changes the size of the file system.
    ///
    /// # Errors
    /// When the files don't fit.
    pub fn resize(&self, bytes: u64) -> Result<(), String> {
        let options = format!("remount,size={bytes}");
        run("mount", &["-o", &options, &text(self.path())]).map(drop)
    }

    /// Fills the remaining space with a file. The file stays until [`Self::release`] is called.
    ///
    /// # Panics
    /// When the file can't be created.
    pub fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("a file can be made");
        for piece in [1 << 20, 4 << 10] {
            let zeros = vec![0; piece];
            while let Ok(written) = ballast.write(&zeros) {
                assert!(written > 0, "a write stored no bytes");
            }
        }
    }

    /// Like [`Self::fill`], but leaves `free_bytes`.
    ///
    /// # Panics
    /// When less than that is free.
    pub fn fill_except(&self, free_bytes: u64) {
        self.fill();
        let ballast = File::options().write(true).open(self.ballast());
        let shrunk = ballast.and_then(|it| it.set_len(it.metadata()?.len() - free_bytes));
        shrunk.expect("the file can be truncated");
    }

    /// Frees the space that [`Self::fill`] has taken.
    ///
    /// # Panics
    /// When the file system was not filled.
    pub fn release(&self) {
        fs::remove_file(self.ballast()).expect("`fill` was called before");
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let _ = run("umount", &["--lazy", &text(self.path())]);
    }
}
