//! Forwards proposals to the leader when this member is a follower.
//!
//! A command that is sent to the leader of term T is fenced to T: in an entry of another term it
//! has no effect. The client is answered when this member applies the entry.
//!
//! When this member applies an entry of a later term, each command that was sent to T's leader has
//! either been applied already or never will be. Commands that were not applied can be resent to
//! the next leader with no risk of being applied twice, and so can commands that a leader refuses.
//! A broken stream is no reason to resend, because the leader may have received the command.

use super::session::{self, Session};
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

/// The maximum number of batches queued for this task. The limits on in-flight proposals bound the
/// number of commands in them.
pub(crate) const BATCHES_MAX: usize = 1024;

/// The pause before retrying a command that the leader refused, or that this member could not
/// append although it seemed to be the leader.
const REST: Duration = Duration::from_millis(50);

/// How often commands without a waiting caller are dropped.
const SWEEP_EVERY: Duration = Duration::from_millis(500);

/// The task that forwards proposals to the leader when this member is a follower.
pub(crate) struct Forwarder {
    pub(crate) member: u64,
    pub(crate) raft: Raft,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) peers: Peers,
    pub(crate) pending: Arc<Forwarded>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Proposals from the batcher.
    pub(crate) proposals: mpsc::Receiver<Vec<Data>>,
    /// Returns proposals to the batcher once this member is the leader.
    pub(crate) own: mpsc::Sender<Vec<Data>>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// The proposals that the task holds, and its stream to the leader.
#[derive(Default)]
struct ForwardQueue {
    /// To be sent as soon as there is a leader.
    ready: VecDeque<Data>,
    /// To be sent after a pause.
    resting: Vec<Data>,
    session: Option<Session>,
    /// The session has ended unexpectedly.
    lost: bool,
}

impl Forwarder {
    /// Runs until stopped. Then answers the remaining commands with an error.
    pub(crate) async fn run(mut self) {
        let mut hand = ForwardQueue::default();
        let mut batches = Vec::new();
        let mut stop = self.stop.clone();
        let mut rest = tokio::time::interval(REST);
        rest.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sweep = tokio::time::interval(SWEEP_EVERY);
        sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let pending = self.pending.clone();
        loop {
            let (idle, unsent) = (hand.resting.is_empty(), !hand.ready.is_empty());
            let waiting = !idle || hand.lost;
            let (refusals, outbox) = session::sides(&mut hand.session);
            tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let resting = std::mem::take(&mut hand.resting);
                    hand.ready.extend(resting);
                    self.turn(&mut hand);
                }
                said = session::next_refusals(refusals) => self.handle_refusals(&mut hand, said),
                () = pending.released() => hand.ready.extend(pending.take_released()),
                received = self.proposals.recv_many(&mut batches, BATCHES_MAX) => {
                    if received == 0 {
                        break;
                    }
                    self.sort(&mut hand, batches.drain(..).flatten());
                }
                room = session::room(outbox), if unsent => {
                    if let Some(term) = hand.session.as_ref().map(Session::term) {
                        let refused = session::send(room, term, &mut hand.ready, &pending);
                        for (data, error) in refused {
                            self.refuse([data], error);
                        }
                    }
                }
                _ = rest.tick(), if waiting => {
                    let resting = std::mem::take(&mut hand.resting);
                    hand.ready.extend(resting);
                    self.turn(&mut hand);
                }
                _ = sweep.tick(), if unsent || !self.pending.is_empty() => {
                    self.sweep(&mut hand);
                    self.turn(&mut hand);
                }
            }
        }
        self.proposals.close();
        while let Some(batch) = self.proposals.recv().await {
            self.refuse(batch, ProposeError::Stopped);
        }
        self.refuse(hand.ready, ProposeError::Stopped);
        self.refuse(hand.resting, ProposeError::Stopped);
        self.pending.give_up(&self.counters);
    }

    fn refuse(&self, proposals: impl IntoIterator<Item = Data>, error: ProposeError) {
        refuse(&self.counters, proposals, error);
    }

    /// Takes new proposals from the batcher. If this member is the leader, the batcher has just
    /// failed to append them, so they wait before the next attempt.
    fn sort(&self, hand: &mut ForwardQueue, proposals: impl Iterator<Item = Data>) {
        // If a disk has blocked the raft thread, the callers may have stopped waiting.
        let (gone, proposals): (Vec<Data>, Vec<Data>) = proposals.partition(Data::is_abandoned);
        self.refuse(gone, ProposeError::NoLeader);
        if self.leadership.borrow().leader == Some(self.member) {
            hand.resting.extend(proposals);
        } else {
            hand.ready.extend(proposals);
        }
    }

    /// Opens a session with the current leader, or submits the proposals locally if this member is
    /// the leader.
    fn turn(&self, hand: &mut ForwardQueue) {
        hand.lost = false;
        let Leadership { term, leader, .. } = *self.leadership.borrow();
        let Some(leader) = leader else {
            hand.session = None;
            return;
        };
        if leader == self.member {
            hand.session = None;
            self.take_home(hand);
        } else if !Session::is(&hand.session, leader, term) {
            let metrics = self.raft.server_metrics();
            hand.session = Session::open(&self.peers, &metrics, leader, term);
        }
    }

    /// Returns the unsent proposals to the batcher, because this member is now the leader.
    fn take_home(&self, hand: &mut ForwardQueue) {
        if hand.ready.is_empty() {
            return;
        }
        let batch: Vec<Data> = hand.ready.drain(..).collect();
        match self.own.try_send(batch) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(batch)) => hand.resting.extend(batch),
            Err(mpsc::error::TrySendError::Closed(batch)) => {
                self.refuse(batch, ProposeError::Stopped);
            }
        }
    }

    /// Handles refusals from the leader. `None` means that the stream has ended.
    fn handle_refusals(&self, hand: &mut ForwardQueue, said: Option<ForwardedRefusals>) {
        let Some(ForwardedRefusals { refusals }) = said else {
            // The session is opened again after a pause, if the leader is still the same.
            hand.session = None;
            hand.lost = true;
            return;
        };
        let Some(term) = hand.session.as_ref().map(Session::term) else {
            return;
        };
        for ForwardedRefusal { id, reason } in refusals {
            let Some(data) = self.pending.take_back(id, term) else {
                continue;
            };
            match ForwardedReason::try_from(reason) {
                Ok(ForwardedReason::NotLeader) => hand.resting.push(data),
                Ok(ForwardedReason::Overloaded) => self.refuse([data], ProposeError::Overloaded),
                Ok(ForwardedReason::Invalid | ForwardedReason::Unspecified) | Err(_) => {
                    tracing::error!("forwarded proposal: refused by the leader as invalid");
                    self.refuse([data], ProposeError::OutcomeUnknown);
                }
            }
        }
    }

    /// Drops the commands whose callers have stopped waiting.
    fn sweep(&self, hand: &mut ForwardQueue) {
        self.pending.sweep(&self.counters);
        let unsent = hand.ready.drain(..).chain(hand.resting.drain(..));
        let (gone, kept): (Vec<Data>, Vec<Data>) = unsent.partition(Data::is_abandoned);
        hand.ready.extend(kept);
        self.refuse(gone, ProposeError::NoLeader);
    }
}
