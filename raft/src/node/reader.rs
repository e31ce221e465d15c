//! Reads the log of a member that is not running. Startup uses this if it finds etcd's data next to
//! the log: startup then needs to know which entries the member has accepted since it was migrated
//! from etcd.

use super::log_builder::Silent;
use crate::{
    types::{OpenError, codec},
    wal::{LogStore, SEGMENT_BYTES, WalOptions},
};
use openraft::RaftLogReader as _;
use std::{io, ops::Range, path::Path, sync::Arc};
use sternpost_proto::internal;
use tokio::runtime::{Builder, Runtime};

/// An existing log. Its methods block, so it must not be used on a Tokio runtime.
pub struct LogReader {
    log: LogStore,
    runtime: Runtime,
    /// The log's directory, for error messages.
    dir: String,
    vote: (u64, u64),
}

impl LogReader {
    /// Opens the log in `dir`, which must contain one.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        let options = WalOptions {
            dir: dir.to_owned(),
            segment_bytes: SEGMENT_BYTES,
            identity: None,
            unsafe_no_fsync: false,
        };
        let runtime = Builder::new_current_thread().build();
        let runtime = runtime.map_err(|source| OpenError::Io {
            path: dir.display().to_string(),
            source,
        })?;
        let (log, found) = LogStore::open(&options, Arc::new(Silent))?;
        let vote = found.vote.as_ref().map(codec::vote_to_message);
        Ok(Self {
            log,
            runtime,
            dir: dir.display().to_string(),
            vote: vote.map_or((0, 0), |vote| (vote.term, vote.node_id)),
        })
    }

    /// The range of indexes that the log contains.
    pub fn range(&self) -> Range<u64> {
        self.log.range()
    }

    /// The newest term in the log, and the candidate that this member has voted for in that term.
    pub fn vote(&self) -> (u64, u64) {
        self.vote
    }

    /// Calls `visit` with all entries in order. About a megabyte is read at a time.
    pub fn each(&mut self, visit: &mut dyn FnMut(internal::LogEntry)) -> Result<(), OpenError> {
        let Range { mut start, end } = self.range();
        while start < end {
            let read = self.log.limited_get_log_entries(start, end);
            let entries = self.runtime.block_on(read);
            let entries = entries.map_err(|error| self.open_error(&error))?;
            let Some(last) = entries.last() else {
                return Err(self.open_error(&io::Error::other(format!("entry {start} is missing"))));
            };
            start = last.log_id.index + 1;
            for entry in &entries {
                visit(codec::entry_to_message(entry));
            }
        }
        Ok(())
    }

    fn open_error(&self, error: &io::Error) -> OpenError {
        OpenError::Log(format!("{}: {error}", self.dir))
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.log.close();
    }
}
