//! The settings and the mistakes of one seed.

use super::site::VOTERS;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use sternpost_conformance::size;

#[derive(Debug)]
pub struct Draw {
    pub membership: Membership,
    /// Mutual TLS and authentication.
    pub is_secured: bool,
    pub has_slow_syncs: bool,
    /// Whether the log is purged beyond each copy before that is used.
    pub purges_log: bool,
    pub mistakes: Vec<Mistake>,
    pub disaster: Disaster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    Listed,
    WithStandby,
    /// `--sternpost-join`, which allows no standby.
    Automatic,
}

/// A mistake that is undone afterwards.
#[derive(Clone, Copy, Debug)]
pub enum Mistake {
    /// A copy of a member's data runs at an address that no member list has.
    Elsewhere {
        member: usize,
        usage: Usage,
        owner_runs: bool,
    },
    /// All members stop, and clones of all voters but one start before the originals do.
    ClonedMajority { spared: usize },
    /// A voter starts on the wrong data at its listed address. Forcing it there can't be undone.
    InPlace { member: usize, data: WrongData },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Started,
    Restored,
    Forced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrongData {
    Older,
    Restored,
    Empty,
}

/// The last event of a run, which is not undone.
#[derive(Clone, Copy, Debug)]
pub enum Disaster {
    /// `place` selects a file of the store, and a byte in it.
    DamagedFile { member: usize, place: usize },
    /// `place` selects a byte among the first records of the log's oldest file.
    DamagedLog { member: usize, place: usize },
    /// An older copy is forced at its listed address while the others are down, and removes them.
    ForcedInPlace { member: usize },
    /// The leader has a damaged file when another member needs a snapshot.
    DamagedLeader,
    /// All voters return to older copies while the standby is down.
    RevertedVoters,
}

impl Draw {
    /// Fifteen consecutive seeds combine each kind of membership with each disaster.
    pub fn of(seed: u64) -> Self {
        use Membership::{Automatic, Listed, WithStandby};
        let mut random = StdRng::seed_from_u64(seed);
        let membership = [Listed, WithStandby, Automatic][seed as usize % 3];
        let member = random.random_range(0..VOTERS);
        let place = random.random::<u32>() as usize;
        let disaster = match seed % 5 {
            0 => Disaster::DamagedFile { member, place },
            1 if membership == WithStandby => Disaster::RevertedVoters,
            3 => Disaster::DamagedLog { member, place },
            4 => Disaster::ForcedInPlace { member },
            _ => Disaster::DamagedLeader,
        };
        Self {
            membership,
            is_secured: random.random(),
            has_slow_syncs: random.random(),
            purges_log: random.random(),
            mistakes: mistakes(&mut random, VOTERS + usize::from(membership == WithStandby)),
            disaster,
        }
    }
}

/// At the full size, each kind of mistake once.
fn mistakes(random: &mut StdRng, members: usize) -> Vec<Mistake> {
    let elsewhere =
        [Usage::Started, Usage::Restored, Usage::Forced].map(|usage| Mistake::Elsewhere {
            member: random.random_range(0..members),
            usage,
            owner_runs: random.random(),
        });
    let in_place =
        [WrongData::Older, WrongData::Restored, WrongData::Empty].map(|data| Mistake::InPlace {
            member: random.random_range(0..VOTERS),
            data,
        });
    let mut all = [elsewhere, in_place].concat();
    all.push(Mistake::ClonedMajority {
        spared: random.random_range(0..VOTERS),
    });
    all.shuffle(random);
    all.truncate(size(1, all.len()));
    all
}
