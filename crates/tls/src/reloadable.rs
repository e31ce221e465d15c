//! Values that are parsed from files, and parsed again when the files change.
//!
//! Files aren't watched; they are checked whenever their value is needed. This works on every file
//! system and through symbolic links.

use super::source::FlagFile;
use anyhow::anyhow;
use aws_lc_rs::digest::{Context, SHA256};
use std::{
    os::unix::fs::MetadataExt as _,
    sync::Arc,
    time::{Duration, SystemTime},
};

/// If a file is read within this time after a modification, the next check reads it again. This is
/// needed because a second change so soon after the first could leave the file's timestamp
/// unchanged.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Parses the contents of all files. The error is one sentence.
type Make<T> = fn(&[FlagFile], &[Vec<u8>]) -> anyhow::Result<T>;

/// The last valid value that was parsed from a set of files.
pub struct ReloadableFiles<T> {
    sources: Vec<FlagFile>,
    make: Make<T>,
    seen: LastRead,
    value: Arc<T>,
}

/// The state of the files when they were last read.
#[derive(Default)]
struct LastRead {
    stamps: Vec<Option<Stamp>>,
    /// A file was modified so recently that another change may not be visible in its metadata.
    is_recent: bool,
    digest: Vec<u8>,
    error: Option<String>,
}

/// File metadata that changes when a file is written or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    file: (u64, u64),
    size: u64,
    written: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(source: &FlagFile) -> Option<Self> {
        let found = std::fs::metadata(&source.path).ok()?;
        Some(Self {
            file: (found.dev(), found.ino()),
            size: found.size(),
            written: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        })
    }

    fn is_recent(&self) -> bool {
        let settled = SystemTime::now() - SETTLED_AFTER;
        let settled = settled.duration_since(SystemTime::UNIX_EPOCH);
        let settled = settled.map_or(0, |time| time.as_secs());
        let last = self.written.0.max(self.changed.0);
        u64::try_from(last).is_ok_and(|last| last >= settled)
    }
}

impl<T> ReloadableFiles<T> {
    /// Reads the files for the first time. Invalid files are an error.
    pub fn open(sources: Vec<FlagFile>, make: Make<T>) -> anyhow::Result<Self> {
        let mut seen = LastRead::stamped(&sources);
        let files = read(&sources)?;
        seen.digest = digest(&files);
        Ok(Self {
            value: Arc::new(make(&sources, &files)?),
            sources,
            make,
            seen,
        })
    }

    /// The last valid value.
    pub fn value(&self) -> &Arc<T> {
        &self.value
    }

    /// Whether the files were invalid at the last check.
    pub fn is_broken(&self) -> bool {
        self.seen.error.is_some()
    }

    /// Checks the files and returns whether the value or [`Self::is_broken`] has changed. If a file is invalid, the last
    /// valid value stays, and the error is logged once.
    pub fn reload(&mut self) -> bool {
        let mut seen = LastRead::stamped(&self.sources);
        if seen.stamps == self.seen.stamps && !self.seen.is_recent {
            return false;
        }
        let made = read(&self.sources).and_then(|files| {
            seen.digest = digest(&files);
            if seen.digest == self.seen.digest {
                // The files contain what they did at the last read. If parsing failed then, return
                // that error again.
                return self
                    .seen
                    .error
                    .clone()
                    .map_or(Ok(None), |text| Err(anyhow!(text)));
            }
            (self.make)(&self.sources, &files).map(Some)
        });
        seen.error = made.as_ref().err().map(ToString::to_string);
        if seen.error != self.seen.error {
            match &seen.error {
                Some(error) => tracing::warn!(
                    error,
                    "TLS file can't be used; new connections use its previous contents, or are refused if it is a revocation list"
                ),
                None => tracing::info!(files = ?self.named(), "TLS files are valid again"),
            }
        }
        let was_broken = self.is_broken();
        self.seen = seen;
        let Ok(Some(value)) = made else {
            return was_broken != self.is_broken();
        };
        tracing::info!(files = ?self.named(), "TLS files reloaded; new connections use them");
        self.value = Arc::new(value);
        true
    }

    fn named(&self) -> Vec<String> {
        self.sources.iter().map(FlagFile::to_string).collect()
    }
}

impl LastRead {
    /// Records the current metadata of the files. Must be called before the files are read, so that
    /// the next check detects a change made between this call and the read.
    fn stamped(sources: &[FlagFile]) -> Self {
        let stamps: Vec<_> = sources.iter().map(Stamp::of).collect();
        Self {
            is_recent: stamps.iter().flatten().any(Stamp::is_recent),
            stamps,
            ..Self::default()
        }
    }
}

fn read(sources: &[FlagFile]) -> anyhow::Result<Vec<Vec<u8>>> {
    sources.iter().map(FlagFile::read).collect()
}

fn digest(files: &[Vec<u8>]) -> Vec<u8> {
    let mut all = Context::new(&SHA256);
    for file in files {
        all.update(&file.len().to_le_bytes());
        all.update(file);
    }
    all.finish().as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Parses the first byte of each file; empty files are invalid.
    fn first_bytes(sources: &[FlagFile], files: &[Vec<u8>]) -> anyhow::Result<Vec<u8>> {
        let all = sources.iter().zip(files);
        all.map(|(source, file)| file.first().copied().ok_or(source.error("is empty")))
            .collect()
    }

    #[test]
    fn every_change_is_seen_and_a_bad_one_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["one", "two"].map(|name| dir.path().join(name));
        let sources = paths.clone().map(|path| FlagFile {
            flag: "--file".to_owned(),
            path,
        });
        let refused = ReloadableFiles::open(sources.clone().into(), first_bytes).err();
        assert!(
            refused
                .unwrap()
                .to_string()
                .ends_with("one can't be read: no such file or directory")
        );
        for path in &paths {
            fs::write(path, "a").unwrap();
        }
        let mut fresh = ReloadableFiles::open(sources.into(), first_bytes).unwrap();
        assert!(!fresh.reload());
        // Change the file several times without changing its size, within one tick of the file
        // system's clock.
        for byte in b'b'..b'z' {
            fs::write(&paths[1], [byte]).unwrap();
            assert!(fresh.reload() && !fresh.reload());
            assert_eq!(**fresh.value(), [b'a', byte]);
        }
        fs::write(&paths[0], "").unwrap();
        assert!(fresh.reload() && fresh.is_broken());
        assert!(fresh.seen.error.as_ref().unwrap().ends_with("is empty"));
        fs::remove_file(&paths[0]).unwrap();
        assert!(!fresh.reload());
        assert_eq!(**fresh.value(), *b"ay");
        // Replace the file through a symbolic link, as Kubernetes does.
        fs::write(dir.path().join("three"), "c").unwrap();
        std::os::unix::fs::symlink("three", &paths[0]).unwrap();
        assert!(fresh.reload());
        assert_eq!(**fresh.value(), *b"cy");
        assert_eq!(fresh.seen.error, None);
    }

    #[test]
    fn old_unchanged_file_is_not_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("one");
        fs::write(&path, "a").unwrap();
        let source = FlagFile {
            flag: "--file".to_owned(),
            path,
        };
        let mut fresh = ReloadableFiles::open(vec![source], first_bytes).unwrap();
        assert!(fresh.seen.is_recent);
        // Simulate a file that was written long ago, so that the check compares only its metadata.
        fresh.seen.is_recent = false;
        fresh.seen.digest.clear();
        assert!(!fresh.reload());
        assert!(fresh.seen.digest.is_empty());
    }
}
