//! A queue of the source's changes that still have to be applied to the copy.
//!
//! The watch on the source has to be read continuously, or a compaction could remove changes before
//! they are received. Changes therefore pile up while the snapshot is downloaded. They may not fit
//! into memory, so the queue is a file.

use crate::errors::MigrateError;
use parking_lot::{Condvar, Mutex};
use prost::Message as _;
use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    time::{Duration, Instant},
};
use sternpost_proto::{etcdserverpb::WatchResponse, mvccpb::Event};

/// Once the queue is drained, the file is truncated if it is larger than this. Otherwise its space
/// is reused.
const KEPT_BYTES: u64 = 64 << 20;

/// A file-backed queue of complete revisions, in order.
pub struct Journal {
    inner: Mutex<Inner>,
    changed: Condvar,
}

struct Inner {
    file: File,
    written: u64,
    taken: u64,
    /// The reason why no more changes will come.
    end: Option<MigrateError>,
}

impl Journal {
    /// Creates an empty journal in this file.
    pub fn create(path: &Path) -> io::Result<Self> {
        let options = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(path)?;
        Ok(Self {
            inner: Mutex::new(Inner {
                file: options,
                written: 0,
                taken: 0,
                end: None,
            }),
            changed: Condvar::new(),
        })
    }

    /// Appends the changes of one or more revisions.
    pub fn add(&self, events: Vec<Event>) -> io::Result<()> {
        let changes = WatchResponse {
            events,
            ..Default::default()
        };
        let length = changes.encoded_len();
        let mut record = Vec::with_capacity(length + 8);
        record.extend_from_slice(&(length as u64).to_le_bytes());
        record.extend_from_slice(&changes.encode_to_vec());
        let mut inner = self.inner.lock();
        inner.file.write_all_at(&record, inner.written)?;
        inner.written += record.len() as u64;
        self.changed.notify_all();
        Ok(())
    }

    /// Marks the end: no more changes will come.
    pub fn end(&self, why: MigrateError) {
        self.inner.lock().end = Some(why);
        self.changed.notify_all();
    }

    /// Returns the next changes. Waits at most `wait` for them, and returns an empty list if none
    /// came.
    pub fn take(&self, wait: Duration) -> Result<Vec<Event>, MigrateError> {
        let until = Instant::now() + wait;
        let mut inner = self.inner.lock();
        while inner.taken == inner.written {
            if let Some(why) = &inner.end {
                return Err(why.clone());
            }
            if self.changed.wait_until(&mut inner, until).timed_out() {
                return Ok(Vec::new());
            }
        }
        let taken = inner.next();
        taken.map_err(|error| MigrateError::Fatal(format!("can't read the journal: {error}")))
    }
}

impl Inner {
    fn next(&mut self) -> io::Result<Vec<Event>> {
        let mut length = [0; 8];
        self.file.read_exact_at(&mut length, self.taken)?;
        let length = usize::try_from(u64::from_le_bytes(length)).map_err(io::Error::other)?;
        let mut record = vec![0; length];
        self.file.read_exact_at(&mut record, self.taken + 8)?;
        self.taken += 8 + length as u64;
        if self.taken == self.written {
            if self.written > KEPT_BYTES {
                self.file.set_len(0)?;
            }
            (self.taken, self.written) = (0, 0);
        }
        let changes = WatchResponse::decode(record.as_slice())?;
        Ok(changes.events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::mvccpb::KeyValue;

    const NOW: Duration = Duration::ZERO;

    fn change(revision: i64, length: usize) -> Vec<Event> {
        let kv = KeyValue {
            key: "k".into(),
            value: vec![7; length].into(),
            mod_revision: revision,
            ..Default::default()
        };
        vec![Event {
            kv: Some(kv),
            ..Default::default()
        }]
    }

    #[test]
    fn changes_are_returned_in_order_and_the_file_is_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("changes");
        let journal = Journal::create(&path).unwrap();
        assert_eq!(journal.take(NOW), Ok(Vec::new()));
        for revision in 1..=9 {
            journal.add(change(revision, 8 << 20)).unwrap();
        }
        let why = MigrateError::Missed("gone".to_owned());
        journal.end(why.clone());
        for revision in 1..=9 {
            assert_eq!(journal.take(NOW), Ok(change(revision, 8 << 20)));
        }
        assert_eq!(path.metadata().unwrap().len(), 0);
        assert_eq!(journal.take(NOW), Err(why));
    }
}
