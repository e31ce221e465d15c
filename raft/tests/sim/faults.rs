//! The faults, and when they happen.

use crate::{
    invariants::Checked,
    member::{Member, Stuck},
    plan::Wire,
    world::World,
};
use std::sync::atomic::{AtomicU64, Ordering};

/// The faults that the simulation injects.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    CrashMost,
    CrashAll,
    Isolate,
    OneWay,
    Halves,
    Ring,
    Clog,
    /// Any set of members gets the evidence that another one has crashed.
    FalseEvidence,
    Pause,
    /// The disk that holds one member's log accepts no writes for a while.
    StuckLog,
    /// The disk that holds one member's store accepts no writes for a while.
    StuckState,
    Heal,
    Transfer,
    Stop,
    Change,
    /// Saves a copy of each member's disks, for a later `Rollback`.
    Copy,
    /// Restarts one member from an old copy of its disks.
    Rollback,
    /// Members restart with empty volumes.
    LoseVolumes,
}

const FAULTS: [Fault; 35] = [
    Fault::Crash,
    Fault::Crash,
    Fault::CrashMost,
    Fault::CrashAll,
    Fault::Isolate,
    Fault::Isolate,
    Fault::OneWay,
    Fault::Halves,
    Fault::Ring,
    Fault::Clog,
    Fault::FalseEvidence,
    Fault::FalseEvidence,
    Fault::FalseEvidence,
    Fault::Pause,
    Fault::StuckLog,
    Fault::StuckState,
    Fault::Heal,
    Fault::Heal,
    Fault::Transfer,
    Fault::Transfer,
    Fault::Stop,
    Fault::Change,
    Fault::Change,
    Fault::Change,
    Fault::Change,
    Fault::Copy,
    Fault::Copy,
    Fault::Copy,
    Fault::Rollback,
    Fault::Rollback,
    Fault::Rollback,
    Fault::Rollback,
    Fault::LoseVolumes,
    Fault::LoseVolumes,
    Fault::LoseVolumes,
];

impl World {
    /// Injects the faults that are due.
    pub fn inject_faults(&mut self) -> Checked {
        self.start_due()?;
        if self.follow_older()? || self.now < self.next_fault_at {
            return Ok(());
        }
        let mean = self.plan.faults_every;
        self.next_fault_at = self.now + self.chance.between(mean / 4, mean * 2);
        let fault = self.chance.pick(&FAULTS);
        self.note(format_args!("fault: {fault:?}"));
        self.inject(fault);
        Ok(())
    }

    /// Picks the member for a fault, preferring members that consider themselves leader.
    fn target(&mut self) -> u64 {
        let ids: Vec<u64> = self.members.keys().copied().collect();
        let leads = |id: &u64| {
            let node = self.members[id].node();
            node.is_some_and(|node| node.leadership().borrow().leads)
        };
        let leaders: Vec<u64> = ids.iter().copied().filter(leads).collect();
        if leaders.is_empty() || self.chance.permille(400) {
            self.chance.pick(&ids)
        } else {
            self.chance.pick(&leaders)
        }
    }

    fn inject(&mut self, fault: Fault) {
        let ids: Vec<u64> = self.members.keys().copied().collect();
        let target = self.target();
        let later = |world: &mut Self, max: u64| world.now + world.chance.between(max / 20, max);
        match fault {
            Fault::Crash => self.crash(target),
            Fault::CrashMost => {
                for id in self.chance.some(&ids, ids.len() / 2 + 1) {
                    self.crash(id);
                }
            }
            Fault::CrashAll => ids.iter().for_each(|id| self.crash(*id)),
            Fault::Isolate => self.partition(&ids, |id| id == target),
            Fault::OneWay => {
                let away = self.chance.permille(500);
                let others = ids.iter().filter(|id| **id != target);
                let links: Vec<_> = others
                    .map(|id| if away { (target, *id) } else { (*id, target) })
                    .collect();
                self.net.with(|inner| inner.cut.extend(links));
            }
            Fault::Halves => {
                let one = self.chance.some(&ids, ids.len() / 2);
                self.partition(&ids, |id| one.contains(&id));
            }
            Fault::Ring => {
                // Cut links so that each member can reach only its neighbours.
                let count = ids.len();
                for at in 0..count {
                    let far = (0..count).filter(|to| {
                        (at + 1) % count != *to && (*to + 1) % count != at && *to != at
                    });
                    let links: Vec<_> = far.map(|to| (ids[at], ids[to])).collect();
                    self.net.with(|inner| inner.cut.extend(links));
                }
            }
            Fault::Clog => {
                let other = self.chance.pick(&ids);
                let until = later(self, 5_000_000);
                self.net
                    .with(|inner| inner.clogs.insert((target, other), until));
            }
            Fault::FalseEvidence => self.give_false_evidence(target, &ids),
            Fault::Pause => {
                let until = later(self, 5_000_000);
                if let Some(member) = self.members.get_mut(&target) {
                    member.paused_until = until;
                }
            }
            Fault::StuckLog => self.stall_disk(target, |stuck| &stuck.log),
            Fault::StuckState => self.stall_disk(target, |stuck| &stuck.state),
            Fault::Heal => {
                let wire: Wire = self.plan.wire.clone();
                self.net.heal(wire);
            }
            Fault::Transfer => {
                let to = self.chance.pick(&ids);
                let member = &self.members[&target];
                if let Some((node, runtime)) = member.node().cloned().zip(member.runtime()) {
                    runtime.spawn(async move { node.transfer_leader(to).await });
                }
            }
            Fault::Stop => self.stop(target),
            // While a member is being replaced, these faults could destroy the quorum permanently.
            Fault::Change | Fault::Rollback | Fault::LoseVolumes if self.replacement.is_some() => {}
            Fault::LoseVolumes => self.lose_volumes(),
            Fault::Change => self.change_members(target),
            Fault::Copy => self.members.values_mut().for_each(Member::copy),
            Fault::Rollback => self.rollback(target),
        }
    }

    fn give_false_evidence(&mut self, leader: u64, ids: &[u64]) {
        let until = self.now + self.chance.between(10_000, 1_500_000);
        for id in ids.iter().filter(|id| **id != leader) {
            if self.chance.permille(800) {
                self.net.with(|inner| inner.reject(leader, *id, until));
            }
            // The leader may not learn of its successor.
            if self.chance.permille(300) {
                self.net
                    .with(|inner| inner.clogs.insert((*id, leader), until));
            }
        }
    }

    /// Makes one disk of a member block all writes for a while.
    fn stall_disk(&mut self, id: u64, disk: impl Fn(&Stuck) -> &AtomicU64) {
        let millis = self.chance.between(500, 8000);
        disk(&self.members[&id].stuck).store(millis, Ordering::Relaxed);
    }

    /// Cuts the links between the members for which `one` is true and the other members.
    pub fn partition(&mut self, ids: &[u64], one: impl Fn(u64) -> bool) {
        let pairs = ids
            .iter()
            .flat_map(|from| ids.iter().map(move |to| (*from, *to)));
        let cut: Vec<_> = pairs.filter(|(from, to)| one(*from) != one(*to)).collect();
        self.net.with(|inner| inner.cut.extend(cut));
    }

    /// Cuts the power of one member, and schedules its restart.
    pub fn crash(&mut self, id: u64) {
        let arrived = self.plan.arrived;
        let all = self.chance.permille(500);
        let back = self.now + self.chance.between(10_000, 3_000_000);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        if member.process.is_none() {
            return;
        }
        member.crash(&self.net, &mut self.chance, arrived, all);
        member.paused_until = 0;
        self.starts.insert(id, back);
        self.note(format_args!(
            "member {id} crashes, state {}",
            if all { "kept" } else { "as flushed" }
        ));
    }

    /// Begins a graceful shutdown of one member. The member is killed if it takes more than 3 s.
    fn stop(&mut self, id: u64) {
        let Some(process) = self
            .members
            .get_mut(&id)
            .and_then(|member| member.process.as_mut())
        else {
            return;
        };
        if let (Some(stop), Some(_)) = (&process.stop, &process.node) {
            stop.begin();
            let deadline = self.now + 3_000_000;
            self.stopping.insert(id, deadline);
        }
    }

    /// Terminates each stopping member that has finished its shutdown or has missed its deadline.
    pub fn finish_stopping(&mut self) {
        for (id, deadline) in self.stopping.clone() {
            let Some(process) = self
                .members
                .get_mut(&id)
                .and_then(|member| member.process.as_mut())
            else {
                self.stopping.remove(&id);
                continue;
            };
            let ended = process.stop.as_ref().is_some_and(|stop| stop.has_ended());
            if !ended && self.now < deadline {
                continue;
            }
            self.stopping.remove(&id);
            if ended && let Some(stop) = process.stop.take() {
                stop.finish(&process.log);
            }
            self.crash(id);
        }
    }

    /// Starts the members whose power is back.
    pub fn start_due(&mut self) -> Checked {
        let now = self.now;
        let due: Vec<u64> = self
            .starts
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.start(id)?;
        }
        Ok(())
    }
}
