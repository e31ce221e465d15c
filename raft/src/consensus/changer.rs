//! Membership changes: add, promote, remove and update members.
//!
//! The leader makes each change as one log entry, derived from the current membership. openraft
//! appends the entry only if the membership has not changed in the meantime. So changes can't
//! overwrite each other, and every quorum of one membership shares a voter with every quorum of the
//! next.

use crate::{
    apply::Raft,
    status::{NodeCounters, stopped},
    types::{
        EntryPayload, EtcdChange, Leadership, Membership, MembershipError, Node, StoredMembership,
        Timing, TypeConfig,
        etcd_change::while_uncommitted,
        membership::{has_others, is_removed, joint_target},
    },
    wal::LogStore,
};
use bytes::Bytes;
use openraft::{
    ChangeMembers, Instant as _,
    async_runtime::watch::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    metrics::RaftDataMetrics,
    raft::{ChangeMembershipRequest, ClientWriteResponse, Precondition},
    type_config::alias::InstantOf,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use sternpost_storage::ReadHandle;
use tokio::sync::{mpsc, oneshot, watch};

/// The maximum number of changes that may be queued behind the current one.
pub(crate) const CHANGES_MAX: usize = 16;

/// The pause before the next attempt, if another change is in progress.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Add a member. Its name is unknown until the member publishes it. If the voters that
    /// keep up are no quorum of the enlarged cluster, a member that is to become a voter joins as a
    /// non-voter and is promoted later. Otherwise only the new member could commit its addition, and
    /// it can't start before that.
    Add {
        /// Its ID, which no member may have had before.
        id: u64,
        /// Its peer URLs.
        peer_urls: Vec<String>,
        /// `Some(max)` adds a learner, unless the cluster would then have more than `max` learners.
        /// `None` adds a voter.
        learners_max: Option<u64>,
    },
    /// Make a learner a voter.
    Promote {
        /// The learner.
        id: u64,
    },
    /// Remove a member permanently.
    Remove {
        /// The member.
        id: u64,
    },
    /// Change the peer URLs of a member.
    Update {
        /// The member.
        id: u64,
        /// Its new peer URLs.
        peer_urls: Vec<String>,
    },
}

impl MembershipChange {
    fn id(&self) -> u64 {
        match self {
            Self::Add { id, .. }
            | Self::Promote { id }
            | Self::Remove { id }
            | Self::Update { id, .. } => *id,
        }
    }
}

/// A requested change. `done` receives the index of its log entry.
pub(crate) struct ChangeRequest {
    pub(crate) change: MembershipChange,
    /// The same change as etcd encodes it, if the cluster may have etcd members.
    pub(crate) etcd: Option<Bytes>,
    pub(crate) done: oneshot::Sender<Result<u64, MembershipError>>,
}

/// The task that makes membership changes, one after the other.
pub(crate) struct Changer {
    pub(crate) member: u64,
    pub(crate) raft: Raft,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) log: LogStore,
    pub(crate) reads: ReadHandle,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) requests: mpsc::Receiver<ChangeRequest>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// The outcome of a write to openraft.
type Written =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl Changer {
    /// Runs until stopped. Then answers the waiting requests with an error.
    pub(crate) async fn run(mut self) {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            () = stopped(&mut stop) => {}
            () = self.work() => {}
        }
        self.requests.close();
        while let Some(request) = self.requests.recv().await {
            let _ = request.done.send(Err(MembershipError::Stopped));
        }
    }

    async fn work(&mut self) {
        while let Some(mut request) = self.requests.recv().await {
            if let Some(outcome) = self.make(&mut request).await {
                let _ = request.done.send(outcome);
            }
        }
    }

    /// Retries until the change is made or refused. `None` if the caller has stopped waiting.
    async fn make(&self, request: &mut ChangeRequest) -> Option<Result<u64, MembershipError>> {
        loop {
            match self.attempt(&request.change, request.etcd.as_ref()).await {
                Err(MembershipError::InFlight) => {}
                outcome => return Some(outcome),
            }
            tokio::select! {
                () = request.done.closed() => return None,
                () = tokio::time::sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    async fn attempt(
        &self,
        change: &MembershipChange,
        etcd: Option<&Bytes>,
    ) -> Result<u64, MembershipError> {
        let stored = self.settled().await?;
        let (last, is_removed) = (stored.membership(), |id| is_removed(&self.reads, id));
        let adds_voter = matches!(
            change,
            MembershipChange::Add {
                learners_max: None,
                ..
            }
        );
        let defers_vote = adds_voter && !self.has_quorum_with_one_more(last).await;
        let next = changed(change, last, is_removed, defers_vote);
        let Some(encoded) = etcd else {
            let next = next?;
            return self.write(change, &stored, next, EntryPayload::Blank).await;
        };
        let payload = EntryPayload::EtcdChange(Box::new(EtcdChange {
            membership: Membership::default(),
            encoded: encoded.clone(),
            after: stored.log_id().map_or(0, |id| id.index),
        }));
        match next {
            Ok(next) if next.get_node(&change.id()).is_some_and(|it| it.joining) => {
                Err(MembershipError::LearnerFirst)
            }
            Ok(next) => {
                let next = while_uncommitted(last, next);
                self.write(change, &stored, next, payload).await
            }
            // etcd members would crash on this entry.
            Err(error @ MembershipError::LastVoter) => Err(error),
            Err(error) => {
                self.write(change, &stored, last.clone(), payload).await?;
                Err(error)
            }
        }
    }

    /// Whether the voters that keep up would be a quorum with a further, silent voter. Each must answer
    /// a heartbeat now. It must also reach the last entry, because a voter with a full disk answers too.
    async fn has_quorum_with_one_more(&self, last: &Membership) -> bool {
        let voters: Vec<u64> = last.voter_ids().collect();
        let quorum = voters.len().div_ceil(2) + 1;
        let (begun, mut metrics) = (InstantOf::<TypeConfig>::now(), self.raft.data_metrics());
        if voters.len() < quorum || self.raft.trigger().heartbeat().await.is_err() {
            return false;
        }
        let last_entry = metrics.borrow_watched().last_log;
        let keeps_up = |metrics: &RaftDataMetrics<TypeConfig>, id: &u64| {
            let asked_at = metrics.heartbeat.as_ref().and_then(|it| *it.get(id)?);
            let matched = metrics.replication.as_ref().and_then(|it| *it.get(id)?);
            let has_answered = asked_at.is_some_and(|at| at.into_inner() >= begun);
            *id == self.member || has_answered && matched >= last_entry
        };
        let answered = async {
            loop {
                let latest = metrics.borrow_watched().clone();
                if voters.iter().filter(|id| keeps_up(&latest, id)).count() >= quorum {
                    return Some(());
                }
                metrics.changed().await.ok()?;
            }
        };
        let timing = Timing::new(Duration::from_millis(
            self.raft.config().election_timeout_max,
        ));
        let answered = tokio::time::timeout(timing.round(), answered).await;
        answered == Ok(Some(()))
    }

    /// Appends the membership `next`, unless `last` has been replaced meanwhile.
    async fn write(
        &self,
        change: &MembershipChange,
        last: &StoredMembership,
        next: Membership,
        payload: EntryPayload,
    ) -> Result<u64, MembershipError> {
        let only_if_last = [Precondition::LastMembershipLogId {
            last_membership_log_id: *last.log_id(),
        }];
        let others = has_others(&next).then(|| SoleLeaderPause::expect(&self.counters, &self.log));
        let written = if let MembershipChange::Update { id, .. } = change
            && let Some(node) = next.get_node(id)
        {
            let nodes = ChangeMembers::SetNodes(BTreeMap::from([(*id, node.clone())]));
            let request = ChangeMembershipRequest::new(nodes, false)
                .with_payload(EntryPayload::Blank, payload)
                .with_preconditions(only_if_last);
            let written = self.raft.change_membership_with_payload(request).await;
            written.map(|written| written.uniform)
        } else {
            let appended = self.raft.append_membership(next, payload, only_if_last);
            appended.await
        };
        if let Some(others) = others {
            others.settle(&self.raft).await;
        }
        outcome(written)
    }

    /// Returns the latest membership once it is committed and has been applied on this member.
    async fn settled(&self) -> Result<Arc<StoredMembership>, MembershipError> {
        let last = |state: &openraft::RaftState<TypeConfig>| {
            let memberships = &state.membership_state;
            let (committed, effective) = (memberships.committed(), memberships.effective());
            (committed.log_id() == effective.log_id()).then(|| effective.clone())
        };
        let stopped = |_| MembershipError::Stopped;
        let last = self.raft.with_raft_state(last).await.map_err(stopped)?;
        let leadership = *self.leadership.borrow();
        if !leadership.leads {
            return Err(match leadership.leader {
                // This member is elected, but has not yet applied the first entry of its term.
                Some(leader) if leader == self.member => MembershipError::InFlight,
                leader => MembershipError::NotLeader(leader),
            });
        }
        let last = last.ok_or(MembershipError::InFlight)?;
        if joint_target(&last).is_some() {
            return Err(MembershipError::InFlight);
        }
        let mut applied = self.raft.watch_apply_progress();
        applied
            .wait_until_ge(last.log_id())
            .await
            .map_err(|_| MembershipError::Stopped)?;
        Ok(last)
    }
}

/// A guard that is held while a member is added to a single-member cluster. It disables the
/// shortcuts that a leader takes when it is the only member, such as reads without a leadership
/// check. The shortcuts are disabled before the change begins, and stay so until openraft's metrics
/// show the new membership.
struct SoleLeaderPause<'a>(&'a NodeCounters);

impl<'a> SoleLeaderPause<'a> {
    fn expect(counters: &'a NodeCounters, log: &LogStore) -> Self {
        counters.block_sole(|alone| log.set_alone(alone));
        Self(counters)
    }

    /// Waits until openraft's metrics show the latest membership. The metrics lag behind openraft's
    /// actual state.
    async fn settle(self, raft: &Raft) {
        let effective = raft
            .with_raft_state(|state| *state.membership_state.effective().log_id())
            .await;
        let Ok(effective) = effective else { return };
        let mut metrics = raft.server_metrics();
        while *metrics.borrow_watched().membership_config.log_id() < effective {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Allows the shortcuts again, even if the change has failed. `LeadershipTracker` enables them only
/// if openraft's metrics show that this leader is the only member.
impl Drop for SoleLeaderPause<'_> {
    fn drop(&mut self) {
        self.0.unblock_sole();
    }
}

fn outcome(written: Written) -> Result<u64, MembershipError> {
    let error = match written {
        Ok(written) => return Ok(written.log_id.index),
        Err(RaftError::Fatal(_)) => return Err(MembershipError::Stopped),
        Err(RaftError::APIError(error)) => error,
    };
    Err(match error {
        ClientWriteError::ForwardToLeader(forward) => MembershipError::NotLeader(forward.leader_id),
        ClientWriteError::LogEntryDiscarded(_) => MembershipError::OutcomeUnknown,
        ClientWriteError::PreconditionFailed(_) => MembershipError::InFlight,
        ClientWriteError::ChangeMembershipError(error) => match error {
            ChangeMembershipError::InProgress(_)
            | ChangeMembershipError::UncommittedLeaderLog(_) => MembershipError::InFlight,
            ChangeMembershipError::EmptyMembership(_) => MembershipError::LastVoter,
            ChangeMembershipError::LearnerNotFound(_) => MembershipError::NotFound,
            ChangeMembershipError::UnsupportedMembershipTransition(_)
            | ChangeMembershipError::UnprovenReadWriteIntersection(_)
            | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
            | ChangeMembershipError::UserDefined(_)
            | ChangeMembershipError::NodeMetadataChanged(_) => MembershipError::InFlight,
        },
    })
}

/// Computes the membership after `change` as etcd does: a new voter votes at once.
pub(crate) fn next_as_etcd(
    change: &MembershipChange,
    last: &Membership,
    is_removed: impl Fn(u64) -> bool,
) -> Result<Membership, MembershipError> {
    changed(change, last, is_removed, false)
}

/// Makes etcd's checks, in its order. With `defers_vote`, a new voter starts as `joining`.
fn changed(
    change: &MembershipChange,
    last: &Membership,
    is_removed: impl Fn(u64) -> bool,
    defers_vote: bool,
) -> Result<Membership, MembershipError> {
    let id = change.id();
    if is_removed(id) {
        return Err(MembershipError::Removed);
    }
    let mut nodes: BTreeMap<u64, Node> =
        last.nodes().map(|(id, node)| (*id, node.clone())).collect();
    let mut voters: BTreeSet<u64> = last.voter_ids().collect();
    let is_taken = |urls: &[String]| {
        let mut others = nodes.iter().filter(|(other, _)| **other != id);
        others.any(|(_, node)| node.peer_urls.iter().any(|url| urls.contains(url)))
    };
    match change {
        MembershipChange::Add { .. } if nodes.contains_key(&id) => {
            return Err(MembershipError::Exists);
        }
        MembershipChange::Add { .. } => {}
        _ if !nodes.contains_key(&id) => return Err(MembershipError::NotFound),
        _ => {}
    }
    match change {
        MembershipChange::Add { peer_urls, .. } | MembershipChange::Update { peer_urls, .. }
            if is_taken(peer_urls) =>
        {
            return Err(MembershipError::PeerUrlExists);
        }
        MembershipChange::Add {
            peer_urls,
            learners_max,
            ..
        } => {
            let is_learner = |(id, node): &(&u64, &Node)| !voters.contains(id) && !node.joining;
            let learners = nodes.iter().filter(is_learner).count() as u64;
            match learners_max {
                Some(max) if learners >= *max => return Err(MembershipError::TooManyLearners),
                None if !defers_vote => drop(voters.insert(id)),
                _ => {}
            }
            nodes.insert(
                id,
                Node {
                    peer_urls: peer_urls.clone(),
                    joining: defers_vote && learners_max.is_none(),
                    ..Node::default()
                },
            );
        }
        MembershipChange::Promote { .. } => {
            if !voters.insert(id) {
                return Err(MembershipError::NotLearner);
            }
        }
        MembershipChange::Remove { .. } => {
            nodes.remove(&id);
            voters.remove(&id);
        }
        MembershipChange::Update { peer_urls, .. } => {
            nodes.entry(id).or_default().peer_urls.clone_from(peer_urls);
        }
    }
    if voters.is_empty() {
        return Err(MembershipError::LastVoter);
    }
    Membership::new(vec![voters], nodes).map_err(|_| MembershipError::InFlight)
}

#[cfg(test)]
mod tests;
