//! Forwards proposals to the leader when this member is a follower.
//!
//! A command that is sent to the leader of term T is fenced to T: if the command ends up in an
//! entry of another term, it has no effect. The client is answered when this member applies the
//! command's entry.
//!
//! Once this member applies an entry of a term after T, each command that was sent to T's leader
//! has either been applied already or never will be. Commands that were not applied can be resent
//! to the next leader with no risk of being applied twice. Commands that a leader refuses can be
//! resent, too. A command is not resent merely because the stream to the leader broke: the leader
//! may have received it.

use super::session::{self, ForwardSession};
use crate::{
    apply::Raft,
    peer::Peers,
    proposals::{Forwarded, refuse},
    status::{NodeCounters, stopped},
    types::{Data, Leadership, ProposeError},
};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use sternpost_proto::internal::{ForwardedReason, ForwardedRefusal, ForwardedRefusals};
use tokio::sync::{mpsc, watch};

/// The maximum number of batches queued for this task. The number of commands in these batches is
/// bounded by the node's limits on in-flight proposals.
pub(crate) const BATCHES_MAX: usize = 1024;

/// The pause before a command is retried. A retry is needed if the leader refused the command, or
/// if this member seemed to be the leader but could not append it.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The interval at which the task drops commands whose callers have stopped waiting.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// The task that forwards proposals to the leader when this member is a follower.
pub(crate) struct Forwarder {
    pub(crate) member: u64,
    pub(crate) raft: Raft,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) peers: Peers,
    pub(crate) pending: Arc<Forwarded>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Proposals from the batcher, the task that passes proposals to the local openraft instance.
    pub(crate) proposals: mpsc::Receiver<Vec<Data>>,
    /// Returns proposals to the batcher once this member is the leader.
    pub(crate) to_batcher: mpsc::Sender<Vec<Data>>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// The proposals that the task holds, and its stream to the leader.
#[derive(Default)]
struct ForwardQueue {
    /// To be sent as soon as there is a leader.
    ready: VecDeque<Data>,
    /// To be sent after a pause.
    delayed: Vec<Data>,
    session: Option<ForwardSession>,
    /// The session (the stream to the leader) has ended unexpectedly.
    lost: bool,
}

impl Forwarder {
    /// Runs until stopped. Then answers the remaining commands with an error.
    pub(crate) async fn run(mut self) {
        let mut queue = ForwardQueue::default();
        let mut batches = Vec::new();
        let mut stop = self.stop.clone();
        let mut retry = tokio::time::interval(RETRY_PAUSE);
        retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let pending = self.pending.clone();
        loop {
            let (idle, unsent) = (queue.delayed.is_empty(), !queue.ready.is_empty());
            let waiting = !idle || queue.lost;
            let (refusals, outbox) = session::sides(&mut queue.session);
            tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let delayed = std::mem::take(&mut queue.delayed);
                    queue.ready.extend(delayed);
                    self.route(&mut queue);
                }
                reply = session::next_refusals(refusals) => self.handle_refusals(&mut queue, reply),
                () = pending.released() => {
                    queue.ready.extend(pending.take_released());
                    self.route(&mut queue);
                }
                received = self.proposals.recv_many(&mut batches, BATCHES_MAX) => {
                    if received == 0 {
                        break;
                    }
                    self.enqueue(&mut queue, batches.drain(..).flatten());
                }
                permit = session::reserve(outbox), if unsent => {
                    if let Some(term) = queue.session.as_ref().map(ForwardSession::term) {
                        let refused = session::send(permit, term, &mut queue.ready, &pending);
                        for (data, error) in refused {
                            self.refuse([data], error);
                        }
                    }
                }
                _ = retry.tick(), if waiting => {
                    let delayed = std::mem::take(&mut queue.delayed);
                    queue.ready.extend(delayed);
                    self.route(&mut queue);
                }
                _ = sweep.tick(), if unsent || !self.pending.is_empty() => {
                    self.sweep(&mut queue);
                    self.route(&mut queue);
                }
            }
        }
        self.proposals.close();
        while let Some(batch) = self.proposals.recv().await {
            self.refuse(batch, ProposeError::Stopped);
        }
        self.refuse(queue.ready, ProposeError::Stopped);
        self.refuse(queue.delayed, ProposeError::Stopped);
        self.pending.fail_all(&self.counters);
    }

    fn refuse(&self, proposals: impl IntoIterator<Item = Data>, error: ProposeError) {
        refuse(&self.counters, proposals, error);
    }

    /// Takes new proposals from the batcher. If this member is the leader, the batcher has just
    /// failed to append them, so they wait before the next attempt.
    fn enqueue(&self, queue: &mut ForwardQueue, proposals: impl Iterator<Item = Data>) {
        // Refuse the proposals whose callers have stopped waiting. That can happen this early if a
        // slow disk has blocked the raft thread.
        let (abandoned, proposals): (Vec<Data>, Vec<Data>) =
            proposals.partition(Data::is_abandoned);
        self.refuse(abandoned, ProposeError::NoLeader);
        if self.leadership.borrow().leader == Some(self.member) {
            queue.delayed.extend(proposals);
        } else {
            queue.ready.extend(proposals);
        }
    }

    /// Opens a session with the current leader, or submits the proposals locally if this member is
    /// the leader.
    fn route(&self, queue: &mut ForwardQueue) {
        queue.lost = false;
        let Leadership { term, leader, .. } = *self.leadership.borrow();
        let Some(leader) = leader else {
            queue.session = None;
            return;
        };
        if leader == self.member {
            queue.session = None;
            self.resubmit(queue);
        } else if !ForwardSession::is(&queue.session, leader, term) {
            let metrics = self.raft.server_metrics();
            queue.session = ForwardSession::open(&self.peers, &metrics, leader, term);
        }
    }

    /// Returns the unsent proposals to the batcher, because this member is now the leader.
    fn resubmit(&self, queue: &mut ForwardQueue) {
        if queue.ready.is_empty() {
            return;
        }
        let batch: Vec<Data> = queue.ready.drain(..).collect();
        match self.to_batcher.try_send(batch) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(batch)) => queue.delayed.extend(batch),
            Err(mpsc::error::TrySendError::Closed(batch)) => {
                self.refuse(batch, ProposeError::Stopped);
            }
        }
    }

    /// Handles refusals from the leader. `None` means that the stream has ended.
    fn handle_refusals(&self, queue: &mut ForwardQueue, response: Option<ForwardedRefusals>) {
        let Some(ForwardedRefusals { refusals }) = response else {
            // The session is opened again after a pause, if the leader is still the same.
            queue.session = None;
            queue.lost = true;
            return;
        };
        let Some(term) = queue.session.as_ref().map(ForwardSession::term) else {
            return;
        };
        for ForwardedRefusal { id, reason } in refusals {
            let Some(data) = self.pending.take_back(id, term) else {
                continue;
            };
            match ForwardedReason::try_from(reason) {
                Ok(ForwardedReason::NotLeader) => queue.delayed.push(data),
                Ok(ForwardedReason::Overloaded) => self.refuse([data], ProposeError::Overloaded),
                Ok(ForwardedReason::Invalid | ForwardedReason::Unspecified) | Err(_) => {
                    tracing::error!("forwarded proposal: refused by the leader as invalid");
                    self.refuse([data], ProposeError::OutcomeUnknown);
                }
            }
        }
    }

    /// Drops the commands whose callers have stopped waiting.
    fn sweep(&self, queue: &mut ForwardQueue) {
        self.pending.sweep(&self.counters);
        let unsent = queue.ready.drain(..).chain(queue.delayed.drain(..));
        let (abandoned, kept): (Vec<Data>, Vec<Data>) = unsent.partition(Data::is_abandoned);
        queue.ready.extend(kept);
        self.refuse(abandoned, ProposeError::NoLeader);
    }
}
