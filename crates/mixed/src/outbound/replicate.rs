//! Sends entries and heartbeats to an etcd follower, and matches its responses to the requests.
//!
//! openraft takes each successful response for proof that the follower accepted this leader after
//! the request was sent, and serves reads on that proof. An acknowledgement is such a proof only
//! for an entry of this term that was never sent before. Any other request is followed by a
//! numbered heartbeat, and waits for the response to that too.

use crate::{
    codec::entry,
    link::{Link, acks::Acks},
};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use sternpost_proto::{
    etcdlog::{Message, MessageType},
    internal::{self as pb, append_response::Outcome, log_entry::Payload},
};
use sternpost_raft::peer::{Incoming, PeerError};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// After this long without a response, the follower is asked again how far its log goes.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Limits on the unanswered requests of a stream.
const PENDING_MAX: usize = 256;
const PENDING_BYTES_MAX: usize = 8 << 20;

/// A request that has been sent.
pub(super) struct Pending {
    term: u64,
    /// The entry before those that were sent.
    previous: pb::LogId,
    /// The entry that the follower must have for the request to succeed.
    last: Option<pb::LogId>,
    /// The heartbeat that the follower must have answered; 0 for none.
    heartbeat: u64,
    /// Whether a rejection tells openraft something about the follower's log. Later in a stream, it
    /// only shows that a message was lost.
    is_first: bool,
    bytes: usize,
    /// When to ask again, once the response is awaited. Other messages don't postpone it.
    ask_at: Option<Instant>,
}

fn append(term: u64, previous: pb::LogId) -> Message {
    Message {
        r#type: MessageType::MsgApp.into(),
        term,
        index: previous.index,
        log_term: previous.term,
        ..Message::default()
    }
}

/// etcd takes the commit index of a heartbeat on trust, and crashes if its log is shorter.
fn heartbeat(acks: &mut Acks, committed: u64) -> Message {
    acks.heartbeats += 1;
    Message {
        r#type: MessageType::MsgHeartbeat.into(),
        term: acks.term,
        commit: committed.min(acks.matched),
        context: acks.heartbeats.to_be_bytes().to_vec().into(),
        ..Message::default()
    }
}

impl Pending {
    /// Returns the messages for a request, and records them in `acks`.
    fn begin(
        request: &pb::AppendRequest,
        acks: &mut Acks,
    ) -> Result<(Self, Vec<Message>), PeerError> {
        let term = request.vote.map_or(0, |vote| vote.term);
        acks.enter(term);
        if acks.term != term {
            return Err(PeerError::Broken("the term has ended".into()));
        }
        let id = |entry: &pb::LogEntry| entry.log_id.unwrap_or_default();
        let held = request
            .entries
            .partition_point(|entry| id(entry).index <= acks.matched);
        let (held, new) = request.entries.split_at(held);
        let previous = held.last().map(id).or(request.previous);
        let last = new.last().map(id).or(previous);
        let (previous, end) = (previous.unwrap_or_default(), last.unwrap_or_default());
        let mut commit = request.committed.map_or(0, |id| id.index);
        for entry in new {
            // etcd must never hold two changes without knowing that the first is committed.
            if let Some(Payload::EtcdChange(change)) = &entry.payload {
                commit = commit.max(change.after);
            }
        }
        let entries: Result<Vec<_>, _> = new.iter().map(entry::to_etcd).collect();
        let entries = entries.map_err(|why| PeerError::Refused(why.to_string()))?;
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        let is_proof = !new.is_empty() && end.term == term && end.index > acks.sent;
        let mut messages = Vec::new();
        if end.index > acks.matched {
            acks.sent = acks.sent.max(end.index);
            messages.push(Message {
                entries,
                commit,
                ..append(term, previous)
            });
        }
        messages.extend((!is_proof).then(|| heartbeat(acks, commit)));
        let pending = Self {
            term,
            previous,
            last,
            heartbeat: if is_proof { 0 } else { acks.heartbeats },
            is_first: false,
            bytes,
            ask_at: None,
        };
        Ok((pending, messages))
    }

    /// Sends a request.
    pub(super) fn send(link: &Link, request: &pb::AppendRequest) -> Result<Self, PeerError> {
        let mut begun = Err(PeerError::TimedOut);
        link.acks.send_if_modified(|acks| {
            begun = Self::begin(request, acks);
            false
        });
        let (pending, messages) = begun?;
        messages.into_iter().try_for_each(|it| link.send(it))?;
        Ok(pending)
    }

    /// The response to the request, once `acks` shows it.
    fn outcome(&self, acks: &Acks, member: u64) -> Option<Result<pb::AppendResponse, PeerError>> {
        let end = self.last.unwrap_or_default().index;
        let lacks = |index| acks.rejected.contains(&index);
        let outcome = if acks.their_term > self.term {
            Outcome::HigherVote(pb::Vote {
                term: acks.their_term,
                node_id: member,
                committed: false,
            })
        } else if acks.term != self.term {
            return Some(Err(PeerError::Broken("the term has ended".into())));
        } else if acks.matched >= end {
            let matched = Outcome::Matched(pb::Matched { log_id: self.last });
            (acks.confirmed >= self.heartbeat).then_some(matched)?
        } else if self.is_first && self.previous.index > acks.matched && lacks(self.previous.index)
        {
            Outcome::Conflict(self.previous)
        } else {
            let is_lost = lacks(self.previous.index) || lacks(end);
            return is_lost.then(|| Err(PeerError::Broken("a message was lost".into())));
        };
        Some(Ok(pb::AppendResponse {
            outcome: Some(outcome),
            ..pb::AppendResponse::default()
        }))
    }

    /// Waits for the response. Cancel-safe.
    pub(super) async fn answer(
        &mut self,
        link: &Link,
        acks: &mut watch::Receiver<Acks>,
    ) -> Result<pb::AppendResponse, PeerError> {
        loop {
            if let Some(outcome) = self.outcome(&acks.borrow_and_update(), link.id()) {
                return outcome;
            }
            let ask_at = *self
                .ask_at
                .get_or_insert_with(|| Instant::now() + ASK_AGAIN_AFTER);
            tokio::select! {
                _ = acks.changed() => {}
                () = sleep_until(ask_at) => self.ask_again(link)?,
            }
        }
    }

    fn ask_again(&mut self, link: &Link) -> Result<(), PeerError> {
        self.ask_at = None;
        // Of the responses in one batch, etcd sends only the last, so that one must show a conflict.
        let may_conflict = self.is_first && self.previous.index > link.acks.borrow().matched;
        let request = pb::AppendRequest {
            vote: Some(pb::Vote {
                term: self.term,
                ..pb::Vote::default()
            }),
            previous: may_conflict.then_some(self.previous).or(self.last),
            ..pb::AppendRequest::default()
        };
        Self::send(link, &request).map(drop)
    }
}

/// One stream of requests.
struct Replication {
    link: Arc<Link>,
    acks: watch::Receiver<Acks>,
    /// `None` after the last request.
    requests: Option<BoxStream<'static, pb::AppendRequest>>,
    pending: VecDeque<Pending>,
    /// Requests are pipelined only after the first has succeeded.
    has_matched: bool,
}

/// Sends a stream of requests, and returns the responses.
pub(super) fn replicate(
    link: Arc<Link>,
    requests: BoxStream<'static, pb::AppendRequest>,
) -> Incoming<'static, pb::AppendResponse> {
    link.acks.send_modify(|acks| acks.rejected.clear());
    let replication = Replication {
        acks: link.acks.subscribe(),
        link,
        requests: Some(requests),
        pending: VecDeque::new(),
        has_matched: false,
    };
    Box::pin(stream::unfold(replication, |mut replication| async {
        Some((replication.next().await?, replication))
    }))
}

impl Replication {
    async fn next(&mut self) -> Option<Result<pb::AppendResponse, PeerError>> {
        loop {
            let bytes: usize = self.pending.iter().map(|it| it.bytes).sum();
            let has_room = self.pending.len() < PENDING_MAX && bytes < PENDING_BYTES_MAX;
            let may_send = self.pending.is_empty() || self.has_matched && has_room;
            let requests = self.requests.as_mut().filter(|_| may_send);
            let oldest = self.pending.front_mut();
            tokio::select! {
                biased;
                Some(answer) = async { Some(oldest?.answer(&self.link, &mut self.acks).await) } => {
                    self.pending.pop_front();
                    self.has_matched = true;
                    return Some(answer);
                }
                Some(request) = async { Some(requests?.next().await) } => {
                    match request.map(|request| Pending::send(&self.link, &request)) {
                        Some(Ok(sent)) => self.pending.push_back(Pending {
                            is_first: !self.has_matched,
                            ..sent
                        }),
                        Some(Err(error)) => return Some(Err(error)),
                        None => self.requests = None,
                    }
                }
                else => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests;
