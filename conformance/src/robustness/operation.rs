//! The recorded form of an operation or a compaction: request, response and times.

use serde::Serialize;
use std::collections::BTreeMap;

/// The prefix of all keys that the clients use.
pub const PREFIX: &str = "k";
/// The prefix of the keys that are written after the traffic.
pub const LAST_PREFIX: &str = "last";

/// A key-value pair in the response to a read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The revision of its last put.
    pub modified: i64,
}

/// A put within a request. Every value is written only once in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Put {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The ID of the lease, or 0.
    pub lease: i64,
}

/// The condition of a transaction. If it is false, the transaction reads the key instead of
/// writing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Guard {
    /// The key.
    pub key: String,
    /// The expected mod revision, or 0 if the key must not exist.
    pub modified: i64,
}

/// An atomic write: puts and deletions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Change {
    /// The condition.
    pub guard: Option<Guard>,
    /// Puts of different keys.
    pub puts: Vec<Put>,
    /// Keys to delete, none of which is in `puts`.
    pub deletes: Vec<String>,
    /// A past revision at which the transaction reads all keys before it writes. If that revision
    /// is not available, the transaction fails and writes nothing.
    #[serde(skip)]
    pub past: Option<i64>,
}

/// The reason why a revision is not available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The revision is compacted.
    Compacted,
    /// The revision is in the future.
    Future,
    /// An error that etcd never returns for an unavailable revision.
    Unknown(String),
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum OpRequest {
    /// Reads a key, or all keys with a prefix.
    Read {
        /// The key or the prefix.
        key: String,
        /// Whether `key` is a prefix.
        prefix: bool,
    },
    /// Reads all keys at a past revision.
    #[serde(skip_serializing)]
    Past(i64),
    /// Writes atomically.
    Write(Change),
    /// Grants a lease.
    Grant {
        /// The ID of the lease.
        lease: i64,
    },
    /// Renews a lease.
    Renew {
        /// The ID of the lease.
        lease: i64,
    },
    /// Asks for the remaining time of a lease.
    TimeToLive {
        /// The ID of the lease.
        lease: i64,
    },
    /// Revokes a lease, which deletes its keys.
    Revoke {
        /// The ID of the lease.
        lease: i64,
    },
}

impl OpRequest {
    /// The past revision that the request reads, if any.
    #[must_use]
    pub fn past(&self) -> Option<i64> {
        match self {
            Self::Past(revision) => Some(*revision),
            Self::Write(change) => change.past,
            _ => None,
        }
    }
}

/// The response to a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct OpResult {
    /// Whether there was a response. Without one, the request may or may not have been executed.
    pub known: bool,
    /// The revision in the response header.
    pub revision: i64,
    /// Whether the condition was true, or the lease existed.
    pub succeeded: bool,
    /// Number of deleted keys.
    pub deleted: i64,
    /// The key-value pairs that were read.
    pub rows: Vec<Row>,
    /// The reason if the request was rejected.
    #[serde(skip)]
    pub refusal: Option<Refusal>,
}

impl OpResult {
    /// The response to a rejected request.
    #[must_use]
    pub fn refused(refusal: Refusal) -> Self {
        Self {
            known: true,
            refusal: Some(refusal),
            ..Self::default()
        }
    }
}

/// A recorded operation. Times are nanoseconds since the start of the run.
#[derive(Clone, Debug, Serialize)]
pub struct Operation {
    /// The number of the client. Operations of one client don't overlap.
    pub client: u32,
    /// The index of the member that received the request.
    #[serde(skip)]
    pub member: usize,
    /// Whether this is a serializable read.
    #[serde(skip)]
    pub local: bool,
    /// The time of the request.
    pub call: u64,
    /// The time of the response, or 0 without one.
    #[serde(rename = "return")]
    pub back: u64,
    /// The request.
    pub ask: OpRequest,
    /// The response.
    pub told: OpResult,
}

impl Operation {
    /// This operation with `renumber` applied to each revision that the checker reads.
    #[must_use]
    pub fn renumbered(&self, renumber: impl Fn(i64) -> i64) -> Self {
        let mut copy = self.clone();
        copy.told.revision = renumber(copy.told.revision);
        for row in &mut copy.told.rows {
            row.modified = renumber(row.modified);
        }
        if let OpRequest::Write(change) = &mut copy.ask
            && let Some(guard) = &mut change.guard
        {
            guard.modified = renumber(guard.modified);
        }
        copy
    }
}

/// The input of the linearizability checker, as JSON.
#[derive(Serialize)]
pub struct Recorded<'a> {
    /// All operations except serializable reads, reads of past revisions, and rejected requests.
    pub operations: Vec<Operation>,
    /// Every value that was written, with its revision.
    pub persisted: BTreeMap<&'a str, i64>,
    /// The revisions that contain only deletions, in order.
    pub deletions: Vec<Deletion>,
}

/// A revision that only deletes keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Deletion {
    /// The revision.
    pub revision: i64,
    /// The deleted keys, in the order of the events.
    pub keys: Vec<String>,
    /// The lease whose attached keys were exactly `keys`, or 0 if there was no such lease.
    pub lease: i64,
}

/// The outcome of a compaction request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The compaction succeeded, with this revision in the response header.
    Done(i64),
    /// The request was rejected.
    Refused(Refusal),
    /// There was no response. The compaction may have happened, or may still happen.
    Open,
}

/// A recorded compaction request. Times are nanoseconds since the start of the run.
#[derive(Clone, Debug)]
pub struct Compaction {
    /// The index of the member that received the request.
    pub member: usize,
    /// The requested compact revision.
    pub revision: i64,
    /// Whether the response had to wait until the compacted data was removed.
    pub physical: bool,
    /// The time of the request.
    pub call: u64,
    /// The time of the response, or 0 without one.
    pub back: u64,
    /// The outcome.
    pub outcome: Outcome,
}
