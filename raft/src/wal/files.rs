//! Traits for the file operations that the log needs. Tests implement them with files that lose
//! unsynced data or fail on demand.

use std::{
    fs, io,
    ops::Range,
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

/// A flat directory of files.
pub trait Files: Send + Sync + 'static {
    /// The path of a file, for error messages.
    fn path_of(&self, name: &str) -> String;
    /// Locks the directory against other processes until the guard is dropped.
    fn lock(&self) -> io::Result<Box<dyn Send>>;
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates a file of `bytes` zeros and reserves its disk space. The content is durable on
    /// return, but the name is durable only after `sync_dir`. Replaces an existing file of that
    /// name.
    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Renames a file; durable after `sync_dir`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file; durable after `sync_dir`.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Syncs the directory, which makes file creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// The free space of the file system, if it is known.
    fn free_bytes(&self) -> Option<u64>;
}

/// One file.
pub trait File: Send + Sync + 'static {
    /// Its length.
    fn len(&self) -> io::Result<u64>;
    /// Whether its length is 0.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `buffer` with the bytes at `offset`.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`; durable after `sync`.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Announces that `range` is unused and is about to be written in small pieces. May replace its
    /// content with zeros.
    fn prepare(&self, _range: Range<u64>) {}
    /// Makes all previous writes durable.
    fn sync(&self) -> io::Result<()>;
    /// Removes the content and frees its disk space. The length is 0 afterwards.
    fn clear(&self) -> io::Result<()>;
}

/// A real directory.
pub struct Directory {
    path: PathBuf,
    handle: fs::File,
    sync: bool,
    is_writable: bool,
}

impl Directory {
    /// Opens the directory; creates it if it is missing. If `sync` is false, nothing is ever made
    /// durable (etcd's `--unsafe-no-fsync`).
    pub fn open(path: &Path, sync: bool) -> io::Result<Self> {
        if !path.is_dir() {
            fs::create_dir_all(path)?;
            if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
                sternpost_storage::layout::sync_dir(parent)?;
            }
        }
        Ok(Self {
            sync,
            is_writable: true,
            ..Self::read_only(path)?
        })
    }

    /// Opens an existing directory, whose files will only be read.
    pub(crate) fn read_only(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_path_buf(),
            handle: fs::File::open(path)?,
            sync: false,
            is_writable: false,
        })
    }

    fn wrap(&self, file: fs::File) -> Arc<dyn File> {
        Arc::new(RealFile {
            file,
            sync: self.sync,
        })
    }
}

impl Files for Directory {
    fn path_of(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }

    fn lock(&self) -> io::Result<Box<dyn Send>> {
        // Open a separate handle to serve as the guard: dropping it closes it, which releases the
        // lock.
        let handle = fs::File::open(&self.path)?;
        handle.try_lock().map_err(|error| match error {
            fs::TryLockError::Error(error) => error,
            fs::TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::ResourceBusy,
                "in use by another process, which must stop first",
            ),
        })?;
        Ok(Box::new(handle))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn File>> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = fs::File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)?;
        reserve(&file, bytes)?;
        if self.sync {
            file.sync_all()?;
        }
        Ok(self.wrap(file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = fs::File::options()
            .read(true)
            .write(self.is_writable)
            .open(self.path.join(name))?;
        Ok(self.wrap(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        if self.sync {
            self.handle.sync_all()?;
        }
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        sternpost_storage::free_bytes(&self.path)
    }
}

struct RealFile {
    file: fs::File,
    sync: bool,
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    /// After the first write to a reserved block, a sync must also record that the block is in use,
    /// which takes as long as the write. Writing zeros pays that cost once for many blocks. It also
    /// saves reading a block of a recycled file before a part of it is overwritten.
    fn prepare(&self, range: Range<u64>) {
        if self.sync {
            // The zeros are optional. If the disk is full or broken, the next write or sync says so.
            let _ = fill(&self.file, range);
        }
    }

    fn sync(&self) -> io::Result<()> {
        if self.sync {
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn clear(&self) -> io::Result<()> {
        self.file.set_len(0)
    }
}

/// Reserves disk space and sets the length. Writes to the reserved space can't fail for lack of
/// space, and don't change the length.
#[expect(unsafe_code, reason = "the fault tests intercept libc's fallocate")]
fn reserve(file: &fs::File, bytes: u64) -> io::Result<()> {
    let length = i64::try_from(bytes).map_err(io::Error::other)?;
    // SAFETY: the descriptor is open for as long as `file` is borrowed,
    // and the call touches no memory of ours.
    if unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, length) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        // Write zeros if the file system can't reserve space. Do so after a signal, too: tmpfs
        // undoes an interrupted call, so under a profiler no retry might ever finish.
        Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINTR) => fill(file, 0..bytes),
        _ => Err(error),
    }
}

/// Overwrites `range` with zeros.
fn fill(file: &fs::File, range: Range<u64>) -> io::Result<()> {
    static ZEROS: [u8; 128 << 10] = [0; _];
    for offset in range.clone().step_by(ZEROS.len()) {
        let length = (range.end - offset).min(ZEROS.len() as u64);
        file.write_all_at(&ZEROS[..length as usize], offset)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_is_all_zeros_and_full_length() {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(&dir.path().join("a/b"), true).unwrap();
        let file = files.create("x", 3 << 20).unwrap();
        file.write_all_at(b"data", 7).unwrap();
        let file = files.create("x", 3 << 20).unwrap();
        assert_eq!(file.len().unwrap(), 3 << 20);
        let mut bytes = vec![1; 3 << 20];
        file.read_exact_at(&mut bytes, 0).unwrap();
        assert!(bytes.iter().all(|byte| *byte == 0));
        assert_eq!(files.list().unwrap(), ["x"]);
    }

    #[test]
    fn zeros_are_written_where_space_can_not_be_reserved() {
        let file = tempfile::tempfile().unwrap();
        fill(&file, 0..(1 << 20) + 7).unwrap();
        assert_eq!(file.metadata().unwrap().len(), (1 << 20) + 7);
    }

    #[test]
    fn preparing_zeroes_exactly_its_range_and_only_if_the_file_is_synced() {
        for sync in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let files = Directory::open(dir.path(), sync).unwrap();
            let file = files.create("x", 1 << 20).unwrap();
            let mut expected = vec![1; 1 << 20];
            file.write_all_at(&expected, 0).unwrap();
            file.prepare(7..300_000);
            expected[7..300_000].fill(u8::from(!sync));
            assert!(fs::read(dir.path().join("x")).unwrap() == expected);
        }
    }

    #[test]
    fn a_locked_directory_can_not_be_locked_again() {
        let dir = tempfile::tempdir().unwrap();
        let first = Directory::open(dir.path(), true).unwrap();
        let second = Directory::open(dir.path(), true).unwrap();
        let guard = first.lock().unwrap();
        assert_eq!(
            second.lock().err().unwrap().kind(),
            io::ErrorKind::ResourceBusy
        );
        drop(guard);
        second.lock().unwrap();
    }

    /// The parent of a bare relative name is the empty path, which can't be opened for a sync.
    #[test]
    fn a_directory_with_a_bare_relative_name_is_created() {
        let dir = tempfile::tempdir_in(".").unwrap();
        let name = Path::new(dir.path().file_name().unwrap());
        fs::remove_dir(name).unwrap();
        Directory::open(name, true).unwrap();
        assert!(dir.path().is_dir());
    }

    #[test]
    fn creating_a_file_reports_why_the_old_one_can_not_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        fs::create_dir(dir.path().join("x")).unwrap();
        let error = files.create("x", 100).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
    }

    #[test]
    fn a_cleared_file_is_empty_and_a_removed_file_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        let file = files.create("x", 100).unwrap();
        assert!(!file.is_empty().unwrap());
        file.clear().unwrap();
        assert!(file.is_empty().unwrap());
        assert_eq!(files.list().unwrap(), ["x"]);
        files.remove("x").unwrap();
        assert_eq!(files.list().unwrap(), [""; 0]);
    }

    #[test]
    fn free_space_is_known_while_the_directory_exists() {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        assert!(files.free_bytes().unwrap() > 0);
        dir.close().unwrap();
        assert_eq!(files.free_bytes(), None);
    }

    /// The kernel rejects a sync of a pipe, so the error shows that the call was made.
    #[test]
    fn syncs_reach_the_kernel_unless_they_are_turned_off() {
        let pipe = || fs::File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().1));
        for sync in [true, false] {
            let files = Directory {
                path: PathBuf::new(),
                handle: pipe(),
                is_writable: true,
                sync,
            };
            assert_eq!(files.sync_dir().is_err(), sync);
            assert_eq!(files.wrap(pipe()).sync().is_err(), sync);
        }
    }
}
