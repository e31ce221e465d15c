//! Refuses a data directory that contains an older copy of its member's data.
//!
//! When a node detects an older copy, it writes a marker file (the note) and exits. The note contains
//! the member's ID, and the term and entry that the member had acknowledged. It is removed if a later
//! start finds that the log reaches that term and entry, which means that the newer data was
//! restored, or that the directory belongs to another member. Otherwise the member stays out of
//! consensus until `consensus::startup_check` has heard from every voter.

use super::Refusal;
use crate::types::{Acknowledged, OpenError, log_id};
use std::{
    io,
    path::{Path, PathBuf},
};
use sternpost_storage::layout::Marker;

/// A member, and the location of its data.
#[derive(Clone, Debug)]
pub(crate) struct DataLocation {
    member: u64,
    wal: PathBuf,
    parent: PathBuf,
}

impl DataLocation {
    /// Describes where the data of `member` is: its log is in `wal`, and its state machine's store
    /// is at `store`.
    pub(crate) fn new(member: u64, wal: &Path, store: &Path) -> Self {
        Self {
            member,
            wal: wal.to_path_buf(),
            parent: store.parent().unwrap_or(store).to_path_buf(),
        }
    }

    /// Writes the note, because the data ends at `found` although the member has acknowledged more.
    pub(super) fn mark_stale(&self, found: Acknowledged, acknowledged: Acknowledged) -> Refusal {
        if let Err(error) = self.write(acknowledged) {
            // A failure to write the note is not fatal. The other members also know what this
            // member acknowledged, and it asks them again at its next start.
            let note = self.note();
            tracing::error!("{}: can't be written: {error}", note.display());
        }
        self.describe(found, acknowledged)
    }

    /// Returns the refusal of an earlier run, unless the data has been replaced since.
    pub(crate) fn check(&self, found: Acknowledged) -> Result<Option<Refusal>, OpenError> {
        let noted = self.read().map_err(|error| self.failed(error))?;
        let Some((member, acknowledged)) = noted else {
            return Ok(None);
        };
        if member == self.member && found < acknowledged {
            return Ok(Some(self.describe(found, acknowledged)));
        }
        tracing::info!("data directory: the older copy of a member's data has been replaced");
        self.accept().map(|()| None)
    }

    /// Sets the marker that makes the revision jump. The member can't tell which writes are lost: the
    /// voters that remember its acknowledgements may lack later ones.
    pub(super) fn mark_rollback(&self) -> Result<(), OpenError> {
        if Marker::RolledBack.path(&self.parent).exists() {
            return Ok(());
        }
        let marked = Marker::RolledBack.write(&self.parent, "0\n");
        marked.map_err(|error| self.failed(error))
    }

    /// Sets the marker that keeps the member from starting beside another cluster.
    pub(super) fn mark_rival(&self, cause: &str) {
        if let Err(error) = Marker::Rival.write(&self.parent, cause) {
            tracing::error!(%error, "the next start won't know of the other cluster");
        }
    }

    /// Removes the note, if there is one: the data is valid, or an operator has accepted it.
    pub(crate) fn accept(&self) -> Result<(), OpenError> {
        Marker::OlderCopy
            .remove(&self.parent)
            .map_err(|error| self.failed(error))
    }

    fn failed(&self, source: io::Error) -> OpenError {
        OpenError::Io {
            path: self.note().display().to_string(),
            source,
        }
    }

    fn describe(&self, found: Acknowledged, acknowledged: Acknowledged) -> Refusal {
        let (parent, wal) = (self.parent.display(), self.wal.display());
        Refusal::OlderCopy {
            place: if self.wal.starts_with(&self.parent) {
                parent.to_string()
            } else {
                format!("{parent} and {wal}")
            },
            member: self.member,
            found,
            acknowledged,
        }
    }

    /// The refusal of data that was taken over in etcd's term `own`, although etcd has since reached
    /// `theirs`.
    pub(super) fn describe_takeover(&self, own: u64, theirs: u64) -> Refusal {
        Refusal::OutdatedTakeover {
            parent: self.parent.display().to_string(),
            wal: self.wal.display().to_string(),
            own,
            theirs,
        }
    }

    fn note(&self) -> PathBuf {
        Marker::OlderCopy.path(&self.parent)
    }

    fn write(&self, acknowledged: Acknowledged) -> io::Result<()> {
        let last = acknowledged.last.map_or("-".to_owned(), |last| {
            format!("{} {}", last.leader_id.term, last.index)
        });
        let text = format!("{:x} {} {last}\n", self.member, acknowledged.term);
        Marker::OlderCopy.write(&self.parent, &text)
    }

    fn read(&self) -> io::Result<Option<(u64, Acknowledged)>> {
        let Some(text) = Marker::OlderCopy.read(&self.parent)? else {
            return Ok(None);
        };
        let noted = parse(&text).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Some(noted))
    }
}

/// Parses the note, which contains the member ID, the term and the last entry. The entry is written
/// as its term and index, or as a dash if there was no entry.
fn parse(text: &str) -> Option<(u64, Acknowledged)> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let (member, term, last) = match fields[..] {
        [member, term, "-"] => (member, term, None),
        [member, term, last, index] => {
            let last = log_id(last.parse().ok()?, index.parse().ok()?);
            (member, term, Some(last))
        }
        _ => return None,
    };
    let term = term.parse().ok()?;
    let member = u64::from_str_radix(member, 16).ok()?;
    Some((member, Acknowledged { term, last }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_copy_is_refused_until_the_newer_data_is_restored() {
        let dir = tempfile::tempdir().unwrap();
        let place = DataLocation::new(0xab, &dir.path().join("wal"), &dir.path().join("state"));
        let state = |term, last| Acknowledged { term, last };
        let old = state(3, Some(log_id(2, 8)));
        for acknowledged in [state(3, Some(log_id(3, 99))), state(4, None)] {
            assert_eq!(place.check(old).unwrap(), None);
            let refusal = place.mark_stale(old, acknowledged);
            let text = refusal.to_string();
            for part in [
                "member remove ab",
                dir.path().to_str().unwrap(),
                "entry 9 in term 3",
            ] {
                assert!(text.contains(part), "{text}");
            }
            for _ in 0..2 {
                assert_eq!(place.check(old).unwrap().as_ref(), Some(&refusal));
            }
            assert_eq!(place.check(acknowledged).unwrap(), None);
        }
        place.mark_stale(old, state(4, None));
        let other = DataLocation::new(0xcd, &dir.path().join("wal"), &dir.path().join("state"));
        other.check(Acknowledged::default()).unwrap();
        assert_eq!(place.check(old).unwrap(), None);
        std::fs::write(place.note(), "ab 3 x").unwrap();
        place.check(old).unwrap_err();
    }
}
