//! The parameters that a seed determines before the run.

use crate::{chance::Chance, weather::Weather};
use std::sync::{Arc, atomic::AtomicBool};

/// The parameters of one run. Probabilities are in thousandths and times are in microseconds,
/// unless stated otherwise.
#[derive(Clone, Debug)]
pub struct Plan {
    pub members: u64,
    /// Whether members join and leave as in a cluster that may have etcd members.
    pub is_mixed: bool,
    /// The leader priorities of the members 1, 2 and so on. Further members have 0.
    pub priorities: &'static [i64],
    /// Whether leaders get lease calls all the time, which keep their hold from ending.
    pub has_lease_calls: bool,
    pub clients: usize,
    pub keys: u64,
    /// How long faults are injected.
    pub faults_for: u64,
    /// The mean time between two faults.
    pub faults_every: u64,
    pub heartbeat_ms: u64,
    pub election_ms: u64,
    /// The maximum pause of a client between two requests.
    pub think_max: u64,
    pub wire: Wire,
    pub disk: Disk,
    pub weather: Option<Weather>,
    pub snapshot_entries: u64,
    pub catchup_entries: u64,
    /// How much faster or slower than the simulation's global clock the members' clocks may be.
    pub skew: u64,
    /// The probability that an unsynced sector survives a power cut.
    pub arrived: u64,
    /// The probability that a member loses power just after it has voted.
    pub crash_at_votes: u64,
}

/// The network's delays and error rates, which apply even while no link is cut.
#[derive(Clone, Debug)]
pub struct Wire {
    pub delay_min: u64,
    pub delay_max: u64,
    pub lost: u64,
    pub twice: u64,
    /// The probability that a message breaks its stream.
    pub breaks: u64,
    /// The probability that the end of a crashed member's stream is noticed late.
    pub late_resets: u64,
}

/// The latency of the disks, in milliseconds.
#[derive(Clone, Debug)]
pub struct Disk {
    pub write_max: u64,
    pub apply_max: u64,
    /// The probability that the store or the log counts as busy, which disables inline writes to
    /// it.
    pub busy: u64,
    /// The probability that an operation stalls for up to two extra seconds.
    pub stalls: u64,
    /// Once this is set, disks cause no more delays.
    pub calm: Arc<AtomicBool>,
}

impl Plan {
    pub fn of(seed: u64, chance: &mut Chance) -> Self {
        let mut plan = Self::in_fair_weather(seed, chance);
        if seed % 3 == 1 {
            let weather = Weather::draw(chance);
            plan.wire.delay_min = weather.wire().delay_min;
            plan.wire.delay_max = weather.wire().delay_max;
            plan.disk.stalls = 0;
            plan.weather = Some(weather);
        }
        plan
    }

    fn in_fair_weather(seed: u64, chance: &mut Chance) -> Self {
        let calm = chance.permille(150);
        let fault = |chance: &mut Chance, max: u64| if calm { 0 } else { chance.between(0, max) };
        Self {
            members: chance.pick(&[3, 3, 3, 5, 4]),
            is_mixed: seed.is_multiple_of(4),
            priorities: if seed.is_multiple_of(3) {
                &[1, -1, 2, 0, 2, 3]
            } else {
                &[]
            },
            has_lease_calls: seed.is_multiple_of(5),
            clients: chance.between(2, 6) as usize,
            keys: chance.between(1, 5),
            faults_for: chance.between(20, 60) * 1_000_000,
            faults_every: chance.between(300, 3000) * 1000,
            heartbeat_ms: 100,
            election_ms: 1000,
            think_max: chance.pick(&[20_000, 100_000, 300_000]),
            wire: Wire {
                delay_min: chance.pick(&[0, 1000, 10_000]),
                delay_max: chance.pick(&[2000, 20_000, 100_000]),
                lost: fault(chance, 120),
                twice: fault(chance, 200),
                breaks: fault(chance, 10),
                late_resets: if seed.is_multiple_of(2) { 300 } else { 0 },
            },
            disk: Disk {
                write_max: chance.pick(&[2, 10, 40]),
                apply_max: chance.pick(&[1, 5, 60]),
                busy: chance.pick(&[0, 500, 1000]),
                stalls: fault(chance, 5),
                calm: Arc::default(),
            },
            weather: None,
            snapshot_entries: chance.pick(&[20, 100, 1000]),
            // Never purge the log. A follower that needed purged entries would have to receive a
            // snapshot, and this simulation does not cover snapshots.
            catchup_entries: u64::MAX,
            skew: chance.pick(&[0, 20, 100]),
            arrived: chance.pick(&[0, 0, 500, 1000]),
            crash_at_votes: chance.pick(&[0, 20, 150]),
        }
    }

    /// The parameters of a scenario: one member for each priority, and no faults but the scripted
    /// ones.
    pub fn scripted(priorities: &'static [i64], seed: u64, chance: &mut Chance) -> Self {
        Self {
            members: priorities.len() as u64,
            is_mixed: false,
            priorities,
            clients: 2,
            think_max: 500_000,
            wire: Wire {
                delay_min: 0,
                delay_max: 10_000,
                lost: 0,
                twice: 0,
                breaks: 0,
                late_resets: 0,
            },
            disk: Disk {
                write_max: 10,
                apply_max: 5,
                busy: 500,
                stalls: 0,
                calm: Arc::default(),
            },
            skew: 0,
            crash_at_votes: 0,
            ..Self::in_fair_weather(seed, chance)
        }
    }
}
