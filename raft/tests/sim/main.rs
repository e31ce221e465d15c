//! Simulation: a cluster of real members on one thread, with simulated time, network and disks. A
//! seed determines everything, including the faults.
//!
//! These parts run the real code: the raft log, openraft and all tasks around it, the messages and
//! their encoding, the forwarding of commands and reads, the apply worker, and the state machine.
//! The log uses simulated files that lose unsynced data in a crash, and the state machine uses the
//! in-memory store. gRPC, RocksDB and threads are left out; other suites test them.
//!
//! - `cargo test -p sternpost-raft --test sim`: runs 12 seeds, or 2,000 at full size.
//! - `STERNPOST_SEEDS=1-200 cargo test ...`: runs these seeds.
//! - `make sim SEED=17`: runs one seed and prints its events.
//! - `make sim SEED=1 SCENARIO=drain`: runs one of the `scenarios` instead of random faults.
//!   `SCENARIO=histories` draws reverts and forced copies.
//!
//! Each seed runs in a separate process, where random bytes and the time come from the simulation.
//! So a seed is reproducible: two runs have the same trace (see
//! `the_same_seed_gives_the_same_trace`).
#![allow(clippy::unwrap_used)]

mod chance;
mod churn;
mod clients;
mod failover;
mod faults;
#[path = "../support/forgetful.rs"]
#[allow(dead_code)]
mod forgetful;
mod histories;
mod host;
mod invariants;
mod member;
mod net;
mod older;
mod plan;
mod replacement;
mod runner;
mod scenarios;
mod script;
mod trace;
mod weather;
mod world;

use runner::{Run, run_all};

/// Runs one seed. This is the test that each child process runs.
#[test]
fn one_seed() {
    runner::child();
}

#[test]
fn seeds_keep_every_promise() {
    let seeds = sternpost_size::seeds("1-12", "1-2000");
    let runs = run_all(seeds, None);
    let violation: Vec<&Run> = runs.iter().filter(|run| run.violation.is_some()).collect();
    for run in &violation {
        println!("{}", run.report());
    }
    let answers: u64 = runs.iter().map(|run| run.answers).sum();
    let messages: u64 = runs.iter().map(|run| run.messages).sum();
    println!(
        "{} seeds, {messages} messages, {answers} answers, {} wrong",
        runs.len(),
        violation.len()
    );
    let failed: Vec<u64> = violation.iter().map(|run| run.seed).collect();
    assert!(
        failed.is_empty(),
        "{}",
        sternpost_size::repeat_with(&failed)
    );
    // Require a minimum number of answers, because a cluster that answers no requests would pass
    // every invariant.
    let least = runs.len() as u64 * 20;
    assert!(answers >= least, "only {answers} answers");
}

/// In seed 45, a member that is catching up outlives a reverted majority.
#[test]
fn no_two_histories_merge() {
    let seeds = sternpost_size::seeds("1-8,45", "1-500");
    let runs = run_all(seeds, Some(histories::NAME));
    let splits: u64 = runs.iter().map(|run| run.answers).sum();
    println!("{} seeds, {splits} with several histories", runs.len());
    let failed = runs.iter().filter(|run| run.violation.is_some());
    let reports: Vec<String> = failed.map(Run::report).collect();
    assert!(reports.is_empty(), "{}", reports.join("\n"));
    assert!(splits >= runs.len() as u64 / 2, "only {splits} splits");
}

#[test]
fn scenarios_keep_every_promise() {
    let seeds = sternpost_size::size(&[1][..], &[1, 2]);
    let runs = scenarios::ALL.iter();
    let runs = runs.flat_map(|scenario| run_all(seeds.iter().copied(), Some(scenario.name)));
    let failed = runs.filter(|run| run.violation.is_some());
    let reports: Vec<String> = failed.map(|run| run.report()).collect();
    assert!(reports.is_empty(), "{}", reports.join("\n"));
}

#[test]
fn failovers_keep_every_promise() {
    let runs = failover::ALL.iter();
    let runs = runs.flat_map(|it| run_all(sternpost_size::seeds("1-4", "1-50"), Some(it.name)));
    let failed = runs.filter(|run| run.violation.is_some());
    let reports: Vec<String> = failed.map(|run| run.report()).collect();
    assert!(reports.is_empty(), "{}", reports.join("\n"));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let runs = run_all([1, 1, 7, 7, 23, 23].into_iter(), None);
    for pair in runs.chunks(2) {
        let [first, second] = pair else { continue };
        assert_eq!(
            (&first.trace, first.messages),
            (&second.trace, second.messages),
            "seed {} gave two different traces",
            first.seed
        );
    }
}
