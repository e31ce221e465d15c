//! The chart's pods form, scale, heal and recover their cluster, under load.

mod conflicts;
mod healing;
mod lifecycle;
mod rendering;
mod restore;
mod seeded;
mod values;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::time::Duration;
use sternpost_conformance::chart::{Ledger, StatefulSet};
use sternpost_conformance::seeds;

/// The rounds of a scenario, each with its seed and a generator from that seed. `full` is the number
/// of rounds at full size, and the quick size has 3 % of them.
fn rounds(full: u64) -> impl Iterator<Item = (u64, StdRng)> {
    let quick = (full * 3).div_ceil(100);
    let seeds = seeds(&format!("1-{quick}"), &format!("1-{full}"));
    seeds.map(|seed| (seed, StdRng::seed_from_u64(seed)))
}

fn up_to(millis: u64, random: &mut StdRng) -> Duration {
    Duration::from_millis(random.random_range(0..millis))
}

/// Runs a scenario on a new release that is ready and under load.
fn with_release(values: &str, scenario: impl FnOnce(&mut StatefulSet, &Ledger) + Send) {
    StatefulSet::run(|set| {
        set.install(values);
        let ledger = Ledger::start(set);
        ledger.check(set);
        scenario(set, &ledger);
    });
}
