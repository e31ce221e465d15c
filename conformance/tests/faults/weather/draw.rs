//! Draws an environment and a fault from a seed.
//!
//! Members are named by role: 0 is the leader, and the followers come after it.

use super::cpu::Cpu;
use super::site::{Layout, Timeouts};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;
use sternpost_conformance::network::links::Rule;

/// An environment, and the fault that happens in it.
pub struct Weather {
    pub seed: u64,
    pub layout: Layout,
    /// The time that a sync takes.
    pub syncs: Option<(Duration, Scope)>,
    /// The round trip between any two members. Clients are near all of them.
    pub round_trip: Duration,
    pub link: Option<(Link, Scope)>,
    pub dns: Dns,
    /// The time from the start of the load to the fault. It is not in step with the members' timers.
    pub lead_time: Duration,
    pub fault: Fault,
    /// The role of the member that the fault hits.
    pub victim: usize,
    /// What happens to the connections of the member with this role, together with the fault.
    pub trouble: Option<(Trouble, usize)>,
}

/// A fault of a member's proxy or firewall.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Trouble {
    /// The proxy holds back all bytes for this time.
    Stall(Duration),
    /// The proxy discards all bytes for this time. Without TLS, that could corrupt either server.
    Loss(Duration),
    /// The proxy resets its connections.
    Reset,
    /// The connections to the member are reset, and its firewall accepts no new ones.
    ClosedInbound,
    /// All connections are reset, and the member's firewall lets it open no new ones.
    ClosedOutbound,
}

/// The members that a condition applies to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scope {
    All,
    Role(usize),
}

/// A defect of the links between members.
#[derive(Clone, Copy, Debug)]
pub enum Link {
    Narrow { bytes_per_sec: u64 },
    Lossy { percent: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Dns {
    Fast,
    Slow(Duration),
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// SIGKILL. The member stays down.
    Kill,
    /// SIGSTOP, and SIGCONT after this time.
    Freeze(Duration),
    /// SIGTERM, and a start on the same host.
    Restart,
    /// SIGTERM, and a start at another address, which DNS learns late.
    Move,
}

impl Weather {
    pub fn draw(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let layout = Layout {
            members: one_of(rng, [3, 3, 5]),
            has_tls: rng.random(),
            has_proxies: false,
            timeouts: if rng.random_ratio(1, 4) {
                Timeouts::STORAGEOS
            } else {
                Timeouts::DEFAULT
            },
            cpu: match rng.random_range(0..6) {
                0 => Cpu::Quota,
                1 => Cpu::BusyNeighbours,
                _ => Cpu::Free,
            },
        };
        let syncs = (millis(rng, 0..=1000), Scope::draw(rng));
        let round_trip = millis(rng, 0..=400);
        let bytes_per_sec = rng.random_range(1..=8) * 125_000;
        let percent = rng.random_range(1..=5);
        let link = one_of(
            rng,
            [Link::Narrow { bytes_per_sec }, Link::Lossy { percent }],
        );
        let slow_dns = Dns::Slow(millis(rng, 200..=3000));
        let freeze = Fault::Freeze(layout.timeouts.election * rng.random_range(5..=40) / 10);
        let mut weather = Self {
            seed,
            layout,
            syncs: rng.random_ratio(2, 3).then_some(syncs),
            round_trip: one_of(rng, [Duration::ZERO, round_trip]),
            link: rng.random_ratio(2, 5).then(|| (link, Scope::draw(rng))),
            dns: one_of(rng, [Dns::Fast, Dns::Fast, slow_dns, Dns::Dead]),
            lead_time: millis(rng, 4000..=6000),
            fault: one_of(rng, [Fault::Kill, freeze, Fault::Restart, Fault::Move]),
            victim: one_of(rng, [0, 0, 0, 1]),
            trouble: None,
        };
        let trouble = (Trouble::draw(rng, layout.has_tls), rng.random_range(0..3));
        weather.layout.has_proxies = rng.random();
        weather.trouble = weather.layout.has_proxies.then_some(trouble);
        weather
    }

    /// The time that a sync takes on the member with this role.
    pub fn sync_time(&self, role: usize) -> Duration {
        let syncs = self.syncs.filter(|(_, scope)| scope.contains(role));
        syncs.map_or(Duration::ZERO, |(time, _)| time)
    }

    /// The quality of the link between the members with these roles.
    pub fn rule(&self, from: usize, to: usize) -> Rule {
        let mut rule = Rule {
            delay: self.round_trip / 2,
            ..Rule::default()
        };
        match self
            .link
            .filter(|(_, it)| it.contains(from) || it.contains(to))
        {
            Some((Link::Narrow { bytes_per_sec }, _)) => rule.bytes_per_sec = Some(bytes_per_sec),
            Some((Link::Lossy { percent }, _)) => rule.loss_percent = percent,
            None => {}
        }
        rule
    }

    /// The size of the load's occasional large values, which fill a narrow link for a second.
    pub fn large_value_bytes(&self) -> usize {
        match self.link {
            Some((Link::Narrow { bytes_per_sec }, _)) => bytes_per_sec as usize,
            _ => 32 << 10,
        }
    }
}

impl fmt::Display for Weather {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            layout,
            fault,
            victim,
            round_trip,
            dns,
            ..
        } = self;
        let Layout {
            members,
            timeouts,
            cpu,
            has_tls,
            ..
        } = layout;
        let conditions = [
            has_tls.then(|| "TLS".to_owned()),
            Some(format!("election {:?}", timeouts.election)),
            self.syncs.map(|(it, on)| format!("syncs {it:?} on {on:?}")),
            (!round_trip.is_zero()).then(|| format!("round trip {round_trip:?}")),
            self.link.map(|(it, on)| format!("{it:?} on {on:?}")),
            self.trouble
                .map(|(it, role)| format!("{it:?} at Role({role})")),
            (*dns != Dns::Fast).then(|| format!("DNS {dns:?}")),
            (*cpu != Cpu::Free).then(|| format!("CPU {cpu:?}")),
        ];
        write!(f, "{fault:?} role {victim} of {members}")?;
        conditions
            .iter()
            .flatten()
            .try_for_each(|it| write!(f, ", {it}"))
    }
}

impl Trouble {
    fn draw(rng: &mut StdRng, has_tls: bool) -> Self {
        let time = millis(rng, 500..=4000);
        let loss = if has_tls {
            Self::Loss(time)
        } else {
            Self::Stall(time)
        };
        one_of(
            rng,
            [
                Self::Stall(time),
                loss,
                loss,
                Self::Reset,
                Self::ClosedInbound,
                Self::ClosedOutbound,
            ],
        )
    }

    /// Whether the firewall of the member `troubled` drops a dial.
    pub fn refuses_dial(self, troubled: usize, from: usize, to: usize) -> bool {
        self == Self::ClosedInbound && to == troubled
            || self == Self::ClosedOutbound && from == troubled
    }
}

impl Scope {
    fn draw(rng: &mut StdRng) -> Self {
        let role = rng.random_range(0..3);
        one_of(rng, [Self::All, Self::Role(role)])
    }

    fn contains(self, role: usize) -> bool {
        self == Self::All || self == Self::Role(role)
    }
}

impl Dns {
    /// The time until a query is answered, if it is.
    pub fn delay(self) -> Option<Duration> {
        match self {
            Self::Fast => Some(Duration::ZERO),
            Self::Slow(delay) => Some(delay),
            Self::Dead => None,
        }
    }
}

fn one_of<T: Copy, const N: usize>(rng: &mut StdRng, choices: [T; N]) -> T {
    choices[rng.random_range(0..N)]
}

fn millis(rng: &mut StdRng, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

#[test]
fn sixty_seeds_combine_each_fault_with_each_condition() {
    let drawn: Vec<String> = (1..=60).map(|it| Weather::draw(it).to_string()).collect();
    let conditions = "role 0,role 1,of 3,of 5,TLS,election 1s,election 5s,s on All,s on Role,\
        round trip,Narrow,Lossy,DNS Slow,DNS Dead,Quota,BusyNeighbours";
    for fault in ["Kill", "Freeze", "Restart", "Move"] {
        for condition in conditions.split(',') {
            let has_both = |it: &String| it.starts_with(fault) && it.contains(condition);
            assert!(drawn.iter().any(has_both), "{fault}, {condition}");
        }
    }
    for trouble in ["Stall", "Loss(", "Reset", "ClosedInbound", "ClosedOutbound"] {
        assert!(
            drawn.iter().filter(|it| it.contains(trouble)).count() > 1,
            "{trouble}"
        );
    }
}
