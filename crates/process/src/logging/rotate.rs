//! The names of the server's rotated log files, and their cleanup.
//!
//! Names are the same as in etcd: `etcd.log` becomes `etcd-2026-01-31T12-00-00.000.log`. A separate
//! thread compresses rotated files and deletes those that exceed the age or count limit, so logging
//! only waits for the rename.

use super::RotatingFile;
use chrono::{DateTime, Local, Utc};
use flate2::{Compression, write::GzEncoder};
use std::{
    ffi::OsStr,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::{SystemTime, UNIX_EPOCH},
};
use sternpost_config::Rotation;

const GZIP_EXTENSION: &str = "gz";

/// A log file with rotation.
pub struct Rotated {
    paths: LogFilePaths,
    rules: Rotation,
    file: RotatingFile,
    /// Wakes the cleanup thread. Each cleanup checks all files, so one pending signal is enough.
    clean_up: SyncSender<()>,
}

impl Rotated {
    /// Opens the file at `path` for appending, or creates it.
    pub fn open(path: &Path, rules: Rotation) -> io::Result<Self> {
        let paths = LogFilePaths::new(path)?;
        fs::create_dir_all(&paths.dir)?;
        let file = RotatingFile::open(path.to_owned(), rules.bytes_max)?;
        let (clean_up, asked) = sync_channel(1);
        let cleanup_paths = paths.clone();
        thread::Builder::new()
            .name("log-rotation".to_owned())
            .spawn(move || {
                while asked.recv().is_ok() {
                    // An error is ignored: the next rotation retries.
                    let _ = cleanup_paths.clean_up(&rules, SystemTime::now());
                }
            })?;
        let _ = clean_up.try_send(());
        Ok(Self {
            paths,
            rules,
            file,
            clean_up,
        })
    }
}

impl Write for Rotated {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.file.is_full_for(line.len()) {
            let (now, is_local) = (SystemTime::now(), self.rules.local_time);
            // The log can't report its own errors. The old file stays in use.
            let _ = self.file.rotate(&self.paths.rotated_path(now, is_local));
            let _ = self.clean_up.try_send(());
        }
        self.file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The paths of the rotated files.
#[derive(Clone, Debug)]
struct LogFilePaths {
    dir: PathBuf,
    /// The part of a rotated file's name before the timestamp. `extension` is the part after the
    /// timestamp.
    stem: String,
    extension: String,
}

impl LogFilePaths {
    fn new(path: &Path) -> io::Result<Self> {
        let text = |part: Option<&OsStr>| part.map(|part| part.to_string_lossy().into_owned());
        let stem = text(path.file_stem()).ok_or(io::ErrorKind::InvalidInput)?;
        let extension = text(path.extension());
        let dir = path.parent().filter(|dir| *dir != Path::new(""));
        Ok(Self {
            dir: dir.unwrap_or(Path::new(".")).to_owned(),
            stem: stem + "-",
            extension: extension.map_or_else(String::new, |extension| format!(".{extension}")),
        })
    }

    fn rotated_path(&self, now: SystemTime, local: bool) -> PathBuf {
        let name = format!("{}{}{}", self.stem, stamp(now, local), self.extension);
        self.dir.join(name)
    }

    /// Returns the timestamp and the path of each rotated file, newest first.
    fn files(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let Some(name) = path.file_name().and_then(OsStr::to_str) else {
                continue;
            };
            let bare = name.strip_suffix(".gz").unwrap_or(name);
            let time = bare
                .strip_prefix(&self.stem)
                .and_then(|rest| rest.strip_suffix(&self.extension));
            if let Some(time) = time.filter(|time| is_stamp(time)) {
                files.push((time.to_owned(), path.clone()));
            }
        }
        files.sort_unstable_by(|one, other| other.cmp(one));
        Ok(files)
    }

    fn clean_up(&self, rules: &Rotation, now: SystemTime) -> io::Result<()> {
        let oldest = rules.age_max.and_then(|age| now.checked_sub(age));
        let oldest = oldest.map(|oldest| stamp(oldest, rules.local_time));
        for (at, (time, path)) in self.files()?.into_iter().enumerate() {
            let is_too_many = rules.files_max.is_some_and(|max| at >= max);
            if is_too_many || oldest.as_ref().is_some_and(|oldest| time < *oldest) {
                fs::remove_file(path)?;
            } else if rules.compress && path.extension() != Some(OsStr::new(GZIP_EXTENSION)) {
                compress(&path)?;
            }
        }
        Ok(())
    }
}

/// Compresses a file. The compressed file gets its final name once it is complete.
fn compress(path: &Path) -> io::Result<()> {
    let with = |end: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(end);
        PathBuf::from(name)
    };
    let (packing, compressed) = (with(".packing"), with(&format!(".{GZIP_EXTENSION}")));
    let mut options = OpenOptions::new();
    let target = options.create(true).truncate(true).write(true).mode(0o600);
    let mut encoder = GzEncoder::new(target.open(&packing)?, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?;
    fs::rename(packing, compressed)?;
    fs::remove_file(path)
}

/// Formats a time like `2026-01-31T12-00-00.000`. These strings sort chronologically.
fn stamp(time: SystemTime, local: bool) -> String {
    // Clamp the time to 1970. With a very large maximum age, the cutoff for deletion would
    // otherwise be too early to format.
    let time = DateTime::<Utc>::from(time.max(UNIX_EPOCH));
    let format = "%Y-%m-%dT%H-%M-%S%.3f";
    if local {
        time.with_timezone(&Local).format(format).to_string()
    } else {
        time.format(format).to_string()
    }
}

fn is_stamp(text: &str) -> bool {
    let form = "0000-00-00T00-00-00.000";
    text.len() == form.len()
        && text
            .bytes()
            .zip(form.bytes())
            .all(|(byte, wanted)| match wanted {
                b'0' => byte.is_ascii_digit(),
                _ => byte == wanted,
            })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Read as _, time::Duration};

    const RULES: Rotation = Rotation {
        bytes_max: 10,
        age_max: None,
        files_max: None,
        local_time: false,
        compress: false,
    };

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn a_full_file_is_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/etcd.log");
        let mut log = Rotated::open(&path, RULES).unwrap();
        for line in ["one\n", "two\n", "three\n"] {
            log.write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "three\n");
        let files = log.paths.files().unwrap();
        assert_eq!(files.len(), 1, "{files:?}");
        assert_eq!(fs::read_to_string(&files[0].1).unwrap(), "one\ntwo\n");
        // Simulate a restart: the new process continues with the existing file.
        let mut log = Rotated::open(&path, RULES).unwrap();
        log.write_all(b"fourth\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "fourth\n");
    }

    #[test]
    fn expired_files_are_deleted_and_the_rest_compressed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = LogFilePaths::new(&dir.path().join("a.log")).unwrap();
        for seconds in [100, 200, 300, 400] {
            fs::write(paths.rotated_path(at(seconds), false), format!("{seconds}")).unwrap();
        }
        fs::write(dir.path().join("a-other.log"), "").unwrap();
        let rules = Rotation {
            age_max: Some(Duration::from_secs(250)),
            files_max: Some(2),
            compress: true,
            ..RULES
        };
        paths.clean_up(&rules, at(500)).unwrap();
        let names: Vec<_> = paths
            .files()
            .unwrap()
            .into_iter()
            .map(|file| file.1)
            .collect();
        let name = |text: &str| dir.path().join(text);
        let expected = [
            name("a-1970-01-01T00-06-40.000.log.gz"),
            name("a-1970-01-01T00-05-00.000.log.gz"),
        ];
        assert_eq!(names, expected);
        let mut text = String::new();
        let compressed = File::open(&expected[0]).unwrap();
        let mut decoder = flate2::read::GzDecoder::new(compressed);
        decoder.read_to_string(&mut text).unwrap();
        assert_eq!(text, "400");
        paths.clean_up(&rules, at(600)).unwrap();
        assert_eq!(paths.files().unwrap().len(), 1);
        assert!(name("a-other.log").exists());
    }
}
