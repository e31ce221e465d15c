//! A file that is renamed and started again when it is full. The server's log and the audit log
//! differ only in the names that they give to full files, and in which of them they keep.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

/// A file with a size limit.
pub struct RotatingFile {
    /// The path of the current file.
    pub path: PathBuf,
    bytes_max: u64,
    file: File,
    bytes: u64,
}

impl RotatingFile {
    /// Opens the file at `path` for appending, or creates it.
    pub fn open(path: PathBuf, bytes_max: u64) -> io::Result<Self> {
        let file = append(&path)?;
        Ok(Self {
            bytes: file.metadata()?.len(),
            path,
            bytes_max,
            file,
        })
    }

    /// Opens the path again if the file was deleted or moved, and returns whether it was.
    pub fn reopen_if_gone(&mut self) -> io::Result<bool> {
        let id = |file: io::Result<fs::Metadata>| file.ok().map(|it| (it.dev(), it.ino()));
        let is_gone = id(fs::metadata(&self.path)) != id(self.file.metadata());
        if is_gone {
            *self = Self::open(self.path.clone(), self.bytes_max)?;
        }
        Ok(is_gone)
    }

    /// Whether the file must be rotated before `bytes` more are written.
    pub fn is_full_for(&self, bytes: usize) -> bool {
        self.bytes > 0 && self.bytes + bytes as u64 > self.bytes_max
    }

    /// Renames the file to `target`, and starts a new one. After a failure, the old file stays in
    /// use under its original name, and is full again after another `bytes_max` bytes.
    pub fn rotate(&mut self, target: &Path) -> io::Result<()> {
        self.rotate_with(target, append)
    }

    fn rotate_with(
        &mut self,
        target: &Path,
        open: fn(&Path) -> io::Result<File>,
    ) -> io::Result<()> {
        self.bytes = 0;
        fs::rename(&self.path, target)?;
        self.file = open(&self.path).inspect_err(|_| {
            // Undo the rename, or the next rotation would find no file to rename.
            let _ = fs::rename(target, &self.path);
        })?;
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A new file gets mode 0600, because logs show who accesses which keys.
fn append(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_without_a_free_descriptor_loses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (path, target) = (dir.path().join("log"), dir.path().join("log.1"));
        let mut log = RotatingFile::open(path.clone(), 10).unwrap();
        log.write_all(b"first\n").unwrap();
        let failed = log.rotate_with(&target, |_| Err(io::ErrorKind::ResourceBusy.into()));
        assert!(failed.is_err() && !log.is_full_for(7));
        log.write_all(b"second\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first\nsecond\n");
        assert!(log.is_full_for(6));
        log.rotate(&target).unwrap();
        log.write_all(b"third\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "third\n");
        assert_eq!(fs::read_to_string(&target).unwrap(), "first\nsecond\n");
    }
}
