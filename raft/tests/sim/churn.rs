//! Membership changes: members join and leave.

use crate::{
    invariants::Checked,
    member::{Member, node_of},
    world::World,
};
use sternpost_raft::MembershipChange;

/// The maximum number of members at the same time.
const MEMBERS_MAX: usize = 5;
/// The maximum number of members over a whole run.
const IDS_MAX: u64 = 9;
/// The maximum number of learners at the same time.
const LEARNERS_MAX: u64 = 2;

impl World {
    /// Picks a random membership change that is currently possible, and asks `target` to make it.
    pub fn change_members(&mut self, target: u64) {
        let Some(membership) = self.committed.membership() else {
            return;
        };
        let voters: Vec<u64> = membership.voter_ids().collect();
        let learners: Vec<u64> = membership.non_write_voter_ids().collect();
        let all: Vec<u64> = voters.iter().chain(&learners).copied().collect();
        let next = self.highest_id + 1;
        let mut possible = Vec::new();
        if all.len() < MEMBERS_MAX && next <= IDS_MAX {
            possible.extend(["add", "add", "learner"]);
        }
        if !learners.is_empty() {
            possible.extend(["promote", "promote"]);
        }
        // By etcd's rule, the last of two voters is stranded if it crashes before it has synced that
        // the removal of the other is committed. Slow syncs make that likely.
        let may_strand = self.plan.is_mixed && self.plan.weather.is_some();
        if voters.len() > 1 && !may_strand {
            possible.push("remove");
        }
        if possible.is_empty() {
            return;
        }
        let what = self.chance.pick(&possible);
        let change = match what {
            "promote" => MembershipChange::Promote {
                id: self.chance.pick(&learners),
            },
            "remove" => MembershipChange::Remove {
                id: self.chance.pick(&all),
            },
            _ => {
                self.highest_id = next;
                // With only one voter, always start the new member: the change that adds a second
                // voter can't commit without that voter's acknowledgement.
                if voters.len() == 1 || self.chance.permille(500) {
                    self.join(next);
                }
                MembershipChange::Add {
                    id: next,
                    peer_urls: node_of(next).peer_urls,
                    learners_max: (what == "learner").then_some(LEARNERS_MAX),
                }
            }
        };
        let member = &self.members[&target];
        let Some((node, runtime)) = member.node().cloned().zip(member.runtime()) else {
            return;
        };
        self.note(format_args!(
            "member {target} is asked for a membership change: {change:?}"
        ));
        self.changed_at = self.now;
        let (net, is_mixed) = (self.net.clone(), self.plan.is_mixed);
        runtime.spawn(async move {
            let made = if is_mixed {
                node.change_as_etcd(change.clone(), "change".into()).await
            } else {
                node.change_membership(change.clone()).await
            };
            net.with(|inner| inner.note(format_args!("{change:?} on {target}: {made:?}")));
        });
    }

    /// Creates a joining member and schedules its start. It will wait for messages from the leader.
    pub fn join(&mut self, id: u64) {
        let rate = self.clock_rate();
        self.members.insert(id, Member::new(id, &[], rate));
        let at = self.now + self.chance.between(0, 2_000_000);
        self.starts.insert(id, at);
        self.note(format_args!("member {id} joins"));
    }

    /// Starts members that were added to the cluster, and stops members that were removed.
    pub fn follow_membership(&mut self) -> Checked {
        let Some(membership) = self.committed.membership() else {
            return Ok(());
        };
        let nodes: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
        for id in nodes {
            if !self.members.contains_key(&id) {
                self.join(id);
            }
        }
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            let removed = self.committed.has_removed(id);
            let is_notified = self.members[&id].knows_of_removal();
            if is_notified && !removed {
                return Err(format!(
                    "member {id} was notified of its removal, but no removal is committed"
                ));
            }
            if removed && !self.removals.contains_key(&id) {
                let at = self.now + self.chance.between(0, 5_000_000);
                self.removals.insert(id, at);
            }
            let due = self
                .removals
                .get(&id)
                .is_some_and(|at| *at <= self.now || self.is_calm);
            if removed && (is_notified || due) {
                self.note(format_args!("member {id} stops permanently"));
                self.crash(id);
                self.starts.remove(&id);
                self.members.remove(&id);
            }
        }
        Ok(())
    }
}
