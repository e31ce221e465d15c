//! The handles that are shared by a member's threads and its callers.

use crate::{
    apply::{Feed, HousekeeperSignal},
    guard::{ConsensusPermit, Guard},
    hold::{FollowerHold, LeaderHold},
    housekeeping::Disks,
    peer::{Candidacy, LeaderContact, Reports, Suspicion, Transport},
    proposals::{CompletionChannels, Forwarded},
    state::{Positions, Snapshots},
    status::{FaultReporter, NodeCounters},
    types::{Identity, Timing},
    wal::{AppendWindow, LogStore},
};
use std::{sync::Arc, time::Duration};
use sternpost_storage::ReadHandle;

/// The shared handles of one member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) identity: Identity,
    pub(crate) election_timeout: Duration,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) faults: FaultReporter,
    pub(crate) log: LogStore,
    pub(crate) window: AppendWindow,
    pub(crate) disks: Disks,
    pub(crate) transport: Arc<dyn Transport>,
    /// Provides views of the applied state.
    pub(crate) reads: ReadHandle,
    pub(crate) positions: Arc<Positions>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) feed: Feed,
    /// Sends outcomes back to the request threads.
    pub(crate) completions: Arc<CompletionChannels>,
    pub(crate) forwarded: Arc<Forwarded>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) leader_hold: Arc<LeaderHold>,
    pub(crate) follower_hold: Arc<FollowerHold>,
    pub(crate) suspicion: Arc<Suspicion>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) guard: Arc<Guard>,
    pub(crate) permit: Arc<ConsensusPermit>,
    pub(crate) housekeeper_signal: HousekeeperSignal,
}

impl Context {
    pub(crate) fn timing(&self) -> Timing {
        Timing::new(self.election_timeout)
    }
}
