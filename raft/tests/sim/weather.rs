//! Slow syncs and long round trips. A run that has drawn them must first elect a leader, keep it and
//! replace it in time. The random faults then follow under the same conditions.

use crate::{chance::Chance, invariants::Checked, plan::Wire, script::SECOND, world::World};

/// The conditions of a run until its calm phase.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    sync_ms: u64,
    /// The only member with slow syncs; `None` for all.
    slow_member: Option<u64>,
    round_trip_ms: u64,
}

impl Weather {
    pub fn draw(chance: &mut Chance) -> Self {
        Self {
            sync_ms: chance.pick(&[0, 100, 350, 700, 1000, 1000]),
            slow_member: chance.permille(300).then(|| chance.between(1, 4)),
            round_trip_ms: chance.pick(&[2, 100, 250, 400, 400]),
        }
    }

    pub fn sync_ms(self, member: u64) -> u64 {
        if self.slow_member.is_none_or(|slow| slow == member) {
            self.sync_ms
        } else {
            0
        }
    }

    /// A network with this round trip, and no faults.
    pub fn wire(self) -> Wire {
        Wire {
            delay_min: self.round_trip_ms * 450,
            delay_max: self.round_trip_ms * 500,
            lost: 0,
            twice: 0,
            breaks: 0,
            late_resets: 0,
        }
    }

    /// Enough for an election after one split vote: two waits of up to two election timeouts, the
    /// syncs of three votes and two entries, and their round trips.
    fn failover_max(self) -> u64 {
        4 * SECOND + (5 * self.sync_ms + 6 * self.round_trip_ms) * 1000
    }
}

impl World {
    /// Requires progress without faults, and after the death of the leader.
    pub fn weather_phase(&mut self, weather: Weather) -> Checked {
        let crash_at_votes = std::mem::take(&mut self.plan.crash_at_votes);
        self.net.heal(weather.wire());
        let members: Vec<u64> = self.members.keys().copied().collect();
        self.expect_leader(&members, 2 * weather.failover_max())?;
        self.expect_no_change(5 * SECOND)?;
        self.expect_service()?;
        let (leader, killed_at) = (self.leader().ok_or("the leader is lost")?, self.now);
        self.kill(leader);
        self.expect_leader(&members, weather.failover_max())?;
        let millis = (self.now - killed_at) / 1000;
        self.note(format_args!("failover in {millis} ms: {weather:?}"));
        self.expect_no_change(5 * SECOND)?;
        self.expect_service()?;
        self.net.heal(self.plan.wire.clone());
        self.plan.crash_at_votes = crash_at_votes;
        self.plan.faults_for += self.now;
        self.start(leader)
    }

    /// Requires that clients get answers to a write and to a read.
    fn expect_service(&mut self) -> Checked {
        let served = |world: &Self| {
            let writes = world.acknowledged.counts().0 as u64;
            (writes, world.answers - writes)
        };
        let (writes, reads) = served(self);
        let both = |world: &Self| served(world).0 > writes && served(world).1 > reads;
        if self.run_until(30 * SECOND, both)? {
            Ok(())
        } else {
            Err(format!("at {}, writes or reads get no answer", self.now))
        }
    }
}
