//! Passes each raft message of one etcd member to the code that handles it.

use super::{Local, follower::Follower};
use crate::{
    codec::{change, entry, frame::TRANSFER},
    link::Link,
};
use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use prost::Message as _;
use std::sync::{Arc, atomic::Ordering::Relaxed};
use sternpost_proto::{
    etcdlog::{Entry, EntryType, Message, MessageType},
    internal::{self as pb, log_entry::Payload},
};
use sternpost_raft::Prepared;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};

/// Limits on the messages of a leader that wait for the follower.
const QUEUED_MAX: usize = 4096;
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// The number of requests for votes, reads and changes that may be in progress. The node limits
/// proposals itself.
const REQUESTS_MAX: usize = 256;

/// Receives the messages of one member. Its methods run on the raft thread.
#[derive(Clone)]
pub(crate) struct Inbox {
    pub(crate) local: Arc<Local>,
    pub(crate) link: Arc<Link>,
    follower: mpsc::Sender<(Message, OwnedSemaphorePermit)>,
    space: Arc<Semaphore>,
    requests: Arc<Semaphore>,
}

impl Inbox {
    /// Also returns the task that follows the member while it leads.
    pub(crate) fn new(local: Arc<Local>, link: Arc<Link>) -> (Self, impl Future<Output = ()>) {
        let (follower, messages) = mpsc::channel(QUEUED_MAX);
        let task = Follower::new(local.clone(), link.clone()).run(messages);
        let inbox = Self {
            local,
            link,
            follower,
            space: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
        };
        (inbox, task)
    }

    /// Fails unless `message` comes from this link's member, and that member may take part.
    pub(super) fn admit(&self, message: &Message) -> anyhow::Result<()> {
        let caller = self.link.remote();
        if (message.from, message.to) != (caller.from, caller.to) {
            bail!("the message is from or for another member");
        }
        if !self.link.runs_etcd() {
            bail!("the sender is not known to run a supported etcd");
        }
        let admitted = self.local.node.endpoint().admit(&caller);
        admitted.map_err(anyhow::Error::from)
    }

    /// Handles a message. Waits only while the log lags behind the leader's messages.
    pub(super) async fn deliver(&self, message: Message) -> anyhow::Result<()> {
        self.admit(&message)?;
        match message.r#type() {
            MessageType::MsgApp | MessageType::MsgHeartbeat | MessageType::MsgTimeoutNow => {
                self.link.led_in.fetch_max(message.term, Relaxed);
                self.queue(message).await.context("the link is closed")?;
            }
            MessageType::MsgAppResp | MessageType::MsgHeartbeatResp => {
                self.link.acks.send_modify(|acks| acks.record(&message));
            }
            MessageType::MsgVoteResp
            | MessageType::MsgPreVoteResp
            | MessageType::MsgReadIndexResp => {
                // The caller may have stopped waiting.
                let _ = self.link.responses.send(message);
            }
            MessageType::MsgVote | MessageType::MsgPreVote => {
                self.spawn(self.clone().vote(message))
            }
            MessageType::MsgReadIndex => self.spawn(self.clone().read_index(message)),
            MessageType::MsgProp => self.propose(message.entries),
            MessageType::MsgSnap | MessageType::MsgHup => {
                bail!("unexpected message of type {}", message.r#type);
            }
        }
        Ok(())
    }

    async fn queue(&self, message: Message) -> Option<()> {
        let bytes = message.encoded_len() + size_of_val(message.entries.as_slice());
        let permit = self
            .space
            .clone()
            .acquire_many_owned(bytes.min(QUEUED_BYTES_MAX) as u32);
        let permit = permit.await.ok()?;
        self.follower.send((message, permit)).await.ok()
    }

    /// Runs a request in the background, or drops it if there are too many.
    fn spawn(&self, request: impl Future<Output = Option<()>> + Send + 'static) {
        if let Ok(permit) = self.requests.clone().try_acquire_owned() {
            let request = timeout(self.local.request_timeout, request);
            tokio::spawn(async move { (request.await, drop(permit)) });
        }
    }

    async fn vote(self, message: Message) -> Option<()> {
        let pre_vote = message.r#type() == MessageType::MsgPreVote;
        let request = pb::VoteRequest {
            vote: Some(pb::Vote {
                term: message.term,
                node_id: message.from,
                committed: false,
            }),
            last: Some(pb::LogId {
                term: message.log_term,
                index: message.index,
            }),
            pre_vote,
            leadership_transfer: message.context == TRANSFER,
            ..pb::VoteRequest::default()
        };
        let caller = self.link.remote();
        let answer = self
            .local
            .node
            .endpoint()
            .vote(&caller, request)
            .await
            .ok()?;
        let own_term = answer.vote?.term;
        let (kind, rejected_in) = if pre_vote {
            (MessageType::MsgPreVoteResp, own_term)
        } else {
            // A rejection doesn't raise openraft's term, and etcd would ignore a lower one.
            (MessageType::MsgVoteResp, own_term.max(message.term))
        };
        let response = Message {
            r#type: kind.into(),
            // etcd takes a message without a term for one of its own.
            term: if answer.granted {
                message.term
            } else {
                rejected_in.max(1)
            },
            reject: !answer.granted,
            ..Message::default()
        };
        self.link.send(response).ok()
    }

    async fn read_index(self, message: Message) -> Option<()> {
        let (node, caller) = (&self.local.node, self.link.remote());
        let answer = node
            .endpoint()
            .read_index(&caller, pb::ReadIndexRequest::default());
        let read = answer.await.ok()?.read?;
        let response = Message {
            r#type: MessageType::MsgReadIndexResp.into(),
            term: read.term,
            index: read.index,
            entries: message.entries,
            ..Message::default()
        };
        self.link.send(response).ok()
    }

    /// Proposes the entries like those of this member's own clients. If the leader changes
    /// meanwhile, they are passed on to the next one.
    fn propose(&self, entries: Vec<Entry>) {
        let mut proposals = Vec::new();
        for proposed in entries {
            if proposed.r#type == EntryType::EntryConfChange as i32 {
                self.spawn(self.clone().change(proposed));
                continue;
            }
            let is_normal = proposed.r#type == EntryType::EntryNormal as i32;
            match self.local.translate(&proposed) {
                Ok(Payload::Command(command)) if is_normal => {
                    proposals.push(
                        self.local
                            .node
                            .propose_prepared(Prepared::from_encoded(command), None),
                    );
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "dropped a proposal of an etcd member"),
            }
        }
        // A proposal counts as abandoned once nothing waits for it.
        tokio::spawn(timeout(self.local.request_timeout, join_all(proposals)));
    }

    /// Proposes an entry after each snapshot that the member has received. Never returns.
    ///
    /// etcd counts only entries as applied, and proposes nothing while it seems more than 5,000
    /// behind. In an idle cluster, it would refuse every write, and never finish its start.
    pub(crate) async fn propose_after_snapshots(&self) {
        loop {
            self.link.exported.notified().await;
            self.propose(vec![entry::without_effect()]);
        }
    }

    async fn change(self, proposed: Entry) -> Option<()> {
        let Local {
            node,
            changing,
            learners_max,
            ..
        } = &*self.local;
        let change = change::decode(&proposed.data, *learners_max).ok()?;
        let _changing = changing.read().await;
        let changed = node.change_as_etcd(change.clone(), proposed.data).await;
        match changed {
            Ok(index) => tracing::info!(
                ?change,
                index,
                "applied a configuration change through raft"
            ),
            Err(error) => {
                tracing::warn!(?change, %error, "rejecting a membership change of an etcd member")
            }
        }
        Some(())
    }
}
