//! The audit log's file. This module appends to the file and rotates it. It also counts the lines
//! that are dropped while the disk is full or slow.

use serde_json::json;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::SystemTime,
};
use sternpost_process::logging::timestamp;

/// How many rotated files are kept. The file with the suffix `.1` is the newest.
const KEPT_FILES: u32 = 9;

/// The current file and its path.
pub(super) struct LogFile {
    path: PathBuf,
    bytes_max: u64,
    file: File,
    bytes: u64,
    /// The number of dropped lines whose loss isn't reported in the audit log yet.
    pub(super) lost: u64,
    /// The last write failed, so the file may end in an incomplete line.
    pub(super) is_torn: bool,
    /// The file is no longer at its path, and that was logged.
    is_gone: bool,
}

impl LogFile {
    pub(super) fn open(path: PathBuf, bytes_max: u64) -> io::Result<Self> {
        let file = append(&path)?;
        let bytes = file.metadata()?.len();
        let mut last = [b'\n'];
        if bytes > 0 {
            // A file that may only be written counts as complete.
            let _ = File::open(&path).and_then(|it| it.read_exact_at(&mut last, bytes - 1));
        }
        Ok(Self {
            path,
            bytes_max,
            file,
            bytes,
            lost: 0,
            is_torn: last != [b'\n'],
            is_gone: false,
        })
    }

    /// Appends `count` complete lines. `unqueued` is the number of lines that were dropped earlier
    /// because the writer thread's queue was full.
    pub(super) fn write(&mut self, lines: &str, count: u64, unqueued: u64) {
        if unqueued > 0 && self.lost == 0 {
            tracing::error!(
                lines = unqueued,
                "audit log: the disk is too slow; dropping lines until it catches up"
            );
        }
        self.lost += unqueued;
        self.reopen_if_gone();
        if self.bytes > 0 && self.bytes + lines.len() as u64 > self.bytes_max {
            self.rotate(append);
        }
        let mut text = String::new();
        if self.is_torn {
            text.push('\n');
        }
        if self.lost > 0 {
            let ts = timestamp(SystemTime::now());
            text += &format!("{}\n", json!({ "ts": ts, "lost_lines": self.lost }));
        }
        text += lines;
        match self.file.write_all(text.as_bytes()) {
            Ok(()) => {
                if self.is_torn {
                    tracing::info!(lost = self.lost, "audit log: writing again after an error");
                }
                self.bytes += text.len() as u64;
                (self.lost, self.is_torn) = (0, false);
            }
            Err(error) => {
                if !self.is_torn || self.lost == 0 {
                    let path = self.path.display();
                    tracing::error!(
                        "audit log: cannot write {path}: {error}; calls continue, but their lines \
                         are dropped"
                    );
                }
                self.lost += count;
                self.is_torn = true;
            }
        }
    }

    /// Starts a new file if the old one was deleted or moved, for example by logrotate.
    fn reopen_if_gone(&mut self) {
        let id = |file: io::Result<fs::Metadata>| file.ok().map(|it| (it.dev(), it.ino()));
        if id(fs::metadata(&self.path)) == id(self.file.metadata()) {
            return;
        }
        match Self::open(self.path.clone(), self.bytes_max) {
            Ok(new) => {
                *self = Self {
                    lost: self.lost,
                    ..new
                }
            }
            Err(error) if !std::mem::replace(&mut self.is_gone, true) => {
                let path = self.path.display();
                tracing::error!(
                    "audit log: {path} is gone, and can't be created again: {error}; lines go to the old file"
                );
            }
            Err(_) => {}
        }
    }

    /// Gives the full file the suffix `.1` and opens a new file with `open`. If either step fails,
    /// the old file stays in use under its original name.
    fn rotate(&mut self, open: impl Fn(&Path) -> io::Result<File>) {
        // Only up to the first gap, or repeated failures would push out all old files.
        let gap = (1..KEPT_FILES).find(|number| !rotated_path(&self.path, *number).exists());
        for number in (1..gap.unwrap_or(KEPT_FILES)).rev() {
            // If the directory allows no renaming, the next step reports that.
            let _ = fs::rename(
                rotated_path(&self.path, number),
                rotated_path(&self.path, number + 1),
            );
        }
        let previous = rotated_path(&self.path, 1);
        let opened = fs::rename(&self.path, &previous).and_then(|()| {
            open(&self.path).inspect_err(|_| {
                // Undo the rename, or the next rotation would find no file to rename. Only the
                // error from `open` is logged.
                let _ = fs::rename(&previous, &self.path);
            })
        });
        match opened {
            Ok(file) => (self.file, self.bytes, self.is_torn) = (file, 0, false),
            Err(error) => {
                let path = self.path.display();
                tracing::error!(
                    "audit log: cannot rotate {path}: {error}; the file exceeds its size limit"
                );
                // Retry after another `bytes_max` bytes, not on every line.
                self.bytes = 0;
            }
        }
    }
}

/// Opens the file for appending. A new file gets mode 0600, because the log shows who accesses
/// which keys.
fn append(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600).open(path)
}

fn rotated_path(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_and_failed_rotations_damage_no_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        fs::write(&path, "torn").unwrap();
        fs::write(rotated_path(&path, 1), "old").unwrap();
        let mut log = LogFile::open(path.clone(), 100).unwrap();
        for _ in 0..KEPT_FILES {
            log.rotate(|_| Err(io::ErrorKind::ResourceBusy.into()));
        }
        log.write("line\n", 1, 0);
        assert_eq!(fs::read_to_string(&path).unwrap(), "torn\nline\n");
        assert_eq!(fs::read_to_string(rotated_path(&path, 2)).unwrap(), "old");
    }

    #[test]
    fn a_deleted_file_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let mut log = LogFile::open(path.clone(), 100).unwrap();
        fs::remove_file(&path).unwrap();
        log.write("line\n", 1, 0);
        assert_eq!(fs::read_to_string(&path).unwrap(), "line\n");
    }

    #[test]
    fn a_rotation_without_a_free_descriptor_loses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let mut log = LogFile::open(path.clone(), 10).unwrap();
        log.write("first\n", 1, 0);
        log.rotate(|_| Err(io::ErrorKind::ResourceBusy.into()));
        log.write("second\n", 1, 0);
        assert_eq!(fs::read_to_string(&path).unwrap(), "first\nsecond\n");
        log.write("the third line\n", 1, 0);
        assert_eq!(fs::read_to_string(&path).unwrap(), "the third line\n");
        assert_eq!(
            fs::read_to_string(rotated_path(&path, 1)).unwrap(),
            "first\nsecond\n"
        );
    }
}
