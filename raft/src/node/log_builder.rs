//! Creates the log of a member whose state machine starts from a snapshot or from etcd's data.

use crate::{
    types::{Entry, Identity, Observer, OpenError, Vote, codec, log_id},
    wal::{LogStore, SEGMENT_BYTES, WalOptions},
};
use openraft::storage::{IOFlushed, RaftLogStorage as _};
use std::{io, path::Path, sync::Arc};
use sternpost_proto::internal;
use sternpost_storage::LogMark;
use tokio::runtime::{Builder, Runtime};

/// A log under construction. Its methods block, so it must not be used on a Tokio runtime.
pub struct LogBuilder {
    log: LogStore,
    runtime: Runtime,
    /// The log's directory, for error messages.
    dir: String,
    last: LogMark,
}

impl LogBuilder {
    /// Creates a log in `dir`, which must not contain one. The log continues after the entry
    /// `before`.
    pub fn begin(dir: &Path, identity: Identity, before: LogMark) -> Result<Self, OpenError> {
        let options = WalOptions {
            dir: dir.to_owned(),
            segment_bytes: SEGMENT_BYTES,
            identity: Some(identity),
            unsafe_no_fsync: false,
        };
        let runtime = Builder::new_current_thread().build();
        let runtime = runtime.map_err(|source| OpenError::Io {
            path: dir.display().to_string(),
            source,
        })?;
        let (log, found) = LogStore::open(&options, Arc::new(Silent))?;
        let builder = Self {
            log,
            runtime,
            dir: dir.display().to_string(),
            last: before,
        };
        let begun = match found.last {
            None => builder.log.forward(log_id(before.term, before.index)),
            Some(_) => Err(io::Error::other("the directory already contains a log")),
        };
        begun.map_err(|error| builder.open_error(&error))?;
        Ok(builder)
    }

    /// Appends entries, which must follow the last one without a gap. They are durable when this
    /// returns.
    pub fn append(&mut self, entries: Vec<internal::LogEntry>) -> Result<(), OpenError> {
        let entries: io::Result<Vec<Entry>> =
            entries.into_iter().map(codec::entry_from_message).collect();
        let appended = entries.and_then(|entries| self.append_all(entries));
        appended.map_err(|error| self.open_error(&error))
    }

    fn append_all(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        for entry in &entries {
            let next = LogMark {
                term: entry.log_id.leader_id.term,
                index: entry.log_id.index,
            };
            if next.index != self.last.index + 1 || next.term < self.last.term {
                let (last, next) = (self.last, next);
                return Err(io::Error::other(format!("{next:?} can't follow {last:?}")));
            }
            self.last = next;
        }
        if entries.is_empty() {
            return Ok(());
        }
        let (log, last) = (&mut self.log, self.last.index);
        self.runtime.block_on(async {
            log.append(entries, IOFlushed::noop()).await?;
            let written = log.durable().wait(last).await;
            written.map_err(|_| io::Error::other("the log has stopped"))
        })
    }

    /// Completes the log: records a vote for `voted_for` in `term`, and that the entries up to
    /// `committed` are committed. The log is durable when this returns, but the caller must sync
    /// the parent directory.
    pub fn finish(
        mut self,
        term: u64,
        voted_for: u64,
        committed: Option<LogMark>,
    ) -> Result<(), OpenError> {
        let vote = Vote::new(term, voted_for);
        let committed = committed.map(|mark| log_id(mark.term, mark.index));
        let log = &mut self.log;
        let ended = self.runtime.block_on(async {
            if committed.is_some() {
                log.save_committed(committed).await?;
            }
            log.save_vote(&vote).await
        });
        ended.map_err(|error| self.open_error(&error))
    }

    fn open_error(&self, error: &io::Error) -> OpenError {
        OpenError::Log(format!("{}: {error}", self.dir))
    }
}

impl Drop for LogBuilder {
    fn drop(&mut self) {
        self.log.close();
    }
}

/// The observer for a log that is used without a node. It only logs fatal errors.
pub(super) struct Silent;

impl Observer for Silent {
    fn fatal(&self, text: &str) {
        tracing::error!("raft log failed: {text}");
    }
}

#[cfg(test)]
mod tests {
    use super::{super::reader::LogReader, *};
    use crate::types::EntryPayload;
    use internal::{Blank, LogEntry, LogId, log_entry::Payload};
    use openraft::RaftLogReader as _;

    fn blank(term: u64, index: u64) -> LogEntry {
        LogEntry {
            log_id: Some(LogId { term, index }),
            payload: Some(Payload::Blank(Blank::default())),
        }
    }

    #[test]
    fn a_built_log_continues_after_the_given_entry() {
        let dir = tempfile::tempdir().unwrap();
        let wal = dir.path().join("wal");
        let identity = Identity {
            member_id: 7,
            cluster_id: 9,
        };
        let mark = |term, index| LogMark { term, index };
        let mut log = LogBuilder::begin(&wal, identity, mark(3, 100)).unwrap();
        for open_error in [blank(3, 102), blank(2, 101)] {
            assert!(log.append(vec![open_error]).is_err());
        }
        drop(log);
        std::fs::remove_dir_all(&wal).unwrap();

        let mut log = LogBuilder::begin(&wal, identity, mark(3, 100)).unwrap();
        log.append(vec![blank(3, 101), blank(5, 102)]).unwrap();
        log.finish(6, 7, Some(mark(3, 101))).unwrap();
        let options = WalOptions {
            dir: wal,
            segment_bytes: SEGMENT_BYTES,
            identity: None,
            unsafe_no_fsync: false,
        };
        let (mut log, found) = LogStore::open(&options, Arc::new(Silent)).unwrap();
        assert_eq!(found.identity, identity);
        assert_eq!(found.purged, Some(log_id(3, 100)));
        assert_eq!(found.last, Some(log_id(5, 102)));
        assert_eq!(found.committed, Some(log_id(3, 101)));
        assert_eq!(found.vote, Some(Vote::new(6, 7)));
        let runtime = Builder::new_current_thread().build().unwrap();
        let entries = runtime.block_on(log.limited_get_log_entries(101, 103));
        let entries = entries.unwrap();
        assert!(matches!(entries[1].payload, EntryPayload::Blank));
        assert_eq!(entries.len(), 2);
        log.close();
        drop(log);

        let mut reader = LogReader::open(&options.dir).unwrap();
        assert_eq!((reader.range(), reader.vote()), (101..103, (6, 7)));
        let mut read = Vec::new();
        reader.each(&mut |entry| read.push(entry)).unwrap();
        assert_eq!(read, [blank(3, 101), blank(5, 102)]);
    }
}
