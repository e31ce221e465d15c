//! An operator's mistake splits the cluster's history: members are reverted to older disks, or one is
//! forced. Raft's invariants then hold only within each history, so these runs have their own world.
//!
//! No two histories may merge, no member may give up an applied entry, and the members that the
//! mistake has left with a quorum must go on.

use crate::{
    chance::Chance,
    clients::command,
    host,
    invariants::{
        Checked,
        merging::{MARKED_WITHIN, Merging},
    },
    member::{Member, Members, node_of},
    net::Net,
    plan::{Plan, Wire},
    script::SECOND,
    trace::{Trace, Verbosity},
    world::{Outcome, STEP},
};
use std::collections::{BTreeMap, BTreeSet};
use sternpost_raft::{MembershipChange, RaftNode};

/// The value of `SCENARIO` that selects these runs.
pub const NAME: &str = "histories";

const STANDBY: u64 = 6;
const PUT_EVERY: u64 = 100_000;
const LIMIT: u64 = 30 * SECOND;
/// The errors with which a member may stop, unless it has to go on.
const EXPECTED_STOPS: [&str; 2] = ["holds an older copy", "writes that the leader lacks"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    /// All voters are reverted, but not their standby.
    RevertVoters,
    /// Just a majority of the voters is reverted.
    RevertMajority,
    /// The founder is reverted to the time when it was the only voter.
    RevertFounder,
    /// One member is forced, on its newest data or on a copy.
    Force,
}

struct Histories {
    plan: Plan,
    chance: Chance,
    now: u64,
    net: Net,
    members: Members,
    voters: Vec<u64>,
    /// When each stopped member starts again.
    starts: BTreeMap<u64, u64>,
    /// The members that must neither stop nor hang.
    survivors: BTreeSet<u64>,
    merging: Merging,
    /// No client writes before this time.
    idle_until: u64,
}

/// Runs a seed. The outcome has one answer if the history has split.
pub fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    use Mistake::{Force, RevertFounder, RevertMajority, RevertVoters};
    let mut chance = Chance::new(seed);
    let mistake = [RevertVoters, RevertMajority, RevertFounder, Force][seed as usize % 4];
    let voters = match mistake {
        RevertVoters => chance.pick(&[1, 1, 3]),
        _ => chance.pick(&[3, 3, 5]),
    };
    let plan = Plan::scripted(&[], seed, &mut chance);
    let mut world = Histories {
        net: Net::new(chance.fork(), plan.wire.clone(), Trace::new(verbosity)),
        now: 0,
        members: Members::new(),
        voters: (1..=voters).collect(),
        starts: BTreeMap::new(),
        survivors: BTreeSet::new(),
        merging: Merging::default(),
        idle_until: 0,
        chance,
        plan,
    };
    let checked = world.play(mistake);
    let (trace, events) = world.net.with(|inner| inner.trace.sum());
    let messages = world.net.with(|inner| inner.delivered);
    world.all().into_iter().for_each(|id| world.crash(id));
    Outcome {
        trace,
        events,
        messages,
        answers: world.merging.has_split().into(),
        entries: 0,
        violation: checked.err().map(|text| format!("{mistake:?}: {text}")),
    }
}

impl Histories {
    fn play(&mut self, mistake: Mistake) -> Checked {
        self.grow()?;
        if mistake != Mistake::RevertFounder {
            self.members.values_mut().for_each(Member::copy);
        }
        for _ in 0..self.chance.between(0, 3) {
            self.restart_leader()?;
        }
        self.expect_writes(&self.all())?;
        if self.chance.permille(500) {
            self.idle_until = self.now + MARKED_WITHIN + SECOND;
            self.run_for(self.idle_until - self.now)?;
        }
        let delay_max = self.chance.pick(&[2000, 50_000, 400_000, 3 * SECOND]);
        let calm = self.plan.wire.clone();
        self.net.heal(Wire {
            delay_min: self.chance.between(0, delay_max),
            delay_max,
            ..calm
        });
        self.note(format_args!("{mistake:?}, with delays up to {delay_max}"));
        self.commit(mistake);
        let time = self.chance.between(3, 10) * SECOND + 3 * delay_max;
        self.run_for(time)?;
        self.net.heal(calm);
        self.run_for(3 * SECOND)?;
        self.expect_writes(&Vec::from_iter(self.survivors.clone()))
    }

    /// Starts member 1 alone and adds the others. It is copied before they vote.
    fn grow(&mut self) -> Checked {
        for id in self.voters.clone().into_iter().chain([STANDBY]) {
            self.members.insert(id, Member::new(id, &[1], 1000));
            self.starts.insert(id, self.now);
            let add = MembershipChange::Add {
                id,
                peer_urls: node_of(id).peer_urls,
                learners_max: Some(STANDBY),
            };
            self.change(&add, |node| node.members().iter().any(|it| it.id == id))?;
        }
        self.expect_writes(&self.all())?;
        self.member(1).copy();
        for id in self.voters.clone() {
            let votes = |node: &RaftNode| {
                let view = node.reads().view();
                view.members()
                    .iter()
                    .any(|(it, record)| it.0 == id && !record.is_learner)
            };
            self.change(&MembershipChange::Promote { id }, votes)?;
        }
        self.expect_writes(&self.all())
    }

    fn commit(&mut self, mistake: Mistake) {
        let (all, voters) = (self.all(), self.voters.clone());
        match mistake {
            Mistake::RevertVoters => {
                self.revert(&voters);
                self.survivors.extend(voters);
            }
            Mistake::RevertMajority => {
                let majority = self.chance.some(&voters, voters.len() / 2 + 1);
                self.revert(&majority);
            }
            Mistake::RevertFounder => {
                self.roll_back(1);
                self.survivors.extend(all.iter().filter(|id| **id != 1));
            }
            Mistake::Force => {
                let id = self.chance.pick(&all);
                if self.chance.permille(500) {
                    self.roll_back(id)
                } else {
                    self.restart(id, SECOND)
                }
                self.member(id).is_forced = true;
                self.survivors.extend(all);
            }
        }
    }

    /// Reverts these members. Each of the others keeps running, or is away for some time.
    fn revert(&mut self, reverted: &[u64]) {
        for id in self.all() {
            if reverted.contains(&id) {
                self.roll_back(id);
            } else if self.chance.permille(700) {
                self.restart(id, 8 * SECOND);
            }
        }
    }

    fn roll_back(&mut self, id: u64) {
        self.restart(id, SECOND / 2);
        assert!(self.member(id).rollback(), "the member was copied");
        self.merging.revert(id);
        self.note(format_args!("member {id} is reverted"));
    }

    fn restart_leader(&mut self) -> Checked {
        self.expect_writes(&self.voters.clone())?;
        if let Some(leader) = self.leader() {
            self.restart(leader, SECOND);
        }
        Ok(())
    }

    fn restart(&mut self, id: u64, pause_max: u64) {
        self.crash(id);
        let at = self.now + self.chance.between(0, pause_max);
        self.starts.insert(id, at);
    }

    fn crash(&mut self, id: u64) {
        let keeps_store = self.chance.permille(500);
        let member = self.members.get_mut(&id).unwrap();
        member.crash(&self.net, &mut self.chance, self.plan.arrived, keeps_store);
    }

    /// Repeats a request to the leader until it has taken effect there.
    fn change(&mut self, change: &MembershipChange, done: impl Fn(&RaftNode) -> bool) -> Checked {
        let deadline = self.now + LIMIT;
        while self.now < deadline {
            if let Some(leader) = self.leader().map(|id| &self.members[&id]) {
                let (node, change) = (leader.node().unwrap().clone(), change.clone());
                if done(&node) {
                    return Ok(());
                }
                let changing = async move { node.change_membership(change).await };
                leader.runtime().unwrap().spawn(changing);
            }
            self.run_for(PUT_EVERY)?;
        }
        Err(format!("{change:?} takes no effect"))
    }

    /// Runs until each of these members has applied a put that is made from now on.
    fn expect_writes(&mut self, ids: &[u64]) -> Checked {
        let since = self.now;
        loop {
            let is_behind = |id: &&u64| self.merging.newest_put(**id) <= since;
            let Some(behind) = ids.iter().find(is_behind) else {
                return Ok(());
            };
            if self.now > since + LIMIT {
                return Err(format!("member {behind} applies no more writes"));
            }
            self.step()?;
        }
    }

    fn run_for(&mut self, time: u64) -> Checked {
        (0..time / STEP).try_for_each(|_| self.step())
    }

    fn step(&mut self) -> Checked {
        self.now += STEP;
        host::set_time(self.now);
        self.net.deliver(self.now);
        for id in self.all() {
            if self.starts.get(&id).is_some_and(|at| *at <= self.now) {
                self.starts.remove(&id);
                self.note(format_args!("member {id} starts"));
                let member = self.members.get_mut(&id).unwrap();
                member.start(&self.plan, &self.net, self.chance.fork())?;
            }
            self.step_member(id)?;
        }
        self.net.take_claims();
        Ok(())
    }

    fn step_member(&mut self, id: u64) -> Checked {
        let member = self.members.get_mut(&id).unwrap();
        member.step(STEP);
        let Some(runtime) = member.runtime() else {
            return Ok(());
        };
        if let Some(node) = member.opened()? {
            self.net.host(id, runtime.clone(), node.endpoint().clone());
        }
        self.merging.observe(member, self.now)?;
        // Each history gets puts of its own. The ID of a put is its time and its member.
        if let Some(node) = member.node().cloned()
            && self.now.is_multiple_of(PUT_EVERY)
            && self.now > self.idle_until
            && node.leadership().borrow().leads
        {
            let put = command(self.now + id, "key", "value");
            runtime.spawn(async move { node.propose(put).await });
        }
        let Some(fault) = member.faults().into_iter().next() else {
            return Ok(());
        };
        if self.survivors.contains(&id) || !EXPECTED_STOPS.iter().any(|it| fault.contains(it)) {
            return Err(format!("member {id}: {fault}"));
        }
        self.note(format_args!("member {id} stops: {fault}"));
        self.crash(id);
        Ok(())
    }

    fn leader(&self) -> Option<u64> {
        let leads = |it: &&Member| {
            it.node()
                .is_some_and(|node| node.leadership().borrow().leads)
        };
        self.members.values().find(leads).map(|it| it.id)
    }

    fn all(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    fn member(&mut self, id: u64) -> &mut Member {
        self.members.get_mut(&id).unwrap()
    }

    fn note(&self, event: std::fmt::Arguments<'_>) {
        self.net.with(|inner| inner.note(event));
    }
}
