//! Input and output of the state machine: log entries, their results and responses.

use crate::{
    error::Rejection,
    event::{RevisionEvents, StateChange},
    ids::LogMark,
};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::{etcdserverpb as pb, internal::Command, sternpostpb::LimitRule};

/// One committed log entry.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The position in the raft log, strictly increasing.
    pub mark: LogMark,
    /// The content.
    pub payload: EntryPayload,
    /// Whether a client of this member waits for the response. Otherwise it has no keys and values,
    /// so that only one member needs the memory for them.
    pub is_awaited: bool,
}

/// The types of log entries.
#[derive(Clone, Debug)]
pub enum EntryPayload {
    /// An entry without content. Applying it only advances the position of the last applied entry.
    Blank,
    /// The first entry that a leader appends in its term, with a random ID for that term.
    TermStart(u64),
    /// A decoded command from a client or from the server.
    Command(Arc<Command>),
    /// A membership change: an encoded `internal::StoredMembership`. The store
    /// keeps these bytes and reads the members from them.
    Membership(Bytes),
}

/// The result of an entry.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The position of the entry in the log.
    pub mark: LogMark,
    /// The revision of the store after the entry.
    pub revision: i64,
    /// The response, or the reason for a rejection. `Ok` for blank and membership entries.
    pub response: Result<Response, Rejection>,
    /// The key changes, if any.
    pub events: Option<Arc<RevisionEvents>>,
    /// If there were too many key changes to keep them in memory, their number. `events` is then
    /// `None`, and only the history has them.
    pub omitted_events: usize,
    /// Other state changes, for components that keep timers or caches.
    pub changes: Vec<StateChange>,
}

impl Applied {
    /// The number of key changes.
    pub fn event_count(&self) -> usize {
        self.omitted_events + self.events.as_ref().map_or(0, |it| it.events.len())
    }

    /// Keeps only the number of key changes.
    pub(crate) fn omit_events(&mut self) {
        self.omitted_events = self.event_count();
        self.events = None;
    }
}

/// A response without its outer header, which the server adds. As in etcd, the
/// header of a response inside a transaction contains only the revision.
#[derive(Clone, Debug)]
pub enum Response {
    /// The response to entries that return no data: blank entries, logins,
    /// lease checkpoints, and changes to the membership, member attributes,
    /// users or roles.
    Empty,
    /// A put.
    Put(pb::PutResponse),
    /// A delete.
    DeleteRange(pb::DeleteRangeResponse),
    /// A transaction.
    Txn(pb::TxnResponse),
    /// A compaction was scheduled. The obsolete rows are deleted later, in steps.
    Compaction,
    /// A lease was granted.
    LeaseGrant,
    /// A lease was revoked, and its keys deleted.
    LeaseRevoke,
    /// The alarm that was raised or cleared; empty if there was none to clear.
    Alarm(Vec<pb::AlarmMember>),
    /// A put or a transaction has changed nothing, because it would exceed this quota. It is no
    /// [`Rejection`], which can't name a prefix.
    OverQuota(LimitRule),
}
