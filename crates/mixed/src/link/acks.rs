//! What an etcd member has answered while this member leads.
//!
//! etcd's responses don't name their requests, and any of them may be lost. But they are
//! cumulative within a term: each acknowledges all entries up to an index, or all heartbeats up to
//! a number.

use std::collections::VecDeque;
use sternpost_proto::etcdlog::{Message, MessageType};

/// The number of rejections that are kept.
const REJECTED_MAX: usize = 1024;

/// The exchange with one member in one term.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    /// The newest term in which this member has sent entries or heartbeats.
    pub(crate) term: u64,
    /// The newest term that the member has responded in.
    pub(crate) their_term: u64,
    /// The last entry that was sent.
    pub(crate) sent: u64,
    /// The last entry that the member holds durably.
    pub(crate) matched: u64,
    /// The number of the last heartbeat that was sent, and of the last one that was answered.
    pub(crate) heartbeats: u64,
    pub(crate) confirmed: u64,
    /// Entries that the member lacks.
    pub(crate) rejected: VecDeque<u64>,
}

impl Acks {
    /// Begins `term`, unless it has begun.
    pub(crate) fn enter(&mut self, term: u64) {
        if term > self.term {
            *self = Self {
                term,
                their_term: self.their_term,
                ..Self::default()
            };
        }
    }

    /// Records a response to entries or to a heartbeat.
    pub(crate) fn record(&mut self, response: &Message) {
        self.their_term = self.their_term.max(response.term);
        if response.term != self.term {
            return;
        }
        if response.r#type() == MessageType::MsgHeartbeatResp {
            let number = response
                .context
                .first_chunk()
                .map(|it| u64::from_be_bytes(*it));
            self.confirmed = self.confirmed.max(number.unwrap_or(0));
        } else if response.reject {
            if self.rejected.len() >= REJECTED_MAX {
                self.rejected.pop_front();
            }
            self.rejected.push_back(response.index);
        } else {
            self.matched = self.matched.max(response.index);
        }
    }
}
