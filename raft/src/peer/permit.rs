//! The permission to take part in consensus.
//!
//! At startup, this member's data may be an older copy from a backup. Such a copy lacks votes that
//! the member cast, and entries that other members rely on. So the member must not vote or
//! acknowledge anything until the other members have reported what it acknowledged earlier.
//! `consensus::startup_check` asks them. Until then, votes and acknowledgements wait here.

use super::transport::PeerError;
use crate::{
    state::DataLocation,
    status::FaultReporter,
    types::{Acknowledged, LogId},
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The progress of the startup check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The other voters are being asked. This member must not vote or acknowledge entries.
    Asking,
    /// This member takes part in consensus, although not every voter has answered.
    Cleared,
    /// All voters have answered, and none reported an acknowledgement that this member has lost.
    Settled,
    /// The data is an older copy, so this member stops.
    Refused,
}

/// The permission to take part in consensus, and the data that it depends on.
pub(crate) struct ConsensusPermit {
    phase: watch::Sender<Phase>,
    /// Running voters whose log was longer than this member's in their first response, each with
    /// its last entry at that time.
    ahead: Mutex<BTreeMap<u64, LogId>>,
    /// Set while the data is marked as an older copy by an earlier run.
    earlier_refusal: Mutex<Option<String>>,
    place: DataLocation,
    faults: FaultReporter,
}

impl ConsensusPermit {
    /// Creates the permit for the data at `place`. It is not granted yet.
    pub(crate) fn new(place: DataLocation, faults: FaultReporter) -> Self {
        Self {
            phase: watch::Sender::new(Phase::Asking),
            ahead: Mutex::default(),
            earlier_refusal: Mutex::default(),
            place,
            faults,
        }
    }

    /// Why an earlier run has refused this data, if it has.
    pub(crate) fn earlier_refusal(&self) -> Option<String> {
        self.earlier_refusal.lock().clone()
    }

    pub(crate) fn set_earlier_refusal(&self, text: Option<String>) {
        *self.earlier_refusal.lock() = text;
    }

    /// Removes the mark of an earlier run, because this member has all entries that still exist.
    pub(crate) fn lift_earlier_refusal(&self) {
        if *self.phase.borrow() == Phase::Refused || self.earlier_refusal.lock().take().is_none() {
            return;
        }
        match self.place.accept() {
            Ok(()) => tracing::warn!(
                "startup check: this member was rolled back, and continues with the newest data that any voter has"
            ),
            Err(error) => self.faults.raise(&error.to_string()),
        }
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

    /// Waits until the permission is granted, which happens once the startup check has asked the
    /// other voters.
    pub(super) async fn given(&self) -> Result<(), PeerError> {
        let mut phase = self.phase.subscribe();
        let known = phase.wait_for(|phase| *phase != Phase::Asking).await;
        match known.map(|phase| *phase) {
            Ok(Phase::Cleared | Phase::Settled) => Ok(()),
            _ => Err(PeerError::Unreachable("the member is stopping".into())),
        }
    }

    /// Checks that this member has not lost data. `own` is the term and last entry in its data.
    /// `acknowledged` is the term and entry that, according to another member, this member has
    /// acknowledged. `own` must not be older than `acknowledged`.
    pub(crate) fn compare(
        &self,
        own: Acknowledged,
        acknowledged: Acknowledged,
    ) -> Result<(), PeerError> {
        if own >= acknowledged || *self.phase.borrow() == Phase::Settled {
            return Ok(());
        }
        Err(self.refuse(own, acknowledged))
    }

    /// Stops this member, because its data is an older copy.
    pub(super) fn refuse(&self, own: Acknowledged, acknowledged: Acknowledged) -> PeerError {
        self.phase.send_replace(Phase::Refused);
        self.stop(self.place.mark_stale(own, acknowledged))
    }

    /// Stops this member, because its data is older than etcd's. The data was migrated from etcd's
    /// log at term `own`, but etcd later served the cluster again and reached term `theirs`.
    pub(super) fn refuse_takeover(&self, own: u64, theirs: u64) -> PeerError {
        self.stop(self.place.describe_takeover(own, theirs))
    }

    /// Stops this member with an error for the operator.
    pub(crate) fn stop(&self, text: String) -> PeerError {
        self.phase.send_replace(Phase::Refused);
        self.faults.raise(&text);
        PeerError::Broken(text)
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
    use crate::types::{Observer, log_id};
    use std::{path::Path, sync::Arc};

    struct Quiet;

    impl Observer for Quiet {
        fn fatal(&self, _: &str) {}
    }

    fn permit() -> ConsensusPermit {
        let place = DataLocation::new(1, Path::new("/nowhere/wal"), Path::new("/nowhere/state"));
        ConsensusPermit::new(place, FaultReporter::new(Arc::default(), Arc::new(Quiet)))
    }

    fn state(term: u64, index: u64) -> Acknowledged {
        Acknowledged {
            term,
            last: Some(log_id(term, index)),
        }
    }

    #[tokio::test]
    async fn refused_data_never_takes_part() {
        let permit = permit();
        permit.compare(state(2, 5), state(2, 5)).unwrap();
        permit.compare(state(2, 5), state(2, 6)).unwrap_err();
        permit.grant();
        permit.settle();
        assert!(!permit.is_granted());
        permit.given().await.unwrap_err();
        assert!(permit.faults.counters().has_failed());
    }

    #[tokio::test]
    async fn a_candidate_gets_no_vote_if_a_running_voter_has_a_longer_log() {
        let permit = permit();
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
