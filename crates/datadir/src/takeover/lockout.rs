//! Keeps etcd from starting on its old files once they lack a client's write.
//!
//! An etcd member on such files would vote as if it had never acknowledged the write, and could
//! form a quorum without it. So etcd's log files are renamed before the first write enters this
//! member's log. The new names still end in `.wal`. etcd therefore knows that it has run before,
//! finds no log that it can open, and exits. Without any `.wal` file, it would start a new cluster.
//! Then a `placeholder` replaces etcd's database, which is about to become outdated.
//!
//! A received snapshot doesn't lock. Its writes are committed, so a majority is locked already.

use super::{
    note::TakeoverNote,
    placeholder,
    source::{EntryId, LOCKED, etcd_name, files},
    trace::Trace,
};
use anyhow::anyhow;
use std::{
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};
use sternpost_proto::internal::LogEntry;
use sternpost_raft::{AppendGuard, LogReader};
use sternpost_storage::layout::{self, Marker};

/// Locks etcd out before the first write is appended.
pub struct Lockout {
    member: PathBuf,
    wal: PathBuf,
    /// The last entry that was taken over.
    last: EntryId,
    is_armed: AtomicBool,
}

impl Lockout {
    /// Returns `None` if `wal` has no log that etcd could start on. Locks at once if our log, which
    /// must not be open, shows that a client has written or may have.
    pub fn arm(member: &Path, wal: &Path) -> anyhow::Result<Option<Self>> {
        let log = files(wal).map_err(|error| anyhow!("{}: {error}", wal.display()))?;
        if log.iter().all(|file| is_locked(file)) {
            return Ok(None);
        }
        let note = TakeoverNote::read(&Marker::Takeover.path(member));
        let lockout = Self {
            member: member.to_owned(),
            wal: wal.to_owned(),
            last: note.as_ref().map(|note| note.last).unwrap_or_default(),
            is_armed: AtomicBool::new(true),
        };
        let mut ours = LogReader::open(wal)?;
        // Without `locks_out` in the note, purged entries may include writes that locked nothing.
        let mut is_due =
            ours.range().start > lockout.last.index + 1 && !note.is_some_and(|note| note.locks_out);
        ours.each(&mut |entry| is_due = is_due || lockout.is_write(&entry))?;
        let is_partial =
            log.iter().any(|file| is_locked(file)) || placeholder::etcd_database(member).is_none();
        if is_due || is_partial {
            lockout.lock()?;
        }
        Ok(Some(lockout))
    }

    fn is_write(&self, entry: &LogEntry) -> bool {
        let (trace, at) = (Trace::of_ours(entry), entry.log_id.unwrap_or_default());
        // A membership change has no request ID. Only its position shows whether etcd made it.
        let is_etcds = trace.id == 0 && (at.term, at.index) <= (self.last.term, self.last.index);
        trace.is_write && !is_etcds
    }

    fn lock(&self) -> io::Result<()> {
        lock(&self.wal)?;
        placeholder::install(&self.member);
        self.is_armed.store(false, Relaxed);
        tracing::info!(
            dir = %self.wal.display(),
            "takeover: clients write to this member, so etcd can no longer start on its old files; `sternpost unlock-etcd` \
             lifts the lock"
        );
        Ok(())
    }
}

impl AppendGuard for Lockout {
    fn is_armed(&self) -> bool {
        self.is_armed.load(Relaxed)
    }

    fn before_append(&self, entry: &LogEntry) -> io::Result<()> {
        if self.is_armed() && self.is_write(entry) {
            self.lock()
        } else {
            Ok(())
        }
    }
}

/// Locks etcd out. Renames the oldest file first: after a crash, etcd must not find a log that lacks
/// its end.
pub(super) fn lock(wal: &Path) -> io::Result<()> {
    let renamed = files(wal).and_then(|log| rename(wal, &log, LOCKED));
    renamed.map_err(|error| {
        io::Error::other(format!(
            "can't rename etcd's *.wal files in {}, which keeps etcd from serving their outdated data: {error}",
            wal.display()
        ))
    })
}

/// Whether one of etcd's log files has the name that hides it from etcd.
pub fn is_locked(file: &Path) -> bool {
    !file.ends_with(etcd_name(file))
}

/// Gives etcd's log files their names back, the newest first.
pub fn unlock(wal: &Path) -> io::Result<()> {
    let mut log = files(wal)?;
    log.reverse();
    rename(wal, &log, "")
}

/// Renames files durably, one after the other.
fn rename(wal: &Path, log: &[PathBuf], prefix: &str) -> io::Result<()> {
    for file in log {
        layout::rename(file, &wal.join(format!("{prefix}{}", etcd_name(file))))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use sternpost_proto::internal::{LogId, Membership, log_entry::Payload};
    use sternpost_raft::{Identity, LogBuilder};
    use sternpost_storage::LogMark;
    use tempfile::TempDir;

    const NAMES: [&str; 2] = [
        "0000000000000000-0000000000000000.wal",
        "0000000000000001-0000000000000005.wal",
    ];

    /// A directory that was taken over at entry 9 of term 2. Our log is purged up to `purged`.
    fn taken_over(purged: u64, note_fields: &str) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity {
            member_id: 1,
            cluster_id: 7,
        };
        let before = LogMark {
            term: 2,
            index: purged,
        };
        let log = LogBuilder::begin(dir.path(), identity, before).unwrap();
        log.finish(2, 1, None).unwrap();
        for name in NAMES {
            fs::write(dir.path().join(name), "old").unwrap();
        }
        fs::create_dir(dir.path().join("snap")).unwrap();
        fs::write(dir.path().join("snap/db"), "old").unwrap();
        let last = r#""last":{"term":2,"index":9,"checksum":0}"#;
        let note = format!(r#"{{"format":1,{last},"files":[]{note_fields}}}"#);
        fs::write(Marker::Takeover.path(dir.path()), note).unwrap();
        dir
    }

    fn arm(dir: &TempDir) -> Option<Lockout> {
        Lockout::arm(dir.path(), dir.path()).unwrap()
    }

    fn visible(dir: &TempDir) -> [bool; 2] {
        NAMES.map(|name| dir.path().join(name).exists())
    }

    #[test]
    fn purged_entries_lock_only_if_the_note_lacks_locks_out() {
        for (purged, fields, locks) in [
            (9, "", false),
            (10, "", true),
            (10, r#","locks_out":true"#, false),
        ] {
            let dir = taken_over(purged, fields);
            assert_eq!(arm(&dir).unwrap().is_armed(), !locks);
            assert_eq!(placeholder::etcd_database(dir.path()).is_some(), !locks);
            assert_eq!(visible(&dir), [!locks; 2]);
        }
    }

    #[test]
    fn a_membership_change_locks_unless_etcd_made_it() {
        for (term, index, locks) in [(2, 9, false), (3, 8, true), (2, 10, true)] {
            let dir = taken_over(7, "");
            let entry = LogEntry {
                log_id: Some(LogId { term, index }),
                payload: Some(Payload::Membership(Membership::default())),
            };
            arm(&dir).unwrap().before_append(&entry).unwrap();
            assert_eq!(visible(&dir), [!locks; 2]);
        }
    }

    #[test]
    fn an_interrupted_lock_keeps_the_end_of_the_log_and_is_completed() {
        let dir = taken_over(9, "");
        let obstacle = dir.path().join(format!("{LOCKED}{}", NAMES[1]));
        fs::create_dir(&obstacle).unwrap();
        let lockout = arm(&dir).unwrap();
        assert!(lockout.lock().is_err() && lockout.is_armed());
        assert_eq!(visible(&dir), [false, true]);
        fs::remove_dir(obstacle).unwrap();
        arm(&dir);
        assert_eq!(visible(&dir), [false; 2]);
        assert!(arm(&dir).is_none());
    }

    #[test]
    fn unlocking_keeps_a_file_that_was_restored_over_the_lock() {
        let dir = taken_over(10, "");
        arm(&dir);
        fs::write(dir.path().join(NAMES[1]), "restored").unwrap();
        unlock(dir.path()).unwrap();
        let contents = NAMES.map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
        assert_eq!(contents, ["old", "restored"]);
    }
}
