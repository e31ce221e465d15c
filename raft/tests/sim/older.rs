//! An operator restores an older copy of a member's data and starts the member with it.
//!
//! All other voters are running at that time or start soon after, because only they can detect that
//! the copy is old. No other fault is injected until one of two things happens: the old copy is
//! detected and the member is removed, or the member receives all of its lost entries again. Only
//! one member at a time runs on an older copy.

use crate::{
    member::{LogPosition, Member, held},
    plan::Wire,
    world::World,
};
use sternpost_raft::MembershipChange;

/// The minimum number of voters for this fault, so that the others have a quorum without the
/// restored member.
const VOTERS_MIN: usize = 3;
/// The minimum time between a membership change and this fault.
const CHANGE_COOLDOWN: u64 = 5_000_000;
/// All voters that are down start within this time after the copy is restored.
const STARTS_WITHIN: u64 = 300_000;
/// The time within which the member must have been removed or have caught up.
const TIMEOUT: u64 = 60_000_000;
/// How often the operator tries to remove the member.
const REMOVE_EVERY: u64 = 500_000;

/// Part of the fatal error with which the member must stop.
const DETECTION_TEXT: &str = "holds an older copy of the data";

/// A member that runs on an older copy of its data.
pub struct Older {
    pub id: u64,
    since: u64,
    /// The member's term and last entry before the copy was restored. A term that no other member
    /// has heard of doesn't count: the cluster need never reach it.
    held: LogPosition,
    next_removal: u64,
}

/// How often copies were restored, and how often they were detected.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub rollback: u64,
    pub detected: u64,
}

fn was_detected(member: &Member) -> bool {
    let faults = member.faults();
    faults.iter().any(|fault| fault.contains(DETECTION_TEXT))
}

/// Whether the member has caught up. Reaching its former term is not enough: the lost entries must
/// be durable again. The check uses the applied position, because applied entries are always
/// durable.
fn has_caught_up(member: &Member, (term, last): LogPosition) -> bool {
    let Some((process, node)) = member.process.as_ref().zip(member.node()) else {
        return false;
    };
    let applied = node.reads().view().applied();
    held(process.log.log()).0 >= term
        && applied.map(|mark| (mark.term, mark.index))
            >= last.map(|id| (id.leader_id.term, id.index))
}

impl World {
    /// Replaces the data of member `id` with its older copy. Does nothing unless the cluster, in
    /// its current state, is guaranteed to survive that fault.
    pub fn rollback(&mut self, id: u64) {
        let voters = self.committed.membership().map(|membership| {
            let voters: Vec<u64> = membership.voter_ids().collect();
            voters
        });
        let others = voters.unwrap_or_default();
        let rested = self.now > self.changed_at + CHANGE_COOLDOWN;
        let known = others.iter().all(|id| self.members.contains_key(id));
        if others.len() < VOTERS_MIN || !others.contains(&id) || !rested || !known {
            return;
        }
        if self.is_changing(&others) {
            return;
        }
        let all_restart = self.chance.permille(400);
        self.crash(id);
        if !self.members.get_mut(&id).is_some_and(Member::rollback) {
            return;
        }
        self.note(format_args!("member {id} is rolled back to an older copy"));
        for other in others {
            if all_restart {
                self.crash(other);
            }
            let at = self.now + self.chance.between(0, STARTS_WITHIN);
            if let Some(member) = self.members.get_mut(&other) {
                member.paused_until = 0;
                if member.process.is_none() {
                    self.starts.insert(other, at);
                }
            }
        }
        self.net.heal(Wire {
            delay_min: self.plan.wire.delay_min.min(20_000),
            delay_max: self.plan.wire.delay_max.min(20_000),
            lost: 0,
            breaks: 0,
            ..self.plan.wire.clone()
        });
        self.copies.rollback += 1;
        let (term, last) = self.members[&id].held;
        self.older = Some(Older {
            id,
            since: self.now,
            held: (term.min(self.highest_term_without(id)), last),
            next_removal: self.now,
        });
    }

    /// Whether a running voter has other voters than the committed ones. With an uncommitted removal,
    /// the others may have no quorum without the restored member.
    fn is_changing(&self, voters: &[u64]) -> bool {
        // In a mixed cluster, a member stays listed until its removal is committed.
        let uncommitted = self.committed.entries().len() as u64;
        let has_change = |id: &u64| self.members[id].has_change_from(uncommitted);
        if voters.iter().any(has_change) {
            return true;
        }
        let mut nodes = voters.iter().filter_map(|id| self.members[id].node());
        nodes.any(|node| {
            let listed = node.members().into_iter().filter(|it| it.is_voter);
            !listed.map(|it| it.id).eq(voters.iter().copied())
        })
    }

    /// The highest term of all members other than `id`.
    fn highest_term_without(&self, id: u64) -> u64 {
        let others = self.members.values().filter(|member| member.id != id);
        let terms = others.map(|member| match &member.process {
            Some(process) => held(process.log.log()).0,
            None => member.held.0,
        });
        terms.max().unwrap_or(0)
    }

    /// Returns whether a member still runs on an older copy. If the old copy has been detected,
    /// this also asks the leader to remove that member.
    pub fn follow_older(&mut self) -> Result<bool, String> {
        let Some(older) = &self.older else {
            return Ok(false);
        };
        let (id, since, before) = (older.id, older.since, older.held);
        let detected = self.members.get(&id).is_some_and(was_detected);
        let removed = !self.members.contains_key(&id);
        let is_over = match self.members.get(&id) {
            // A request for a vote that is still in flight can reveal a later term than `before`.
            Some(member) if !detected => {
                self.now > since + STARTS_WITHIN && has_caught_up(member, before)
            }
            _ => removed,
        };
        if is_over {
            self.note(format_args!("member {id} no longer runs on an older copy"));
            if let Some(member) = self.members.get_mut(&id) {
                member.forgotten = Default::default();
            }
            self.older = None;
            self.net.heal(self.plan.wire.clone());
            return Ok(false);
        }
        if self.now > since + TIMEOUT {
            return Err(format!(
                "member {id} was rolled back to an older copy a minute ago, and is neither removed nor caught up"
            ));
        }
        if self.now > since + TIMEOUT / 2 {
            self.start_added_members();
        }
        if detected {
            self.remove_older(id);
        } else if self.now > since + STARTS_WITHIN / 2 {
            self.wait_for_voters(id);
        }
        Ok(true)
    }

    /// Starts a member that has been added but never started, if there is one. A real operator
    /// would have to do the same, because a new voter counts for the quorum even before its
    /// addition is committed.
    fn start_added_members(&mut self) {
        let nodes = self.members.values().filter_map(Member::node);
        let mut listed = nodes.flat_map(|node| node.members()).map(|it| it.id);
        if let Some(id) =
            listed.find(|id| !self.members.contains_key(id) && !self.committed.has_removed(*id))
        {
            self.join(id);
        }
    }

    /// Pauses the restored member while another voter is still opening its data. Otherwise that
    /// voter might answer only after the member's startup check, which is too late to detect the
    /// old copy (docs/reference/reliability.md).
    fn wait_for_voters(&mut self, id: u64) {
        let is_opening = |voter| {
            voter != id
                && self
                    .members
                    .get(&voter)
                    .is_some_and(|it| it.node().is_none())
        };
        let waits = self
            .committed
            .membership()
            .is_some_and(|it| it.voter_ids().any(is_opening));
        if waits && let Some(member) = self.members.get_mut(&id) {
            member.paused_until = self.now + STARTS_WITHIN / 10;
        }
    }

    /// Asks the leader to remove the member, after its process has ended.
    fn remove_older(&mut self, id: u64) {
        if self.members[&id].process.is_some() {
            self.note(format_args!("member {id}: its older copy is detected"));
            self.copies.detected += 1;
            self.crash(id);
            self.starts.remove(&id);
        }
        let Some(older) = &mut self.older else { return };
        if self.now < older.next_removal {
            return;
        }
        older.next_removal = self.now + REMOVE_EVERY;
        let leads = |member: &&Member| {
            let node = member.node();
            node.is_some_and(|node| node.leadership().borrow().leads)
        };
        let leader = self.members.values().find(leads);
        if let Some((node, runtime)) =
            leader.and_then(|leader| leader.node().cloned().zip(leader.runtime()))
        {
            let removal = MembershipChange::Remove { id };
            runtime.spawn(async move { node.change_membership(removal).await });
        }
    }

    /// Whether the member's fatal error is expected.
    pub fn may_end(&self, member: &Member) -> bool {
        let is_older = self
            .older
            .as_ref()
            .is_some_and(|older| older.id == member.id);
        is_older && was_detected(member)
    }
}
