//! Measures the file system of a store, and keeps some of its space in reserve.

use rustix::fs::{FallocateFlags, fallocate, statfs, statvfs};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// Whether this process may use the blocks that a file system keeps for root. The root of a user
/// namespace may not.
static IS_ROOT: LazyLock<bool> = LazyLock::new(|| {
    let users = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    rustix::process::geteuid().is_root() && users.split_whitespace().eq(["0", "0", "4294967295"])
});

/// The type of ext2, ext3 and ext4. Elsewhere, as in btrfs, root can't use all blocks that are free.
const EXT_MAGIC: rustix::fs::FsWord = 0xEF53;
/// Stands for the free space of a file system without a limit. Sums of it don't overflow.
pub(crate) const UNLIMITED_BYTES: u64 = 1 << 60;

/// The space that this process can still use on the file system that holds `dir`, if it has a size.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = statvfs(dir).ok().filter(|it| it.f_blocks > 0)?;
    let has_all = *IS_ROOT && statfs(dir).is_ok_and(|it| it.f_type == EXT_MAGIC);
    let blocks = if has_all { stat.f_bfree } else { stat.f_bavail };
    Some(blocks.saturating_mul(stat.f_frsize).min(UNLIMITED_BYTES))
}

/// The size of the file system that holds `dir`. Some report 0, which means unknown.
pub fn total_bytes(dir: &Path) -> Option<u64> {
    let stat = statvfs(dir).ok()?;
    Some(stat.f_blocks.saturating_mul(stat.f_frsize)).filter(|bytes| *bytes > 0)
}

/// A file without content in the store's directory. It holds space that the store gets back if
/// something else fills the volume.
#[derive(Clone, Debug)]
pub struct Reserve(PathBuf);

impl Reserve {
    /// Opening a store needs less than this. A running member keeps this much, even on a full volume.
    pub const START_BYTES: u64 = 1 << 20;

    /// btrfs frees an extent only as a whole, so the file is allocated in pieces of this size.
    const PIECE_BYTES: u64 = 1 << 20;

    /// The reserve of the store in this directory.
    pub fn of(store: &Path) -> Self {
        Self(store.join("RESERVE"))
    }

    /// The space that the file holds.
    pub fn bytes(&self) -> u64 {
        let held = |file: fs::Metadata| file.len().min(file.blocks() * 512);
        fs::metadata(&self.0).map_or(0, held)
    }

    /// Takes or frees space. Does nothing on a file system that can't allocate space in advance.
    pub fn resize(&self, bytes: u64) -> io::Result<()> {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.0)?;
        if bytes <= self.bytes() {
            return file.set_len(bytes);
        }
        let allocate = |offset: u64| {
            let length = (bytes - offset).min(Self::PIECE_BYTES);
            fallocate(&file, FallocateFlags::empty(), offset, length)
        };
        match (0..bytes)
            .step_by(Self::PIECE_BYTES as usize)
            .try_for_each(allocate)
        {
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            result => Ok(result?),
        }
    }

    /// Frees all but `kept_bytes`. If that fails, so does the work that needs the space.
    pub fn release(&self, kept_bytes: u64) {
        if self.bytes() > kept_bytes {
            let _ = self.resize(kept_bytes);
        }
    }

    /// Frees the space for opening the store or the log, if the volume lacks it.
    pub fn release_for_start(&self) {
        if free_bytes(&self.0).is_some_and(|free| free < Self::START_BYTES) {
            let kept_bytes = self.bytes().saturating_sub(Self::START_BYTES);
            self.release(kept_bytes - kept_bytes % Self::PIECE_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_system_with_a_size_has_free_space() {
        assert!(free_bytes(Path::new("/")).is_some());
        assert_eq!(free_bytes(Path::new("/proc")), None);
        assert_eq!(free_bytes(Path::new("/no/such")), None);
    }

    #[test]
    fn a_reserve_holds_space_until_it_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::of(dir.path());
        assert_eq!(reserve.bytes(), 0);
        reserve.resize(3 << 20).unwrap();
        reserve.release_for_start();
        reserve.release(4 << 20);
        assert_eq!(reserve.bytes(), 3 << 20);
        reserve.release(1 << 20);
        assert_eq!(reserve.bytes(), 1 << 20);
    }

    #[test]
    fn a_sparse_copy_of_the_file_holds_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::of(dir.path());
        File::create(&reserve.0).unwrap().set_len(8 << 20).unwrap();
        assert_eq!(reserve.bytes(), 0);
    }
}
