//! The fault in which members restart with empty volumes. Every leader applies the rules of
//! automatic membership, which replace such a member with one that has a new ID.
//!
//! If a minority loses its volumes, those members must be replaced while all other faults continue.
//! If no quorum is left, no leader may retire a member, and the simulation restores the volumes
//! after a while.

use crate::{invariants::Checked, member::node_of, world::World};
use std::time::Duration;
use sternpost_raft::{
    RaftNode,
    roster::{ListedMember, LivePeer, PeerPhase, Roster, Step},
};

/// The minimum time between a membership change and this fault.
const CHANGE_COOLDOWN: u64 = 5_000_000;
/// How often each leader examines the members to decide on the next step of a replacement.
const ROUND: u64 = 100_000;
/// If no quorum is left without the lost volumes, the simulation restores them after this time.
const BACK_AFTER: u64 = 4_000_000;

/// Lost members that are not replaced yet.
pub struct Replacement {
    /// The old and the new ID of each lost member.
    ids: Vec<(u64, u64)>,
    /// The time at which the lost volumes are restored. Only set if there is no quorum without
    /// them.
    back_at: Option<u64>,
}

impl Replacement {
    pub fn is_lost(&self, id: u64) -> bool {
        self.ids.iter().any(|(old, _)| *old == id)
    }

    /// The name of member `id`. A new member takes the name of the member that it replaces.
    fn name(&self, id: u64) -> String {
        let pair = self.ids.iter().find(|(_, new)| *new == id);
        pair.map_or(id, |(old, _)| *old).to_string()
    }
}

impl World {
    /// Makes one or two voters lose their volumes. Does nothing while the membership is changing.
    pub fn lose_volumes(&mut self) {
        let Some(membership) = self.committed.membership() else {
            return;
        };
        let voters: Vec<u64> = membership.voter_ids().collect();
        let agrees = |id: &u64| {
            let members = self
                .members
                .get(id)
                .and_then(|it| it.node())
                .map(RaftNode::members);
            members.is_some_and(|all| {
                all.iter()
                    .map(|it| (it.id, it.is_voter))
                    .eq(voters.iter().map(|id| (*id, true)))
            })
        };
        // In a mixed cluster, an uncommitted removal still lists the member as a voter.
        let uncommitted = self.committed.entries().len() as u64;
        let mut members = self.members.values();
        if voters.len() < 3
            || members.any(|member| member.has_change_from(uncommitted))
            || self.now < self.changed_at + CHANGE_COOLDOWN
            || !voters.iter().all(agrees)
        {
            return;
        }
        let count = self.chance.pick(&[1, 1, 2]);
        let mut ids = Vec::new();
        for id in self.chance.some(&voters, count) {
            self.highest_id += 1;
            ids.push((id, self.highest_id));
            self.note(format_args!("member {id} loses its volume"));
            self.crash(id);
        }
        let back_at = (2 * count >= voters.len()).then_some(self.now + BACK_AFTER);
        self.replacement = Some(Replacement { ids, back_at });
    }

    /// Lets each leader take the next step in replacing the lost members.
    pub fn follow_replacement(&mut self) -> Checked {
        let Some(replacement) = self
            .replacement
            .as_ref()
            .filter(|_| self.now.is_multiple_of(ROUND))
        else {
            return Ok(());
        };
        let membership = self.committed.membership();
        let votes = |id| {
            membership
                .iter()
                .any(|it| it.voter_ids().any(|voter| voter == id))
        };
        let are_back = replacement.back_at.is_some_and(|at| at <= self.now);
        if are_back || replacement.ids.iter().all(|(_, new)| votes(*new)) {
            if are_back {
                self.starts
                    .extend(replacement.ids.iter().map(|(old, _)| (*old, self.now)));
            }
            (self.replacement, self.changed_at) = (None, self.now);
            return Ok(());
        }
        for member in self
            .members
            .values()
            .filter(|it| it.paused_until <= self.now)
        {
            let Some((node, runtime)) = member.node().cloned().zip(member.runtime()) else {
                continue;
            };
            let _clock = runtime.enter();
            let leads = node.leadership().borrow().leads;
            let step = self.roster(&node, replacement).next_step();
            let Some(step) = step.filter(|_| leads) else {
                continue;
            };
            self.note(format_args!("member {} decides: {step:?}", member.id));
            if let Step::Retire(id) = step
                && (replacement.back_at.is_some() || !replacement.is_lost(id))
            {
                return Err(format!(
                    "member {id} is retired although there is no quorum or it still has its data"
                ));
            }
            if let Some(change) = step.change() {
                let limit = Duration::from_micros(ROUND);
                runtime.spawn(async move {
                    tokio::time::timeout(limit, node.change_membership(change)).await
                });
            }
        }
        Ok(())
    }

    fn roster(&self, node: &RaftNode, replacement: &Replacement) -> Roster {
        let peer = |id, phase| LivePeer {
            id,
            name: replacement.name(id),
            peer_urls: node_of(id).peer_urls,
            phase,
        };
        let running = self.members.values().filter(|it| it.node().is_some());
        let running = running.map(|member| peer(member.id, PeerPhase::Running));
        let waiting = replacement
            .ids
            .iter()
            .filter(|(_, new)| !self.members.contains_key(new));
        let waiting = waiting.map(|(_, new)| peer(*new, PeerPhase::Waiting));
        let named = |member: ListedMember| ListedMember {
            name: replacement.name(member.id),
            ..member
        };
        Roster {
            leader: node.identity().member_id,
            members: node.members().into_iter().map(named).collect(),
            peers: running.chain(waiting).collect(),
            progress: node.progress(),
            election_timeout: Duration::from_millis(self.plan.election_ms),
            replaces_voters: true,
            ..Roster::default()
        }
    }
}
