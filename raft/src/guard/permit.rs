//! The permission to take part in consensus.
//!
//! At startup, this member's data may be an older copy from a backup. Such a copy lacks votes that
//! the member cast, and entries that other members rely on. So the member must not vote or
//! acknowledge anything until the other members have reported what it acknowledged earlier.
//! `consensus::startup_check` asks them. Until then, votes and acknowledgements wait here.

use super::Refusal;
use crate::types::LogId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::{Notify, watch};

/// The progress of the startup check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The other voters are being asked. This member must not vote or acknowledge entries.
    #[default]
    Asking,
    /// This member takes part in consensus, although not every voter has answered.
    Cleared,
    /// All voters have answered, and none reported an acknowledgement that this member has lost.
    Settled,
    /// The guard has stopped this member.
    Refused,
}

/// The permission to take part in consensus. It is not granted at first.
#[derive(Default)]
pub(crate) struct ConsensusPermit {
    phase: watch::Sender<Phase>,
    /// Running voters whose log was longer than this member's in their first response, each with
    /// its last entry at that time.
    ahead: Mutex<BTreeMap<u64, LogId>>,
    /// Set while the data is marked as an older copy by an earlier run.
    earlier_refusal: Mutex<Option<Refusal>>,
    /// Notified by a leader's heartbeat, which itself waits for the permission.
    leader_called: Notify,
}

impl ConsensusPermit {
    /// Why an earlier run has refused this data, if it has.
    pub(crate) fn earlier_refusal(&self) -> Option<Refusal> {
        self.earlier_refusal.lock().clone()
    }

    pub(crate) fn set_earlier_refusal(&self, refusal: Option<Refusal>) {
        *self.earlier_refusal.lock() = refusal;
    }

    pub(super) fn note_leader(&self) {
        if !self.is_granted() {
            self.leader_called.notify_one();
        }
    }

    /// Waits until a leader has sent a heartbeat.
    pub(crate) async fn leader_called(&self) {
        self.leader_called.notified().await;
    }

    /// Ends the refusal of an earlier run, unless this run has refused the data too. Returns whether
    /// it has ended one.
    pub(super) fn take_earlier_refusal(&self) -> bool {
        *self.phase.borrow() != Phase::Refused && self.earlier_refusal.lock().take().is_some()
    }

    /// Grants the permission, unless the data was refused.
    pub(crate) fn grant(&self) {
        self.advance(Phase::Cleared);
    }

    /// Ends the check after all voters have answered. Later reports are ignored, because they may
    /// include acknowledgements that this member has sent since startup.
    pub(crate) fn settle(&self) {
        self.advance(Phase::Settled);
    }

    fn advance(&self, next: Phase) {
        self.phase.send_if_modified(|phase| {
            let goes_on = *phase != Phase::Refused && *phase != next;
            if goes_on {
                *phase = next;
            }
            goes_on
        });
    }

    pub(crate) fn is_granted(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Cleared | Phase::Settled)
    }

    pub(super) fn is_settled(&self) -> bool {
        *self.phase.borrow() == Phase::Settled
    }

    /// Waits until the permission is granted, which happens once the startup check has asked the
    /// other voters.
    pub(crate) async fn given(&self) -> Result<(), Refusal> {
        let mut phase = self.phase.subscribe();
        let known = phase.wait_for(|phase| *phase != Phase::Asking).await;
        match known.map(|phase| *phase) {
            Ok(Phase::Cleared | Phase::Settled) => Ok(()),
            _ => Err(Refusal::Stopping),
        }
    }

    /// Withdraws the permission for good.
    pub(super) fn refuse(&self) {
        self.phase.send_replace(Phase::Refused);
    }

    /// Records that the log of voter `id` ends at `end`, beyond the end of this member's log. Pass
    /// `None` if the voter is not ahead or does not respond.
    pub(crate) fn set_ahead(&self, id: u64, end: Option<LogId>) {
        let mut ahead = self.ahead.lock();
        match end {
            Some(end) => drop(ahead.insert(id, end)),
            None => drop(ahead.remove(&id)),
        }
    }

    /// Whether a running voter has a longer log.
    pub(crate) fn is_behind(&self) -> bool {
        !self.ahead.lock().is_empty()
    }

    /// Whether the startup check lets this member campaign.
    pub(crate) fn may_campaign(&self) -> bool {
        self.is_granted() && !self.is_behind()
    }

    /// Whether a running voter has a longer log than `candidate`, whose log ends at `last`. That
    /// voter is the safer leader, because its additional entries may be committed: this member may
    /// have acknowledged them and then lost them.
    pub(super) fn prefers_another(&self, candidate: u64, last: Option<LogId>) -> bool {
        let ahead = self.ahead.lock();
        let mut others = ahead.iter().filter(|(id, _)| **id != candidate);
        others.any(|(_, end)| last < Some(*end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[tokio::test]
    async fn refused_data_never_takes_part() {
        let permit = ConsensusPermit::default();
        permit.refuse();
        permit.grant();
        permit.settle();
        assert!(!permit.is_granted());
        permit.given().await.unwrap_err();
    }

    #[tokio::test]
    async fn a_candidate_gets_no_vote_if_a_running_voter_has_a_longer_log() {
        let permit = ConsensusPermit::default();
        permit.grant();
        permit.given().await.unwrap();
        let last = |index| Some(log_id(2, index));
        permit.set_ahead(2, last(9));
        assert!(permit.prefers_another(3, last(8)));
        assert!(permit.prefers_another(3, None));
        assert!(!permit.prefers_another(3, last(9)));
        assert!(!permit.prefers_another(2, last(8)));
        permit.set_ahead(2, None);
        assert!(!permit.is_behind() && !permit.prefers_another(3, None));
    }
}
