//! The audit log's file. This module numbers the rotated files, and counts the lines that are
//! dropped while the disk is full or slow.

use serde_json::json;
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};
use sternpost_process::logging::{RotatingFile, timestamp};

/// How many rotated files are kept. The file with the suffix `.1` is the newest.
const KEPT_FILES: u32 = 9;

/// The current file.
pub(super) struct LogFile {
    file: RotatingFile,
    /// The number of dropped lines whose loss isn't reported in the audit log yet.
    pub(super) lost: u64,
    /// The last write failed, so the file may end in an incomplete line.
    pub(super) is_torn: bool,
    /// The file is no longer at its path, and that was logged.
    is_gone: bool,
}

impl LogFile {
    pub(super) fn open(path: PathBuf, bytes_max: u64) -> io::Result<Self> {
        let file = RotatingFile::open(path, bytes_max)?;
        Ok(Self {
            is_torn: is_torn(&file.path),
            file,
            lost: 0,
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
        if self.file.is_full_for(lines.len()) {
            self.rotate();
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
                (self.lost, self.is_torn) = (0, false);
            }
            Err(error) => {
                if !self.is_torn || self.lost == 0 {
                    let path = self.file.path.display();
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
        match self.file.reopen_if_gone() {
            Ok(true) => (self.is_torn, self.is_gone) = (is_torn(&self.file.path), false),
            Err(error) if !std::mem::replace(&mut self.is_gone, true) => {
                let path = self.file.path.display();
                tracing::error!(
                    "audit log: {path} is gone, and can't be created again: {error}; lines go to the old file"
                );
            }
            Ok(false) | Err(_) => {}
        }
    }

    fn rotate(&mut self) {
        match self.file.rotate(&free_newest_name(&self.file.path)) {
            Ok(()) => self.is_torn = false,
            Err(error) => {
                let path = self.file.path.display();
                tracing::error!(
                    "audit log: cannot rotate {path}: {error}; the file exceeds its size limit"
                );
            }
        }
    }
}

/// Whether the file ends in an incomplete line. A file that may only be written counts as complete.
fn is_torn(path: &Path) -> bool {
    let mut last = *b"\n";
    if let Ok(bytes @ 1..) = fs::metadata(path).map(|it| it.len()) {
        let _ = File::open(path).and_then(|it| it.read_exact_at(&mut last, bytes - 1));
    }
    last != *b"\n"
}

/// Raises the numbers of the rotated files, and returns the path with the suffix `.1`.
fn free_newest_name(path: &Path) -> PathBuf {
    // Only up to the first gap, or repeated failures would push out all old files.
    let gap = (1..KEPT_FILES).find(|number| !rotated_path(path, *number).exists());
    for number in (1..gap.unwrap_or(KEPT_FILES)).rev() {
        // If the directory allows no renaming, the rotation reports that.
        let _ = fs::rename(rotated_path(path, number), rotated_path(path, number + 1));
    }
    rotated_path(path, 1)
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
            free_newest_name(&path);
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
}
