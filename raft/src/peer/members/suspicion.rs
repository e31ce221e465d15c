//! What this member knows about the process of its leader, for an early election.

use super::{candidacy::Candidacy, leader_contact::LeaderContact};
use crate::{
    apply::Raft,
    guard::ConsensusPermit,
    hold::{FollowerHold, Leader},
    housekeeping::Disks,
    peer::server::read_index::vote_and_last,
    types::{Vote, codec::log_id_to_message},
};
use parking_lot::Mutex;
use std::sync::Arc;
use sternpost_proto::internal::{LeaderGoneResponse, Verdict};
use tokio::{sync::watch, time::Instant};

/// After wrong evidence, this member suspects nobody for this many election timeouts.
const DISTRUST_ELECTIONS: u32 = 60;

/// What the probes of the leader's port have found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    Runs,
    Gone,
}

/// The parts of the node that an opinion depends on.
pub(crate) struct SuspicionParts {
    pub(crate) hold: Arc<FollowerHold>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) permit: Arc<ConsensusPermit>,
    pub(crate) disks: Disks,
}

/// The calls of leaders to this member, and the evidence after they have ended.
pub(crate) struct Suspicion {
    parts: SuspicionParts,
    /// The caller of each open stream of entries or heartbeats.
    calls: watch::Sender<Vec<u64>>,
    evidence: Mutex<Option<(Vote, Evidence)>>,
    distrusted_until: Mutex<Instant>,
}

/// Counts as an open call of a leader, until it is dropped.
pub(in crate::peer) struct LeaderCall(Arc<Suspicion>, u64);

impl Suspicion {
    pub(crate) fn new(parts: SuspicionParts) -> Self {
        Self {
            parts,
            calls: watch::Sender::default(),
            evidence: Mutex::new(None),
            distrusted_until: Mutex::new(Instant::now()),
        }
    }

    pub(in crate::peer) fn open_call(self: &Arc<Self>, leader: u64) -> LeaderCall {
        self.calls.send_modify(|calls| calls.push(leader));
        LeaderCall(self.clone(), leader)
    }

    /// Changes whenever a call begins or ends.
    pub(crate) fn calls(&self) -> watch::Receiver<Vec<u64>> {
        self.calls.subscribe()
    }

    /// The leader, if all its calls have ended and it may be replaced early.
    pub(crate) fn suspect(&self) -> Option<Leader> {
        let leader = self.parts.hold.leader()?;
        let is_trusted = *self.distrusted_until.lock() <= Instant::now();
        (is_trusted && !self.has_call(leader.id())).then_some(leader)
    }

    pub(crate) fn set_evidence(&self, evidence: Option<(Vote, Evidence)>) {
        *self.evidence.lock() = evidence;
    }

    pub(crate) fn distrust_evidence(&self) {
        let time = DISTRUST_ELECTIONS * self.parts.disks.election_timeout;
        *self.distrusted_until.lock() = Instant::now() + time;
    }

    /// Whether this member finds `leader` gone. `None` means that openraft has stopped.
    pub(crate) async fn opinion(&self, raft: &Raft, leader: Vote) -> Option<LeaderGoneResponse> {
        let (vote, last) = vote_and_last(raft).await.ok()?;
        let parts = &self.parts;
        let is_fit = parts.permit.may_campaign()
            && !parts.disks.may_get_stuck()
            && !parts.candidacy.is_withdrawn();
        Some(LeaderGoneResponse {
            verdict: self.verdict(vote, leader).into(),
            last: last.as_ref().map(log_id_to_message),
            may_campaign: vote == leader && is_fit,
        })
    }

    fn verdict(&self, own: Vote, leader: Vote) -> Verdict {
        let evidence = self.evidence.lock().filter(|(about, _)| *about == leader);
        let evidence = evidence.map(|(_, evidence)| evidence);
        // A call to a host that has vanished stays open for a while.
        let silence_max = self.parts.disks.election_timeout / 2;
        let is_heard = self.has_call(leader.leader_id.voted_for)
            && self.parts.leader_contact.is_within(silence_max);
        let is_outdated = own.leader_id.term > leader.leader_id.term;
        if is_outdated || is_heard || evidence == Some(Evidence::Runs) {
            Verdict::Objects
        } else if own == leader && evidence == Some(Evidence::Gone) {
            Verdict::Gone
        } else {
            Verdict::Undecided
        }
    }

    fn has_call(&self, member: u64) -> bool {
        self.calls.borrow().contains(&member)
    }
}

impl Drop for LeaderCall {
    fn drop(&mut self) {
        self.0.calls.send_modify(|calls| {
            if let Some(at) = calls.iter().position(|id| *id == self.1) {
                calls.swap_remove(at);
            }
        });
    }
}
