//! Runs a load on three members while they are killed, paused, isolated, slowed down and replaced,
//! then checks all guarantees that clients rely on.
//!
//! - `STERNPOST_ROBUSTNESS_SECS` (default 60): no new run starts after this time.
//! - `STERNPOST_FAULTS` (default 5): either the number of random faults in each run, or the names
//!   of the faults to inject in every run.
//! - `STERNPOST_ENVIRONMENT`: the servers' operating conditions in every run. By default each run
//!   chooses them at random.
//! - `STERNPOST_SEED` (default 1): the seed of the first run.
//! - `STERNPOST_MIXED_RUNS` (default 1): the number of runs on each mixture of etcd and Sternpost.
//!
//! A failed run prints the settings that reproduce it.

use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::Addresses;
use sternpost_conformance::disk::faults::Faults;
use sternpost_conformance::environment::{Condition, Environment};
use sternpost_conformance::ledger::restarts::number;
use sternpost_conformance::network::{Network, Protocol};
use sternpost_conformance::robustness::fault::{self, Fault};
use sternpost_conformance::robustness::linearizable;
use sternpost_conformance::robustness::run::{self, MEMBERS, RunSettings};
use sternpost_conformance::robustness::verdict::RunStats;
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::power::Disk;

/// The linearizability checker has to guess the order of the requests that got no response. With a
/// wrong guess, it could reject a correct history or miss a lost write, so it has its own tests.
#[test]
#[ignore = "long: make conformance"]
fn the_linearizability_checker_passes_its_own_tests() {
    linearizable::test();
}

#[test]
fn client_guarantees_hold_under_random_faults() {
    let checker = linearizable::build();
    let begun = Instant::now();
    let limit = Duration::from_secs(number("STERNPOST_ROBUSTNESS_SECS", 60));
    let wanted = Wanted::read();
    let first = number("STERNPOST_SEED", 1);
    let network = Network::run(Protocol::Ipv4, 1, 0, |_| ());
    if let Err(why) = &network {
        Network::missing(why);
    }
    let disk = Faults::new();
    let kinds = fault::kinds(network.is_ok());
    let mut all = Vec::new();
    let mut seed = first;
    while seed == first || begun.elapsed() < limit {
        let dir = tempfile::Builder::new().prefix("robustness-").tempdir();
        let dir = dir.expect("the temporary directory is writable");
        let faults = wanted.faults(&kinds, first, seed);
        let environment = Environment::of_run(seed);
        let protocol = network.is_ok().then(|| environment.protocol());
        let outcome = on_a_network(protocol, seed, |addresses| {
            let course = RunSettings {
                kind: Kind::Sternpost,
                switched: 0,
                checker: &checker,
                addresses,
                environment: &environment,
                faults: faults.clone(),
                disk: &disk,
                power: None,
                dir: dir.path(),
            };
            let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
            runtime.block_on(run::run(&course, seed))
        });
        match outcome {
            Ok(seen) => report(seed, &faults, &seen),
            Err(wrong) => panic!(
                "STERNPOST_SEED={seed} STERNPOST_FAULTS={} STERNPOST_ENVIRONMENT={environment}, history kept in {}:\n{}",
                names(&faults),
                dir.keep().display(),
                wrong.join("\n")
            ),
        }
        all.extend(faults);
        seed += 1;
    }
    println!(
        "{} runs in {:.0?}, seeds {first}-{}, faults {:?}",
        seed - first,
        begun.elapsed(),
        seed - 1,
        run::counts(&all)
    );
}

#[test]
fn guarantees_hold_with_one_sternpost_and_two_etcd_members() {
    run_mixed(1);
}

#[test]
fn guarantees_hold_with_two_sternpost_members_and_one_etcd() {
    run_mixed(2);
}

fn run_mixed(switched: usize) {
    if let Err(why) = Network::run(Protocol::Ipv4, 1, 0, |_| ()).and(Disk::create()) {
        return Network::missing(&why);
    }
    let (checker, disk, wanted) = (linearizable::build(), Faults::new(), Wanted::read());
    let first = number("STERNPOST_SEED", 1);
    let mut failed = Vec::new();
    for seed in first..first + number("STERNPOST_MIXED_RUNS", 1) {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let power = Disk::create().expect("creating a disk worked before");
        let faults = wanted.faults(&fault::kinds_with_etcd(), seed, seed);
        let environment = Environment::with((seed % 2 == 0).then_some(Condition::Secured));
        let outcome = on_a_network(Some(Protocol::Ipv4), seed, |addresses| {
            let course = RunSettings {
                kind: Kind::Etcd,
                switched,
                checker: &checker,
                addresses,
                environment: &environment,
                faults: faults.clone(),
                disk: &disk,
                power: Some(&power),
                dir: dir.path(),
            };
            println!("STERNPOST_SEED={seed} STERNPOST_FAULTS={}", names(&faults));
            let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
            runtime.block_on(run::run(&course, seed))
        });
        match outcome {
            Ok(seen) => report(seed, &faults, &seen),
            Err(wrong) => failed.push(format!("seed {seed}, in {:?}: {wrong:#?}", dir.keep())),
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// The faults that runs inject.
enum Wanted {
    Count(usize),
    Named(Vec<Fault>),
}

impl Wanted {
    fn read() -> Self {
        match std::env::var("STERNPOST_FAULTS") {
            Ok(names) if names.parse::<usize>().is_err() => Self::Named(fault::named(&names)),
            _ => {
                let count = number("STERNPOST_FAULTS", 5);
                Self::Count(usize::try_from(count).expect("faults are few"))
            }
        }
    }

    /// Returns the faults for one run. Each run takes the next part of one shared random sequence,
    /// so that all kinds of fault are equally frequent.
    fn faults(&self, kinds: &[Fault], first: u64, seed: u64) -> Vec<Fault> {
        let count = match self {
            Self::Count(count) => *count,
            Self::Named(faults) => return faults.clone(),
        };
        let skipped = usize::try_from(seed - first).expect("runs are few") * count;
        run::draw(kinds, skipped + count, first).split_off(skipped)
    }
}

fn names(faults: &[Fault]) -> String {
    let names: Vec<_> = faults.iter().map(|kind| format!("{kind:?}")).collect();
    names.join(",")
}

fn on_a_network<T: Send>(
    protocol: Option<Protocol>,
    seed: u64,
    scenario: impl FnOnce(Addresses) -> T + Send,
) -> T {
    let Some(protocol) = protocol else {
        return scenario(Addresses::loopback());
    };
    let members = u8::try_from(MEMBERS).expect("members are few");
    Network::run(protocol, members, seed, |network| {
        scenario(Addresses::Network(Arc::clone(network)))
    })
    .expect("creating a network worked before")
}

fn report(seed: u64, faults: &[Fault], seen: &RunStats) {
    println!("seed {seed}: {faults:?}: {seen:?}");
}
