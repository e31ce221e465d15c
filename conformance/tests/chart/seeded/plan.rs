//! Draws the steps of a seed. They don't depend on the timing of the run.

use crate::up_to;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::time::Duration;
use sternpost_conformance::chart::Fault;

const STEPS: usize = 15;

#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub release: usize,
    pub action: Action,
    /// The time until the first check.
    pub pause: Duration,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Scale(usize),
    RollingUpdate,
    Kill(usize),
    Wipe(usize),
    /// Puts back a copy of a volume. The number chooses among all copies so far.
    RollBack(usize),
    /// The fault lasts until the next `Recover`.
    Begin(Fault),
    /// A pod of the other release gets this pod's address, while DNS keeps the old record.
    ReuseAddress(usize),
    /// Ends all faults, and follows the remedies in the logs.
    Recover,
}

/// Both releases begin with one replica. Most steps go to the first, so that they combine.
pub fn draw(seed: u64) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut sizes = [1_usize; 2];
    let mut steps = Vec::new();
    for nth in 0..STEPS {
        let release = usize::from(nth > 0 && random.random_ratio(1, 6));
        let pod = random.random_range(0..sizes[release].max(1));
        let action = match random.random_range(0..22_u8) {
            _ if nth == 0 => Action::Scale(3),
            _ if sizes[release] == 0 && random.random_ratio(1, 2) => {
                Action::Scale(random.random_range(1..=3))
            }
            0..=4 => {
                Action::Scale([0, 0, 1, 1, 2, 3, 3, 3, 4, 5][random.random_range(0..10_usize)])
            }
            5 => Action::RollingUpdate,
            6..=7 => Action::Kill(pod),
            8..=10 => Action::Wipe(pod),
            11..=13 => Action::RollBack(random.random_range(0..1000)),
            14 => Action::Begin(Fault::StaleDns),
            15 => Action::Begin(Fault::PartialDns(pod)),
            16 => Action::Begin(Fault::ApiServerDown),
            17 => Action::Begin(Fault::Partition(pod.max(1))),
            18 => Action::ReuseAddress(pod),
            _ => Action::Recover,
        };
        if let Action::Scale(replicas) = action {
            sizes[release] = replicas;
        }
        steps.push(Step {
            release,
            action,
            pause: up_to(2000, &mut random),
        });
    }
    for (release, size) in sizes.into_iter().enumerate() {
        let actions = (size == 0)
            .then_some(Action::Scale(3))
            .into_iter()
            .chain([Action::Recover]);
        steps.extend(actions.map(|action| Step {
            release,
            action,
            pause: Duration::ZERO,
        }));
    }
    steps
}
