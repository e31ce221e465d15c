//! Leads a cluster with automatic membership and backups through copied volumes, restores and
//! recoveries. After each step it must have the expected keys, and so must the cache of a client
//! that has watched throughout. A second series of seeds draws the `disasters`, after which an
//! `operator` does only what `sternpost check` prints. A third draws the `remains` of a cluster, and
//! passes them all to one restore. The table of `forks` tests each command that compares copies.

mod breaks;
mod cache;
mod directories;
mod disasters;
mod forks;
mod hosts;
mod joining;
mod jump;
mod operator;
mod page;
mod remains;
mod replaced;
mod restored;
mod rivals;
mod site;
mod sources;
mod starts;
mod steps;
mod world;

use hosts::{Hosts, LIMIT};
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use sternpost_conformance::{seeds, wait};
use world::World;

const SEEDS_AT_ONCE: usize = 2;

type Step = (&'static str, fn(&mut World));

const STEPS: [Step; 6] = [
    ("start a copy in any place", World::start_copy),
    ("start a copy at other hosts", World::start_clone),
    ("recover from a member", World::recover_from_member),
    ("recover from the backups", World::recover_from_backups),
    ("abandon a restore", World::abandon_restore),
    ("restore twice", World::restore_twice),
];

#[test]
fn copies_restores_and_recoveries_keep_the_promise() {
    each_seed(live);
}

#[test]
fn the_commands_of_check_bring_back_every_surviving_write() {
    each_seed(disasters::live);
}

#[test]
fn one_restore_brings_back_every_write_that_the_remains_hold() {
    seeds("1-2", "1-100").run_each(SEEDS_AT_ONCE, remains::live);
}

fn each_seed(live: fn(u64)) {
    seeds("1-2", "1-200").run_each(SEEDS_AT_ONCE, live);
}

/// An odd seed and the next one take the two halves of one order, so they cover all steps.
fn live(seed: u64) {
    let mut steps = STEPS;
    steps.shuffle(&mut StdRng::seed_from_u64(seed.div_ceil(2)));
    steps.rotate_left(seed as usize % 2 * STEPS.len() / 2);
    let mut world = World::new(seed);
    for (name, step) in steps.into_iter().take(STEPS.len() / 2) {
        println!("seed {seed}: {name}");
        world.keep_copy();
        step(&mut world);
        world.check();
    }
}

/// The other two processes answer, but advertise URLs at which the leader can't add them.
#[test]
fn a_restored_member_neither_serves_nor_takes_backups_alone() {
    let mut hosts = Hosts::new();
    hosts.launch(0, &hosts.join(0..1));
    hosts.wait_archived(0..1, 1);
    let (url, before) = (hosts.path("backups"), hosts.backup_folders());
    hosts.wipe(0);
    hosts::tool(&["snapshot", "restore", &url, "--data-dir", &hosts.volume(0)]);
    hosts.start(0, &[]);
    for nth in 1..3 {
        let nowhere = format!("--initial-advertise-peer-urls=http://{}:1", hosts.host(nth));
        hosts.start(nth, &[nowhere]);
    }
    wait::until("the member has waited for a while", LIMIT, || {
        assert!(!hosts.is_ready(0), "the only voter is ready");
        (hosts.log(0).matches("waits for a second one").count() > 1).then_some(())
    });
    assert_eq!(hosts.backup_folders(), before);
}

#[test]
fn a_member_keeps_the_writes_that_its_remover_lacks() {
    let mut world = World::new(1);
    world.hosts.kill(2);
    world.write(0);
    (0..2).for_each(|nth| world.hosts.kill(nth));
    world.hosts.start(2, &["--force-new-cluster".to_owned()]);
    hosts::poll("the member is forced", || {
        world.hosts.log(2).contains("forcing new cluster")
    });
    world.hosts.start(0, &[]);
    hosts::poll("the removed member stops", || {
        world.hosts.log(0).contains("so it keeps its data")
    });
    let data = std::path::PathBuf::from(world.hosts.volume(0));
    assert!(data.join("member/state").exists());
    assert!(!data.join("member/retired").exists() && !data.join("retired").exists());
}
