//! Runs a load on three members while they are killed, paused, isolated, slowed down and replaced,
//! then checks all guarantees that clients rely on.
//!
//! Each run draws its faults and its operating conditions at random. `STERNPOST_FAULTS` and
//! `STERNPOST_ENVIRONMENT` select them by name instead. A failed run prints the variables that
//! repeat it.

use std::sync::Arc;
use std::time::Instant;
use sternpost_conformance::cluster::Addresses;
use sternpost_conformance::disk::faults::Faults;
use sternpost_conformance::environment::{Condition, Environment};
use sternpost_conformance::network::{Network, Protocol};
use sternpost_conformance::robustness::fault::{self, Fault};
use sternpost_conformance::robustness::linearizable;
use sternpost_conformance::robustness::run::{self, MEMBERS, RunSettings};
use sternpost_conformance::robustness::verdict::RunStats;
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::power::Disk;
use sternpost_conformance::{repeat_with, seeds, size};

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
    let network = Network::run(Protocol::Ipv4, 1, 0, |_| ());
    if let Err(why) = &network {
        Network::missing(why);
    }
    let disk = Faults::new();
    let kinds = fault::kinds(network.is_ok());
    let mut first = None;
    let (mut all, mut runs) = (Vec::new(), 0);
    for seed in seeds("1", "1-60") {
        let first = *first.get_or_insert(seed);
        let dir = tempfile::Builder::new().prefix("robustness-").tempdir();
        let dir = dir.expect("the temporary directory is writable");
        let faults = faults_of_run(&kinds, first, runs, size(5, 7));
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
                "{} STERNPOST_FAULTS={} STERNPOST_ENVIRONMENT={environment}, history kept in {}:\n{}",
                repeat_with(&[seed]),
                names(&faults),
                dir.keep().display(),
                wrong.join("\n")
            ),
        }
        all.extend(faults);
        runs += 1;
    }
    println!(
        "{runs} runs in {:.0?}, faults {:?}",
        begun.elapsed(),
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
    let (checker, disk) = (linearizable::build(), Faults::new());
    seeds("1", "1-100").run_each(1, |seed| {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let power = Disk::create().expect("creating a disk worked before");
        let faults = faults_of_run(&fault::kinds_with_etcd(), seed, 0, size(3, 7));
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
            println!("seed {seed}: {}", names(&faults));
            let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
            runtime.block_on(run::run(&course, seed))
        });
        match outcome {
            Ok(seen) => report(seed, &faults, &seen),
            Err(wrong) => panic!("seed {seed}, in {:?}: {wrong:#?}", dir.keep()),
        }
    });
}

/// The `count` faults of the `nth` run. Each run takes the next part of one random sequence, so
/// that all kinds of fault are equally frequent.
fn faults_of_run(kinds: &[Fault], sequence_seed: u64, nth: usize, count: usize) -> Vec<Fault> {
    if let Ok(names) = std::env::var("STERNPOST_FAULTS") {
        return fault::named(&names);
    }
    run::draw(kinds, (nth + 1) * count, sequence_seed).split_off(nth * count)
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
