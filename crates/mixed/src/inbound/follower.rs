//! Follows an etcd leader: passes its entries and heartbeats to openraft, in order and pipelined.

use super::{Local, coalesce::coalesce};
use crate::{codec::change, link::Link};
use anyhow::bail;
use futures_util::{StreamExt as _, stream};
use std::{collections::VecDeque, sync::Arc};
use sternpost_proto::{
    etcdlog::{Entry, EntryType, Message, MessageType},
    internal::{self as pb, append_response::Outcome, log_entry::Payload},
};
use sternpost_raft::peer::{Incoming, PeerError};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::Instant,
};

/// With this many requests waiting for the log, further messages wait and are merged.
const PENDING_MAX: usize = 32;
/// For this many election timeouts, a leader that has sent an unreadable entry gets no response.
const SILENT_ELECTIONS: u32 = 3;

/// A stream of requests to openraft. It ends at the first one that fails.
struct AppendSession {
    /// `responses` bounds it.
    requests: mpsc::UnboundedSender<pb::AppendRequest>,
    answers: Incoming<'static, pb::AppendResponse>,
    /// For each unanswered request, the message to send if it succeeds.
    responses: VecDeque<Message>,
}

pub(super) struct Follower {
    local: Arc<Local>,
    link: Arc<Link>,
    session: Option<AppendSession>,
    /// The earliest entry of the leader's term that this member has seen.
    term_start: Option<pb::LogId>,
    silent_until: Option<Instant>,
    /// The last unreadable entry that was logged.
    unreadable: u64,
}

fn response(kind: MessageType, to: &Message, index: u64) -> Message {
    Message {
        r#type: kind.into(),
        term: to.term,
        index,
        context: to.context.clone(),
        ..Message::default()
    }
}

/// A request without entries, which only asks this member to accept the sender as its leader.
fn request(message: &Message) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(pb::Vote {
            term: message.term,
            node_id: message.from,
            committed: true,
        }),
        ..pb::AppendRequest::default()
    }
}

impl Follower {
    pub(super) fn new(local: Arc<Local>, link: Arc<Link>) -> Self {
        Self {
            local,
            link,
            session: None,
            term_start: None,
            silent_until: None,
            unreadable: 0,
        }
    }

    pub(super) async fn run(
        mut self,
        mut messages: mpsc::Receiver<(Message, OwnedSemaphorePermit)>,
    ) {
        loop {
            let pending = self.session.as_ref().map_or(0, |it| it.responses.len());
            let (mut waiting, all) = (Vec::new(), messages.max_capacity());
            tokio::select! {
                biased;
                () = self.respond(), if pending > 0 => {}
                count = messages.recv_many(&mut waiting, all), if pending < PENDING_MAX => {
                    if count == 0 {
                        return;
                    }
                }
            }
            for message in coalesce(waiting.into_iter().map(|it| it.0).collect()) {
                self.take(message).await;
            }
        }
    }

    /// Returns `None` if the message was dropped, which raft copes with.
    async fn take(&mut self, message: Message) -> Option<()> {
        if self
            .silent_until
            .is_some_and(|until| Instant::now() < until)
        {
            return None;
        }
        match message.r#type() {
            MessageType::MsgApp => self.append(message).await,
            MessageType::MsgHeartbeat => self.heartbeat(&message).await,
            _ => {
                self.drain().await;
                let caller = self.link.remote();
                let transfer = pb::TransferLeaderRequest {
                    from: request(&message).vote,
                    to: caller.to,
                    ..pb::TransferLeaderRequest::default()
                };
                let asked = self
                    .local
                    .node
                    .endpoint()
                    .transfer_leader(&caller, transfer);
                asked.await.ok().map(drop)
            }
        }
    }

    /// The last entry that is committed here. It matches the log of any leader.
    fn committed(&self) -> u64 {
        let status = self.local.node.status();
        status
            .committed_index
            .max(status.applied_index)
            .saturating_sub(1)
    }

    /// A heartbeat's commit index never exceeds what this member has acknowledged to that leader.
    async fn heartbeat(&mut self, message: &Message) -> Option<()> {
        let (node, mut request) = (&self.local.node, request(message));
        if message.commit >= node.log_range().end {
            // The endpoint finds that this member has lost acknowledged entries, and stops it.
            request.previous = Some(pb::LogId {
                term: message.term,
                index: message.commit,
            });
            let caller = self.link.remote();
            return node
                .endpoint()
                .append_one(&caller, request)
                .await
                .ok()
                .map(drop);
        }
        if message.commit > self.committed() {
            request.previous = node.log_id_at(message.commit).await;
            request.committed = request.previous;
        }
        self.submit(request, response(MessageType::MsgHeartbeatResp, message, 0))
    }

    async fn append(&mut self, mut message: Message) -> Option<()> {
        let committed = self.committed();
        if message.index < committed {
            let response = response(MessageType::MsgAppResp, &message, committed);
            return self.submit(request(&message), response);
        }
        let mut batch = request(&message);
        batch.previous = Some(pb::LogId {
            term: message.log_term,
            index: message.index,
        });
        for received in std::mem::take(&mut message.entries) {
            if received.r#type != EntryType::EntryNormal as i32 {
                // The effect of a change depends on the log before it, which has to match first.
                let next = pb::AppendRequest {
                    previous: Some(end_of(&batch)),
                    ..request(&message)
                };
                self.submit_entries(std::mem::replace(&mut batch, next), &message)?;
                self.drain().await?;
            }
            let (term, index) = (received.term, received.index);
            match payload(&self.local, received, message.commit).await {
                Ok(payload) => batch.entries.push(pb::LogEntry {
                    log_id: Some(pb::LogId { term, index }),
                    payload: Some(payload),
                }),
                Err(error) => {
                    self.refuse(index, message.commit, &error);
                    break;
                }
            }
        }
        self.submit_entries(batch, &message)
    }

    /// Handles an entry that this member can't store. If it isn't committed, the leader may never
    /// commit anything again, so the other members get the chance to elect a new one.
    fn refuse(&mut self, index: u64, commit: u64, error: &anyhow::Error) {
        if std::mem::replace(&mut self.unreadable, index) != index {
            tracing::error!(
                index,
                %error,
                "can't store an entry of the etcd leader; this member lags until the entry is replaced or a snapshot covers it"
            );
        }
        if index > commit {
            self.silent_until =
                Some(Instant::now() + SILENT_ELECTIONS * self.local.election_timeout);
        }
    }

    /// Submits entries of `message`, with its commit index if the term of that entry is known.
    /// Otherwise the next heartbeat delivers the commit index.
    fn submit_entries(&mut self, mut batch: pb::AppendRequest, message: &Message) -> Option<()> {
        let (term, end) = (message.term, end_of(&batch));
        let ids = || {
            batch
                .previous
                .into_iter()
                .chain(batch.entries.iter().flat_map(|it| it.log_id))
        };
        let starts = self.term_start.into_iter().chain(ids());
        self.term_start = starts
            .filter(|id| id.term == term)
            .min_by_key(|id| id.index);
        let index = message.commit.min(end.index);
        batch.committed = match self.term_start {
            Some(start) if start.index <= index => Some(pb::LogId { term, index }),
            _ => ids().find(|id| id.index == index),
        };
        self.submit(batch, response(MessageType::MsgAppResp, message, end.index))
    }

    fn submit(&mut self, request: pb::AppendRequest, response: Message) -> Option<()> {
        let session = match self.session.take() {
            Some(session) => session,
            None => self.open().ok()?,
        };
        session.requests.send(request).ok()?;
        self.session.insert(session).responses.push_back(response);
        Some(())
    }

    fn open(&self) -> Result<AppendSession, PeerError> {
        let (requests, mut queued) = mpsc::unbounded_channel();
        let queued = stream::poll_fn(move |context| queued.poll_recv(context)).map(Ok);
        let endpoint = self.local.node.endpoint();
        Ok(AppendSession {
            requests,
            answers: endpoint.append(&self.link.remote(), queued.boxed())?,
            responses: VecDeque::new(),
        })
    }

    /// Waits until all requests are answered. Returns `None` if one has failed.
    async fn drain(&mut self) -> Option<()> {
        while !self.session.as_ref()?.responses.is_empty() {
            self.respond().await;
        }
        Some(())
    }

    /// Waits for the answer to the oldest request, and responds to the leader. Cancel-safe.
    async fn respond(&mut self) {
        let Some(session) = &mut self.session else {
            return;
        };
        let outcome = session.answers.next().await.and_then(|it| it.ok()?.outcome);
        let response = session.responses.pop_front().unwrap_or_default();
        if !matches!(outcome, Some(Outcome::Matched(_))) {
            self.session = None;
        }
        let kind = MessageType::MsgAppResp;
        let response = match outcome {
            Some(Outcome::Matched(_)) => response,
            Some(Outcome::Conflict(missing)) => Message {
                reject: true,
                reject_hint: match self.local.node.log_range().end {
                    end if end <= missing.index => end.saturating_sub(1),
                    _ => self.committed(),
                },
                ..self::response(kind, &response, missing.index)
            },
            Some(Outcome::HigherVote(own)) => Message {
                r#type: kind.into(),
                term: own.term,
                ..Message::default()
            },
            None => return,
        };
        // Raft copes with a lost response.
        let _ = self.link.send(response);
    }
}

/// The content of an entry from a leader whose commit index is `commit`.
async fn payload(local: &Local, received: Entry, commit: u64) -> anyhow::Result<Payload> {
    if received.r#type == EntryType::EntryNormal as i32 {
        return local.translate(&received);
    }
    if received.r#type != EntryType::EntryConfChange as i32 {
        bail!("the entry has a membership change of an unsupported kind");
    }
    let change = change::decode(&received.data, local.learners_max)?;
    let (node, index) = (&local.node, received.index);
    let made = node
        .entry_of_change(index, (&change, received.data), index <= commit)
        .await?;
    Ok(Payload::EtcdChange(Box::new(made)))
}

/// The last entry that the log has if `request` succeeds.
fn end_of(request: &pb::AppendRequest) -> pb::LogId {
    let last = request.entries.last();
    last.map_or(request.previous, |entry| entry.log_id)
        .unwrap_or_default()
}
