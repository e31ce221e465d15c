//! The takeover note: a file that is written when etcd's data is converted to Sternpost's format.
//! It records the last entry that etcd's log and ours have in common, and the sizes and
//! modification times of etcd's files. When the member starts again, it uses the note to tell
//! whether etcd has run since the takeover.

use super::source::{EntryId, FileStamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path};
use sternpost_storage::layout;

/// The format that this version writes. Notes in another format are ignored.
const FORMAT: u32 = 1;

/// The takeover note.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverNote {
    format: u32,
    /// The last entry that was taken over.
    pub last: EntryId,
    pub(super) files: Vec<FileStamp>,
    /// Whether the first write since the takeover is certain to lock etcd out.
    #[serde(default)]
    pub locks_out: bool,
    /// Whether this member's HashKV has matched that of a majority since the takeover.
    #[serde(default)]
    pub compared: bool,
}

impl TakeoverNote {
    /// A note about a takeover that ended with the entry `last`. `files` describes etcd's files at
    /// that time.
    pub fn new(last: EntryId, files: Vec<FileStamp>) -> Self {
        Self {
            format: FORMAT,
            last,
            files,
            locks_out: false,
            compared: false,
        }
    }

    /// Reads a note. Returns `None` if it is missing or unreadable. This is not an error, because
    /// the same facts can be derived from the logs, only more slowly.
    pub fn read(path: &Path) -> Option<Self> {
        let bytes = fs::read(path).ok()?;
        let note: Self = serde_json::from_slice(&bytes).ok()?;
        (note.format == FORMAT).then_some(note)
    }

    /// Writes the note atomically. It is durable when this function returns.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        layout::write_atomically(path, &serde_json::to_vec(self)?)
    }

    /// Changes the note of a running member, if there is one.
    pub fn update(path: &Path, change: impl FnOnce(&mut Self)) -> io::Result<()> {
        static UPDATING: Mutex<()> = Mutex::new(());
        let _updating = UPDATING.lock();
        let Some(old) = Self::read(path) else {
            return Ok(());
        };
        let mut new = old.clone();
        change(&mut new);
        if new == old { Ok(()) } else { new.write(path) }
    }

    /// Whether etcd's files are unchanged since the note was written.
    pub fn is_of(&self, files: &[FileStamp]) -> bool {
        self.files == files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_unknown_note_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("handover");
        assert_eq!(TakeoverNote::read(&path), None);
        let last = EntryId {
            term: 3,
            index: u64::MAX,
            checksum: 7,
        };
        let note = TakeoverNote::new(last, Vec::new());
        note.write(&path).unwrap();
        assert_eq!(TakeoverNote::read(&path), Some(note.clone()));
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace("\"format\":1", "\"format\":2")).unwrap();
        assert_eq!(TakeoverNote::read(&path), None);
        fs::write(&path, &text[..text.len() / 2]).unwrap();
        assert_eq!(TakeoverNote::read(&path), None);
    }
}
