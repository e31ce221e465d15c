//! The rules of automatic membership, in which the leader adds and replaces members without an
//! operator. They decide which change the leader makes next.
//!
//! A [`Roster`] compares the member list with the running processes. For example, a cluster has the
//! members `a`, `b` and `c`, and `b` restarts with an empty volume. `b` picks a new random ID and
//! waits to be added. The leader then makes three changes, and builds a new roster before each: it
//! removes the old ID ([`Step::Retire`]), adds the new ID as a learner ([`Step::Add`]), and makes
//! the learner a voter ([`Step::Promote`]).
//!
//! An ID is never reused, and each step is an ordinary raft change, so no step can lose a committed
//! entry. The rules here keep the cluster available: a voter is removed only if the remaining
//! healthy voters form a quorum.

use super::{MembershipChange, Progress};
use std::time::Duration;

/// An entry of the member list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedMember {
    /// Its ID.
    pub id: u64,
    /// Its name; empty until it has published one.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Whether it is a voter.
    pub is_voter: bool,
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerPhase {
    /// It has no data and is waiting to be added.
    Waiting,
    /// It is running as a member.
    Running,
    /// It is shutting down and asks to be removed.
    Leaving,
}

/// A process that has just answered the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivePeer {
    /// Its ID, or the ID that it wants to be added with.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The URLs that it advertises.
    pub peer_urls: Vec<String>,
    /// Its state.
    pub phase: PeerPhase,
}

/// One action of the leader, with the member's ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add a waiting process as a learner with these URLs.
    Add(u64, Vec<String>),
    /// Make a learner a voter.
    Promote(u64),
    /// Change a member's peer URLs.
    Update(u64, Vec<String>),
    /// Remove a member that has lost its data, or is gone.
    Retire(u64),
    /// Remove a member at its request.
    Release(u64),
    /// Transfer leadership to this member, because the leader is leaving.
    Transfer(u64),
}

impl Step {
    /// The membership change; `None` for a transfer.
    pub fn change(&self) -> Option<MembershipChange> {
        Some(match self.clone() {
            Self::Add(id, peer_urls) => MembershipChange::Add {
                id,
                peer_urls,
                learners_max: Some(LEARNERS_MAX),
            },
            Self::Promote(id) => MembershipChange::Promote { id },
            Self::Update(id, peer_urls) => MembershipChange::Update { id, peer_urls },
            Self::Retire(id) | Self::Release(id) => MembershipChange::Remove { id },
            Self::Transfer(_) => return None,
        })
    }
}

/// The maximum number of learners. Further processes must wait, because each learner may need a
/// snapshot from the leader.
const LEARNERS_MAX: u64 = 4;

/// The placeholder URL for a member whose URL now belongs to another process. Two members can't be
/// listed with the same URL.
pub fn parked_url(id: u64) -> String {
    format!("http://moved-{id:x}.invalid:2380")
}

/// The leader's view of its cluster.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// The leader's ID.
    pub leader: u64,
    /// The member list.
    pub members: Vec<ListedMember>,
    /// The live processes that use automatic membership, including the leader.
    pub peers: Vec<LivePeer>,
    /// The replication progress.
    pub progress: Progress,
    /// The election timeout.
    pub election_timeout: Duration,
    /// Members in excess of the intended cluster size.
    pub surplus: Vec<u64>,
    /// Members that have not responded for a long time.
    pub gone: Vec<u64>,
    /// Whether the leader may remove a voter that has lost its data or is gone.
    pub replaces_voters: bool,
}

impl Roster {
    /// The next action, if there is any to take.
    pub fn next_step(&self) -> Option<Step> {
        self.release()
            .or_else(|| self.retire_learner())
            .or_else(|| self.promote())
            .or_else(|| self.peers.iter().find_map(|peer| self.publish(peer)))
            .or_else(|| self.retire_voter())
    }

    fn release(&self) -> Option<Step> {
        let leaves = |id| self.phase(id) == Some(PeerPhase::Leaving) && self.surplus.contains(&id);
        if leaves(self.leader) {
            let successors = self.progress.successors(self.election_timeout);
            let is_healthy = |id| self.healthy_voters().any(|voter| voter == id);
            return successors
                .into_iter()
                .filter(|id| is_healthy(*id) && !leaves(*id))
                .min_by_key(|id| self.surplus.contains(id))
                .map(Step::Transfer);
        }
        let member = self.members.iter().find(|member| leaves(member.id))?;
        let remaining = self.healthy_voters().filter(|id| *id != member.id).count();
        let voters = self.voters().filter(|voter| voter.id != member.id).count();
        (remaining > voters / 2).then_some(Step::Release(member.id))
    }

    fn retire_learner(&self) -> Option<Step> {
        let learner = self.learners().find(|learner| self.is_lost(learner))?;
        Some(Step::Retire(learner.id))
    }

    fn promote(&self) -> Option<Step> {
        let learner = self.learners().find(|learner| {
            self.phase(learner.id) == Some(PeerPhase::Running)
                && !learner.name.is_empty()
                && self.is_healthy(learner)
                && self.progress.has_caught_up(learner.id)
        })?;
        Some(Step::Promote(learner.id))
    }

    /// Returns the next step toward a member list that contains `peer` with its advertised URLs.
    fn publish(&self, peer: &LivePeer) -> Option<Step> {
        let urls = peer.peer_urls.clone();
        let step = match self.members.iter().find(|member| member.id == peer.id) {
            Some(member) if member.peer_urls != urls => Step::Update(peer.id, urls),
            None if peer.phase == PeerPhase::Waiting && !self.is_taken(&peer.name) => {
                Step::Add(peer.id, urls)
            }
            _ => return None,
        };
        let mut others = self.members.iter().filter(|member| member.id != peer.id);
        let Some(holder) = others.find(|other| overlap(&other.peer_urls, &peer.peer_urls)) else {
            return Some(step);
        };
        let has_moved = match self.peer(holder.id) {
            Some(live) => !overlap(&live.peer_urls, &peer.peer_urls),
            None => self.is_silent(holder.id),
        };
        has_moved.then(|| Step::Update(holder.id, vec![parked_url(holder.id)]))
    }

    fn retire_voter(&self) -> Option<Step> {
        // Replace one voter at a time: the previous replacement must have become a voter.
        let is_busy = self
            .learners()
            .any(|learner| self.peer(learner.id).is_some());
        let has_quorum = self.healthy_voters().count() > self.voters().count() / 2;
        if !self.replaces_voters || is_busy || !has_quorum {
            return None;
        }
        let voter = self.voters().find(|voter| self.is_lost(voter))?;
        Some(Step::Retire(voter.id))
    }

    fn is_lost(&self, member: &ListedMember) -> bool {
        let never_started = !member.is_voter && member.name.is_empty();
        let is_unneeded = never_started || self.surplus.contains(&member.id);
        self.is_silent(member.id)
            && (self.has_successor(member) || is_unneeded && self.gone.contains(&member.id))
    }

    /// Whether a process without data is waiting to replace `member`.
    fn has_successor(&self, member: &ListedMember) -> bool {
        let mut waiting = self
            .peers
            .iter()
            .filter(|peer| peer.phase == PeerPhase::Waiting);
        self.peer(member.id).is_none()
            && waiting.any(|peer| match member.name.as_str() {
                "" => overlap(&peer.peer_urls, &member.peer_urls),
                name => peer.name == name,
            })
    }

    fn is_taken(&self, name: &str) -> bool {
        self.members.iter().any(|member| {
            member.name == name || self.peer(member.id).is_some_and(|peer| peer.name == name)
        })
    }

    fn is_silent(&self, id: u64) -> bool {
        let progress = self.progress.members.get(&id);
        let answers = progress.is_some_and(|it| it.is_responsive(self.election_timeout / 2));
        id != self.leader && self.peer(id).is_none() && !answers
    }

    fn is_healthy(&self, member: &ListedMember) -> bool {
        let progress = self.progress.members.get(&member.id);
        let answers =
            progress.is_some_and(|it| it.is_responsive(self.election_timeout) && !it.is_stuck);
        member.id == self.leader || answers && !self.has_successor(member)
    }

    fn healthy_voters(&self) -> impl Iterator<Item = u64> {
        self.voters()
            .filter(|voter| self.is_healthy(voter))
            .map(|voter| voter.id)
    }

    fn voters(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|member| member.is_voter)
    }

    fn learners(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|member| !member.is_voter)
    }

    fn peer(&self, id: u64) -> Option<&LivePeer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    fn phase(&self, id: u64) -> Option<PeerPhase> {
        self.peer(id).map(|peer| peer.phase)
    }
}

fn overlap(urls: &[String], others: &[String]) -> bool {
    urls.iter().any(|url| others.contains(url))
}

#[cfg(test)]
mod tests;
