//! Membership changes.
//!
//! Any member accepts a request. The leader runs etcd's safety checks and changes the membership;
//! the other members forward the request to it.

use super::{
    leader::{CurrentLeader, ForwardError, LeaderLink},
    mixed,
    probe::Prober,
};
use crate::{actor::Actor, error::ApiError, member::Member, read::Reader};
use std::{sync::Arc, time::Duration};
use sternpost_config::Url;
use sternpost_mixed::EtcdMember;
use sternpost_proto::internal::{
    AddMember, MemberRecord, UpdateMember, change_members_request::Change as ChangeRequest,
};
use sternpost_raft::MembershipChange;
use sternpost_storage::MemberId;
use tokio::time::{Instant, timeout_at};

/// How much of the leader's log, in percent, a learner must have before it may be promoted.
const READY_PERCENT: u64 = 90;

/// A member counts as healthy only after it has been responding for this long, as in etcd.
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Add a member.
    Add {
        /// Its ID, chosen by the member that received the request.
        id: u64,
        /// Its peer URLs.
        peer_urls: Vec<String>,
        /// Whether to add it as a learner.
        is_learner: bool,
    },
    /// Promote a learner to a voting member.
    Promote {
        /// The learner's ID.
        id: u64,
    },
    /// Remove a member.
    Remove {
        /// The member's ID.
        id: u64,
    },
    /// Change a member's peer URLs.
    Update {
        /// The member's ID.
        id: u64,
        /// Its new peer URLs, as the client specified them.
        peer_urls: Vec<String>,
    },
}

/// The member list of one read view.
type Members<'a> = &'a [(MemberId, MemberRecord)];

/// Returns the number of voters other than `except`, and how many of them have started. A member
/// has started once it has published its name. Members that are about to become voters also count
/// as voters.
fn voters(members: Members<'_>, except: Option<u64>) -> (usize, usize) {
    let voters = members
        .iter()
        .filter(|(id, record)| !record.is_learner && Some(id.0) != except);
    let started = voters.clone().filter(|(_, record)| !record.name.is_empty());
    (voters.count(), started.count())
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn may_add_voter(members: Members<'_>) -> bool {
    let (voters, started) = voters(members, None);
    // A cluster that was restored from a backup has one member, and must be able to grow.
    (voters, started) == (1, 1) || started >= quorum(voters + 1)
}

fn may_remove_voter(members: Members<'_>, id: u64) -> bool {
    let (voters, started) = voters(members, Some(id));
    started >= quorum(voters)
}

/// Whether a learner may be promoted. The learner itself counts as started.
fn may_promote(members: Members<'_>) -> bool {
    let (voters, started) = voters(members, None);
    started + 1 >= quorum(voters + 1)
}

/// Whether a change has taken effect. Used when the request for the change ended with neither a
/// confirmation nor a rejection.
fn is_applied(change: &Change, members: Members<'_>, is_removed: impl Fn(u64) -> bool) -> bool {
    let find = |id: u64| members.iter().find(|(known, _)| known.0 == id);
    match change {
        // The ID was generated for this change. So if that ID is listed as removed, the member must
        // have been added first, and the change has taken effect.
        Change::Add { id, .. } => find(*id).is_some() || is_removed(*id),
        Change::Promote { id } => find(*id).is_some_and(|(_, record)| !record.is_learner),
        Change::Remove { id } => is_removed(*id),
        Change::Update { id, peer_urls } => {
            find(*id).is_some_and(|(_, record)| record.peer_urls == *peer_urls)
        }
    }
}

impl From<Change> for ChangeRequest {
    fn from(change: Change) -> Self {
        match change {
            Change::Add {
                id,
                peer_urls,
                is_learner,
            } => Self::Add(AddMember {
                id,
                peer_urls,
                is_learner,
            }),
            Change::Promote { id } => Self::Promote(id),
            Change::Remove { id } => Self::Remove(id),
            Change::Update { id, peer_urls } => Self::Update(UpdateMember { id, peer_urls }),
        }
    }
}

impl From<ChangeRequest> for Change {
    fn from(asked: ChangeRequest) -> Self {
        match asked {
            ChangeRequest::Add(add) => Self::Add {
                id: add.id,
                peer_urls: add.peer_urls,
                is_learner: add.is_learner,
            },
            ChangeRequest::Promote(id) => Self::Promote { id },
            ChangeRequest::Remove(id) => Self::Remove { id },
            ChangeRequest::Update(update) => Self::Update {
                id: update.id,
                peer_urls: update.peer_urls,
            },
        }
    }
}

/// Executes membership changes or forwards them to the leader.
pub struct Membership {
    /// State that all parts of the server share.
    pub member: Arc<Member>,
    reader: Arc<Reader>,
    leader_link: Arc<LeaderLink>,
    prober: Arc<Prober>,
}

impl Membership {
    /// Creates the service.
    pub fn new(reader: Arc<Reader>, leader_link: Arc<LeaderLink>, prober: Arc<Prober>) -> Self {
        Self {
            member: reader.member.clone(),
            reader,
            leader_link,
            prober,
        }
    }

    /// Changes the membership, forwarding to the leader if necessary, and waits until the change is
    /// applied on this member.
    pub async fn change(&self, actor: &Actor, change: &Change) -> Result<(), ApiError> {
        self.member
            .check_permission(actor, |rights| rights.admin())?;
        tracing::info!(by = %actor, change = ?change, "membership change requested");
        let deadline = Instant::now() + self.member.config.request_timeout();
        let mut asked = false;
        let index = loop {
            if !asked {
                self.check_without_leader(change).await?;
            }
            let current_leader = self.leader_link.find_leader(deadline).await;
            let current_leader = current_leader.map_err(|error| match change {
                Change::Promote { .. } if !asked => error,
                _ => ApiError::ContextDeadlineExceeded,
            })?;
            let outcome = match &current_leader {
                CurrentLeader::Own => match self.change_as_leader(change).await {
                    Ok(index) => Ok(index),
                    Err(ApiError::NotLeader) => Err(ForwardError::Retry),
                    Err(error) => Err(ForwardError::Refused(error)),
                },
                CurrentLeader::Other(id, _) if let Some(etcd) = self.member.etcd_member(*id) => {
                    self.change_at_etcd(&etcd, actor, change, deadline).await
                }
                CurrentLeader::Other(id, urls) => {
                    let leader = (*id, urls.clone());
                    self.leader_link
                        .change_members_at(&leader, change.clone().into(), deadline)
                        .await
                }
            };
            match outcome {
                Ok(index) => break index,
                Err(ForwardError::Retry) => {}
                Err(ForwardError::OutcomeUnknown) => asked = true,
                Err(ForwardError::Refused(error)) if asked => {
                    self.reader.read_index().await?;
                    return self.is_applied(change).then_some(()).ok_or(error);
                }
                Err(ForwardError::Refused(error)) => return Err(error),
            }
            self.leader_link.pause_before_retry(deadline).await?;
        };
        self.member.wait_applied(index, deadline).await
    }

    /// Runs the safety checks on this member if there is no leader. (In etcd, the member that
    /// received the request runs the checks, based on its own connections to the other members.)
    /// Must not be called after the request was sent to a leader, because the change may already
    /// have taken effect.
    async fn check_without_leader(&self, change: &Change) -> Result<(), ApiError> {
        if self.member.leadership.has_leader() {
            return Ok(());
        }
        match change {
            Change::Add { is_learner, .. } => self.check_add(*is_learner).await,
            Change::Remove { id } => self.check_remove(*id).await,
            Change::Promote { .. } | Change::Update { .. } => Ok(()),
        }
    }

    fn is_applied(&self, change: &Change) -> bool {
        let view = self.member.node.reads().view();
        let is_removed = |id| view.is_removed_member(MemberId(id));
        is_applied(change, view.members(), is_removed)
    }

    /// Changes the membership at a leader that runs etcd, which leaves the checks to this member.
    async fn change_at_etcd(
        &self,
        leader: &EtcdMember,
        actor: &Actor,
        change: &Change,
        deadline: Instant,
    ) -> Result<u64, ForwardError> {
        self.reader
            .read_index()
            .await
            .map_err(|_| ForwardError::Retry)?;
        let checked = self.check(change).await.map_err(ForwardError::Refused)?;
        let is_applied = || self.is_applied(change);
        mixed::change_at(
            leader,
            (&self.member, actor),
            &checked,
            is_applied,
            deadline,
        )
        .await
    }

    /// Changes the membership if this member leads. Returns the index of the log entry.
    pub async fn change_as_leader(&self, change: &Change) -> Result<u64, ApiError> {
        if self.member.leadership.leading_term().is_none() {
            return Err(ApiError::NotLeader);
        }
        let made = async {
            if let Change::Promote { id } = change {
                self.check_caught_up(*id)?;
            }
            self.propose(self.check(change).await?).await
        };
        let made = made.await;
        if matches!(change, Change::Promote { .. }) {
            self.count_promotion(&made);
        }
        made
    }

    /// Runs the safety checks that any member can make.
    async fn check(&self, change: &Change) -> Result<MembershipChange, ApiError> {
        Ok(match change.clone() {
            Change::Add {
                id,
                peer_urls,
                is_learner,
            } => {
                check_urls(&peer_urls)?;
                self.check_add(is_learner).await?;
                MembershipChange::Add {
                    id,
                    peer_urls,
                    learners_max: is_learner.then_some(self.member.config.max_learners),
                }
            }
            Change::Promote { id } => {
                let view = self.member.node.reads().view();
                if self.member.config.strict_reconfig_check && !may_promote(view.members()) {
                    return Err(refusal("member promote", ApiError::MemberNotEnoughStarted));
                }
                MembershipChange::Promote { id }
            }
            Change::Remove { id } => {
                self.check_remove(id).await?;
                MembershipChange::Remove { id }
            }
            Change::Update { id, peer_urls } => {
                self.check_update(id, &peer_urls)?;
                MembershipChange::Update { id, peer_urls }
            }
        })
    }

    async fn propose(&self, change: MembershipChange) -> Result<u64, ApiError> {
        let deadline = Instant::now() + self.member.config.request_timeout();
        let making = async {
            match self.member.mixed() {
                Some(mixed) => mixed.change_membership(change.clone()).await,
                None => self.member.node.change_membership(change.clone()).await,
            }
        };
        let made = timeout_at(deadline, making).await;
        let index = made.map_err(|_| ApiError::Timeout)??;
        tracing::info!(change = ?change, index, "applied a configuration change through raft");
        Ok(index)
    }

    fn count_promotion(&self, promoted: &Result<u64, ApiError>) {
        let server = &self.member.metrics.server;
        match promoted {
            Ok(_) => server.learner_promote_successes.inc(),
            Err(error) => server
                .learner_promote_failures
                .with_label_values(&[error.text()])
                .inc(),
        }
    }

    async fn check_add(&self, is_learner: bool) -> Result<(), ApiError> {
        if !self.member.config.strict_reconfig_check {
            return Ok(());
        }
        let view = self.member.node.reads().view();
        let members = view.members();
        if !is_learner && !may_add_voter(members) {
            return Err(refusal("member add", ApiError::MemberNotEnoughStarted));
        }
        // The healthy voters must form a quorum of the enlarged cluster. The new member counts as
        // unhealthy.
        let (voters, _) = voters(members, None);
        drop(view);
        if voters > 1 && self.healthy_voters().await < quorum(voters + 1) {
            return Err(refusal("member add", ApiError::Unhealthy));
        }
        Ok(())
    }

    async fn check_remove(&self, id: u64) -> Result<(), ApiError> {
        let view = self.member.node.reads().view();
        let members = view.members();
        let is_learner =
            |(known, record): &(MemberId, MemberRecord)| known.0 == id && record.is_learner;
        if !self.member.config.strict_reconfig_check || members.iter().any(is_learner) {
            return Ok(());
        }
        if !may_remove_voter(members, id) {
            return Err(refusal("member remove", ApiError::MemberNotEnoughStarted));
        }
        let (voters, _) = voters(members, None);
        drop(view);
        let healthy = self.healthy_voters().await;
        // An inactive member is not part of the working quorum, so removing it is safe.
        if id != self.member.identity.member_id
            && !self.prober.probes.is_active_for(id, Duration::ZERO)
        {
            return Ok(());
        }
        if healthy < 2 + voters.saturating_sub(1) / 2 {
            return Err(refusal("member remove", ApiError::Unhealthy));
        }
        Ok(())
    }

    /// The number of voters, this member included, that have been responding for at least
    /// [`HEALTHY_AFTER`]. Probes all members first: a member may have stopped since the last regular
    /// probe, and the new configuration could then lack a quorum.
    async fn healthy_voters(&self) -> usize {
        self.prober.probe_all().await;
        let view = self.member.node.reads().view();
        let is_healthy = |id: u64| {
            id == self.member.identity.member_id
                || self.prober.probes.is_active_for(id, HEALTHY_AFTER)
        };
        let voters = view
            .members()
            .iter()
            .filter(|(_, record)| !record.is_learner);
        voters.filter(|(id, _)| is_healthy(id.0)).count()
    }

    fn check_caught_up(&self, id: u64) -> Result<(), ApiError> {
        if id != self.member.identity.member_id {
            let progress = self.member.node.progress();
            let learner = progress.members.get(&id).ok_or(ApiError::MemberNotFound)?;
            let ready = learner.matched_index.saturating_mul(100)
                >= progress.last_index.saturating_mul(READY_PERCENT);
            if !ready {
                return Err(refusal("member promote", ApiError::LearnerNotReady));
            }
        }
        Ok(())
    }

    /// Rejects invalid URLs. etcd accepts any string here, even though some strings prevent etcd
    /// from starting.
    fn check_update(&self, id: u64, peer_urls: &[String]) -> Result<(), ApiError> {
        let view = self.member.node.reads().view();
        if !view.members().iter().any(|(known, _)| known.0 == id) {
            return Err(ApiError::MemberNotFound);
        }
        check_urls(peer_urls)
    }
}

/// The leader checks the URLs again, because a forwarded request is input from another process.
fn check_urls(peer_urls: &[String]) -> Result<(), ApiError> {
    if peer_urls.is_empty() || peer_urls.iter().any(|url| Url::parse(url).is_err()) {
        Err(ApiError::MemberBadURLs)
    } else {
        Ok(())
    }
}

fn refusal(request: &str, error: ApiError) -> ApiError {
    tracing::warn!(error = error.text(), "rejecting {request} request");
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds one member per letter: `s` is a started voter, `u` an unstarted voter, `l` a learner.
    fn members(kinds: &str) -> Vec<(MemberId, MemberRecord)> {
        let record = |kind| MemberRecord {
            name: if kind == 's' {
                "m".to_owned()
            } else {
                String::new()
            },
            is_learner: kind == 'l',
            ..MemberRecord::default()
        };
        let numbered = kinds.chars().zip(1..);
        numbered
            .map(|(kind, id)| (MemberId(id), record(kind)))
            .collect()
    }

    #[test]
    fn started_voters_must_stay_a_quorum() {
        // Columns: members, may add a voter, may promote a learner, may remove the first member.
        let table = [
            ("s", true, true, false),
            ("sl", true, true, false),
            ("su", false, true, false),
            ("us", false, true, true),
            ("ss", true, true, true),
            ("ssu", false, true, false),
            ("uss", false, true, true),
            ("sss", true, true, true),
            ("sssu", true, true, true),
            ("ssuu", false, true, false),
            ("sssuu", false, true, false),
        ];
        for (kinds, add, promote, remove) in table {
            let members = members(kinds);
            assert_eq!(
                (
                    may_add_voter(&members),
                    may_promote(&members),
                    may_remove_voter(&members, 1)
                ),
                (add, promote, remove),
                "{kinds}"
            );
        }
    }

    #[test]
    fn applied_change_is_detected_after_unknown_outcome() {
        let members = members("sl");
        let made = |change| is_applied(&change, &members, |id| id == 9);
        let add = |id| Change::Add {
            id,
            peer_urls: Vec::new(),
            is_learner: false,
        };
        assert!(made(add(1)) && !made(add(3)));
        assert!(made(add(9)), "added, then removed");
        assert!(made(Change::Promote { id: 1 }) && !made(Change::Promote { id: 2 }));
        assert!(made(Change::Remove { id: 9 }) && !made(Change::Remove { id: 3 }));
        let update = |urls: &[&str]| Change::Update {
            id: 1,
            peer_urls: urls.iter().map(ToString::to_string).collect(),
        };
        assert!(made(update(&[])) && !made(update(&["http://a:1"])));
    }

    #[test]
    fn invalid_peer_urls_are_rejected() {
        let checked =
            |urls: &[&str]| check_urls(&urls.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(checked(&["http://m1:2380", "unix:///run/m1"]), Ok(()));
        for bad in [&[][..], &["http://${IP}:2380"], &["http://m1:2380", ""]] {
            assert_eq!(checked(bad), Err(ApiError::MemberBadURLs), "{bad:?}");
        }
    }
}
