//! Sternpost serves every ordinary load that etcd serves in a container of the same size, and is
//! never killed for its memory.
//!
//! A seed draws a container, a disk and one or two loads, and a single member of each server gets
//! them in turn.

mod client;
mod draw;
mod load;
mod scenarios;
mod trial;

use draw::Case;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use sternpost_conformance::target::Kind;
use sternpost_conformance::{repeat, seeds};
use trial::Outcome;

/// Seeds that need little time, and that etcd serves.
const QUICK_SEEDS: [u64; 3] = [12, 28, 30];

/// If etcd fails a quick seed, a busy machine has disturbed its run, so that run is repeated.
const RUNS_OF_ETCD: usize = 3;

/// etcd serves about four of five seeds. So it serves three of this many in all but 0.1 % of runs.
const NEW_SEEDS_MIN: u64 = 8;

/// Among this many seeds, etcd must serve half.
const COUNTED_SEEDS_MIN: u64 = 20;

#[test]
fn sternpost_serves_whatever_etcd_serves() {
    if !trial::has_slow_disks() {
        return;
    }
    let quick = QUICK_SEEDS.map(|seed| seed.to_string()).join(",");
    let seeds = seeds(&quick, "1-30").at_least(NEW_SEEDS_MIN);
    let compared = AtomicU64::new(0);
    seeds.run_each(1, |seed| {
        compared.fetch_add(compare(seed).into(), Relaxed);
    });
    let (all, compared) = (seeds.taken(), compared.into_inner());
    let least = match all {
        COUNTED_SEEDS_MIN.. => all / 2,
        _ => all.min(QUICK_SEEDS.len() as u64),
    };
    println!("both serve {compared} of {all} seeds");
    assert!(compared >= least, "etcd serves too few seeds to compare");
}

/// Returns whether etcd serves the seed.
///
/// # Panics
/// When Sternpost dies, or fails a request where etcd doesn't.
fn compare(seed: u64) -> bool {
    let case = Case::draw(seed);
    let ours = trial::run(Kind::Sternpost, &case);
    println!("seed {seed}: {case:?}\n  Sternpost: {ours}");
    assert!(!ours.has_died, "{}", ours.log_tail);
    let theirs = run_etcd(seed, &case);
    println!("  etcd: {theirs}");
    let is_served = theirs.result.is_ok();
    assert!(ours.result.is_ok() || !is_served, "{}", ours.log_tail);
    is_served
}

fn run_etcd(seed: u64, case: &Case) -> Outcome {
    let mut outcome = trial::run(Kind::Etcd, case);
    for _ in 1..RUNS_OF_ETCD {
        if outcome.result.is_ok() || !QUICK_SEEDS.contains(&seed) {
            break;
        }
        repeat(&format!("seed {seed}: only etcd's run: {outcome}"));
        outcome = trial::run(Kind::Etcd, case);
    }
    outcome
}
