//! The responses of a watch stream, as they wait in its queue.

use bytes::Bytes;
use prost::{DecodeError, Message as _};
use std::borrow::Cow;
use sternpost_proto::etcdserverpb as pb;

/// The maximum size of the other fields in a response with events. These are the watch ID and the
/// header, which holds IDs, the revision and the term.
pub const FIELDS_BYTES: usize = 64;

/// An item in the queue of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// Responses with events.
    Events(Events),
    /// A response without events.
    Notice(Notice),
}

/// Consecutive responses that differ only in their watch ID. When many watches of a stream get the
/// same events, each of them costs little more than a copy of the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Events {
    /// The field `header.revision`.
    pub revision: i64,
    /// The watch ID of each response.
    pub watch_ids: Vec<i64>,
    /// Whether more events of the same revision follow.
    pub fragment: bool,
    /// The encoded list of events, which ends each response.
    pub encoded: Bytes,
}

/// A response without events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notice {
    /// The field `header.revision`.
    pub revision: i64,
    /// The watch ID, or -1.
    pub watch_id: i64,
    /// Whether this responds to a create request.
    pub created: bool,
    /// Whether the watch has ended, or was not created.
    pub canceled: bool,
    /// The compact revision, if a compaction has ended the watch.
    pub compact_revision: i64,
    /// Why the watch has ended. Empty if a compaction ended it.
    pub cancel_reason: Cow<'static, str>,
}

/// The header fields that don't depend on the watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The member ID.
    pub member_id: u64,
    /// The raft term.
    pub raft_term: u64,
}

impl Head {
    /// The header of a response at this revision.
    pub fn at(self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term: self.raft_term,
        }
    }
}

impl Events {
    /// The approximate size of all responses when they are encoded.
    pub fn encoded_bytes(&self) -> usize {
        self.watch_ids.len() * (FIELDS_BYTES + self.encoded.len())
    }
}

impl Notice {
    /// The message for the client.
    pub fn into_message(self, head: Head) -> pb::WatchResponse {
        pb::WatchResponse {
            header: Some(head.at(self.revision)),
            watch_id: self.watch_id,
            created: self.created,
            canceled: self.canceled,
            compact_revision: self.compact_revision,
            cancel_reason: self.cancel_reason.into_owned(),
            ..Default::default()
        }
    }
}

impl Response {
    /// The approximate size on the wire.
    pub fn encoded_bytes(&self) -> usize {
        match self {
            Self::Events(events) => events.encoded_bytes(),
            Self::Notice(_) => FIELDS_BYTES,
        }
    }

    /// The messages that a client would decode.
    pub fn into_messages(self, head: Head) -> Result<Vec<pb::WatchResponse>, DecodeError> {
        match self {
            Self::Notice(notice) => Ok(vec![notice.into_message(head)]),
            Self::Events(events) => {
                let mut shared = pb::WatchResponse {
                    header: Some(head.at(events.revision)),
                    fragment: events.fragment,
                    ..Default::default()
                };
                shared.merge(events.encoded)?;
                let of_watch = |watch_id| pb::WatchResponse {
                    watch_id,
                    ..shared.clone()
                };
                Ok(events.watch_ids.into_iter().map(of_watch).collect())
            }
        }
    }
}
