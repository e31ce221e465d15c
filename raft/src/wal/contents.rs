//! Inspects the log's directory before anything is opened.
//!
//! The directory may contain files that are not part of a log. If it is a separate volume, it
//! contains `lost+found` or `.snapshot` from the start, and operators may keep files there too.
//! Only entries in a Sternpost log prove that this member has taken part in its cluster.

use super::{
    files::Directory,
    recover,
    segment::{self, SPARE},
};
use std::{fs, io, path::Path};

/// The maximum number of unrelated file names to report.
const OTHERS_MAX: usize = 10;

/// The contents of the log's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Whether a log exists, even one whose creation was interrupted.
    pub has_log: bool,
    /// Whether the log contains more than the entry that bootstraps a cluster. If it doesn't, the
    /// member may have lost its data, and must ask its peers whether it has run before.
    pub has_entries: bool,
    /// The names of a few other files and directories, which the log does not touch.
    pub others: Vec<String>,
}

impl Contents {
    /// Inspects a directory, which may be missing.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            entries => entries?,
        };
        let (mut sequences, mut others) = (Vec::new(), Vec::new());
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_file = entry.file_type()?.is_file();
            match segment::sequence(&name) {
                Some(sequence) if is_file => sequences.push(sequence),
                _ if is_file && is_auxiliary(&name) => {}
                _ if others.len() < OTHERS_MAX => others.push(name),
                _ => {}
            }
        }
        others.sort_unstable();
        Ok(Self {
            has_log: !sequences.is_empty(),
            has_entries: match sequences.as_slice() {
                [] => false,
                [1] => recover::has_entries(&Directory::read_only(dir)?),
                // Any segment other than the first exists only after the first one has filled up.
                _ => true,
            },
            others,
        })
    }
}

/// Whether a file is one of the log's auxiliary files: the file prepared as the next segment, or a
/// purge note (a file whose name records a purge).
fn is_auxiliary(name: &str) -> bool {
    name == SPARE || segment::noted_purge(name).is_some()
}

/// Removes the log in a directory, and nothing else there.
pub fn remove_log(dir: &Path) -> io::Result<()> {
    each_file(dir, &mut |path| fs::remove_file(path))
}

/// Moves the files of the log in `from` to `to`, which is on the same file system. An interrupted
/// call can be repeated: files that were already moved stay in `to`.
pub fn move_log(from: &Path, to: &Path) -> io::Result<()> {
    each_file(from, &mut |path| {
        let name = path.file_name().unwrap_or_default();
        fs::rename(path, to.join(name))
    })
}

/// Visits the files of the log in a directory, which may be missing.
fn each_file(dir: &Path, visit: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_ours = segment::sequence(&name).is_some() || is_auxiliary(&name);
        if is_ours && entry.file_type()?.is_file() {
            visit(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        types::{Entry, EntryPayload, Identity, Vote, log_id},
        wal::store::{LogStore, WalOptions},
    };
    use openraft::storage::{IOFlushed, RaftLogStorage as _};
    use std::sync::Arc;

    struct TestObserver;

    impl crate::types::Observer for TestObserver {
        fn fatal(&self, text: &str) {
            panic!("{text}");
        }
    }

    fn open(dir: &Path) -> LogStore {
        let options = WalOptions {
            dir: dir.to_path_buf(),
            segment_bytes: 1 << 16,
            identity: Some(Identity {
                member_id: 1,
                cluster_id: 7,
            }),
            unsafe_no_fsync: false,
        };
        LogStore::open(&options, Arc::new(TestObserver)).unwrap().0
    }

    /// Creates unrelated files and directories, like those that come with a volume or that an
    /// operator might leave in it.
    fn add_unrelated(dir: &Path) -> [&'static str; 6] {
        let others = [
            ".snapshot",
            "0000000000000001.log.bak",
            "0000000000000002.log",
            "1.log",
            "lost+found",
            "notes",
        ];
        for name in others {
            if name.contains("1.log") || name == "notes" {
                fs::write(dir.join(name), name).unwrap()
            } else {
                fs::create_dir_all(dir.join(name)).unwrap()
            }
        }
        others
    }

    #[tokio::test]
    async fn unrelated_files_are_neither_counted_nor_touched() {
        let dir = tempfile::tempdir().unwrap();
        let missing = Contents::of(&dir.path().join("missing")).unwrap();
        assert_eq!(missing, Contents::default());
        let others = add_unrelated(dir.path());
        fs::write(dir.path().join(SPARE), "left over").unwrap();
        let contents = || Contents::of(dir.path()).unwrap();
        assert_eq!(contents().others, others);
        assert!(!contents().has_log && !contents().has_entries);

        // Simulate a first start that is interrupted at three points: after the log's header is
        // written, after a vote, and after the entry that bootstraps a cluster.
        open(dir.path()).close();
        assert!(contents().has_log && !contents().has_entries);
        let mut log = open(dir.path());
        log.save_vote(&Vote::new(1, 1)).await.unwrap();
        log.close();
        for index in 0..2 {
            assert!(!contents().has_entries);
            let mut log = open(dir.path());
            let entry = Entry {
                log_id: log_id(1, index),
                payload: EntryPayload::Blank,
            };
            log.append([entry], IOFlushed::noop()).await.unwrap();
            log.close();
        }
        assert!(contents().has_entries);
        assert_eq!(contents().others, others);
        let elsewhere = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            move_log(dir.path(), elsewhere.path()).unwrap();
            assert!(!contents().has_log && Contents::of(elsewhere.path()).unwrap().has_entries);
        }
        remove_log(elsewhere.path()).unwrap();
        assert!(!Contents::of(elsewhere.path()).unwrap().has_log);
        assert_eq!(contents().others, others);
    }

    #[test]
    fn an_unreadable_log_counts_as_having_entries() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(segment::name(1)), "damaged").unwrap();
        assert!(Contents::of(dir.path()).unwrap().has_entries);
    }

    #[test]
    fn only_a_few_unrelated_files_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        for number in 0..OTHERS_MAX + 5 {
            fs::write(dir.path().join(format!("notes-{number}")), "").unwrap();
        }
        assert_eq!(Contents::of(dir.path()).unwrap().others.len(), OTHERS_MAX);
    }

    #[test]
    fn a_missing_directory_has_no_log_to_remove_or_move() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing");
        remove_log(&missing).unwrap();
        move_log(&missing, dir.path()).unwrap();
    }

    #[test]
    fn a_path_that_can_not_be_listed_does_not_count_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        for error in [
            Contents::of(&file).unwrap_err(),
            remove_log(&file).unwrap_err(),
            move_log(&file, dir.path()).unwrap_err(),
        ] {
            assert_eq!(error.kind(), io::ErrorKind::NotADirectory);
        }
    }
}
