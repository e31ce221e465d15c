//! The chart's pods form, scale, heal and recover their cluster, under load.
//!
//! `STERNPOST_CHART_PERCENT` (default 3) sets the percentage of each scenario's rounds to run.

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
use sternpost_conformance::ledger::restarts::number;

/// The rounds of a scenario, each with a separate random number generator. `full` is the number of
/// rounds when `STERNPOST_CHART_PERCENT` is 100.
fn rounds(full: u64) -> impl Iterator<Item = (u64, StdRng)> {
    let count = (full * number("STERNPOST_CHART_PERCENT", 3)).div_ceil(100);
    (0..count).map(|round| {
        (
            round,
            StdRng::seed_from_u64(number("STERNPOST_SEED", 1) + round),
        )
    })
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
