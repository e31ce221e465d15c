//! The part of the log that its callers and its writer share.

use super::{
    batch::Batch,
    durable::Durability,
    files::Files,
    index::Index,
    limit::Limit,
    marks::Op,
    record,
    tail::{CACHE_BYTES_ALONE_MAX, Tail},
    throttle::Throttle,
};
use crate::{
    status::WriteTracker,
    types::{Identity, LogId, Vote},
};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{io, sync::Arc};
use tokio::sync::{Notify, watch};

/// The state that the log's callers and its writer share.
pub(super) struct Shared {
    pub(super) files: Arc<dyn Files>,
    pub(super) identity: Identity,
    /// The size of new segments.
    pub(super) segment_bytes: u64,
    pub(super) inner: Mutex<Inner>,
    pub(super) wake: Condvar,
    /// Wakes the task in `Wal::write_inline`, which writes the next batch instead of the writer
    /// thread.
    pub(super) wake_inline: Notify,
    pub(super) durable: watch::Sender<Durability>,
    /// Tracks the oldest unfinished write. Updated while `inner` is locked.
    pub(super) writing: WriteTracker,
}

pub(super) struct Inner {
    pub(super) tail: Tail,
    pub(super) index: Index,
    pub(super) pending: Batch,
    /// Whether some records must be written soon. They are either in `pending` or left over from an
    /// inline write (one made on the appending thread instead of the writer thread).
    pub(super) urgent: bool,
    /// Whether the cluster has only this member: see `Wal::set_alone`.
    pub(super) alone: bool,
    /// The size of the entry cache, unless `alone` is set.
    pub(super) cache_bytes_max: usize,
    /// Another member is the leader: see `Wal::set_follows`.
    pub(super) follows: bool,
    /// Whether a task is running `Wal::write_inline`.
    pub(super) inline_task: bool,
    /// The disk has no space for the next segment.
    pub(super) is_low_on_space: bool,
    pub(super) limit: Limit,
    pub(super) throttle: Throttle,
    /// The last vote known to be durable.
    pub(super) vote: Option<Vote>,
    /// The last committed hint known to be durable.
    pub(super) committed: Option<LogId>,
    /// The error that stopped the log. Nothing is accepted any more.
    pub(super) failed: Option<Arc<str>>,
    pub(super) closing: bool,
}

/// A guard that sets `inline_task` while a task writes small appends inline.
pub(super) struct InlineWriterGuard<'a>(&'a Shared);

impl<'a> InlineWriterGuard<'a> {
    pub(super) fn of(shared: &'a Shared) -> Self {
        shared.inner.lock().inline_task = true;
        Self(shared)
    }
}

impl Drop for InlineWriterGuard<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().inline_task = false;
        // Wake the writer thread to write any records that the task left queued.
        self.0.wake.notify_one();
    }
}

impl Inner {
    /// Applies a change of `alone` or `cache_bytes_max`.
    pub(super) fn resize_cache(&mut self) {
        self.tail.set_cache_bytes_max(if self.alone {
            CACHE_BYTES_ALONE_MAX
        } else {
            self.cache_bytes_max
        });
    }

    /// Applies `op` to the callers' view of the log, and queues its record.
    pub(super) fn push(&mut self, op: Op) -> io::Result<()> {
        self.tail.apply(&op)?;
        self.pending.push(op, |buffer| record::push_op(buffer, &op));
        Ok(())
    }
}

impl Shared {
    /// Publishes how far the log is durable.
    pub(super) fn publish(&self, inner: &Inner) {
        let now = Durability {
            end: inner.tail.durable_end(),
            stopped: inner.failed.is_some(),
        };
        self.durable
            .send_if_modified(|then| std::mem::replace(then, now) != now);
    }

    /// Locks the log, unless it has failed.
    pub(super) fn open(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let inner = self.inner.lock();
        match &inner.failed {
            None => Ok(inner),
            Some(text) => Err(io::Error::other(text.to_string())),
        }
    }
}
