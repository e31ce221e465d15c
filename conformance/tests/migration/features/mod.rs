//! A rolling switch from etcd that draws Sternpost's flags and commands, compactions and idle
//! periods from a seed.
//!
//! The promise: no write is refused, no alarm or alert fires, and afterwards the automatic
//! backups restore the cluster's keys. A run with several seeds also uses etcd 3.5 and 3.6.

mod alerts;
mod commands;
mod flags;
mod world;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use sternpost_conformance::seeds;
use world::World;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Writes more than the quota, with compactions in between.
    Churn,
    /// Compacts the newest revision, restarts a member, and writes nothing until no alert is due.
    Idle,
    MoveLeader,
    Save,
    Command,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn flags_and_commands_do_no_harm_during_a_rolling_switch() {
    for seed in seeds("1", "1-100") {
        let version = ["3.6", "3.7", "3.5"][(seed % 3) as usize];
        println!("seed {seed}: etcd {version}");
        switch(World::start(seed, version)).await;
        println!("seed {seed} has passed");
    }
}

async fn switch(mut world: World) {
    let mut order = [0, 1, 2];
    order.shuffle(&mut world.rng);
    let mut steps = vec![Step::Churn, Step::Idle, Step::MoveLeader];
    steps.extend([Step::Save; 2].into_iter().chain([Step::Command; 4]));
    steps.shuffle(&mut world.rng);
    // Mixed mode may end at any time after the last member's switch.
    let (early, late) = steps.split_at(world.rng.random_range(0..=steps.len()));
    world.write_through_all().await;
    for (nth, steps) in order.into_iter().zip([early, late, &[Step::Save]]) {
        world.switch(nth).await;
        world.write_through_all().await;
        for step in steps {
            println!("  {step:?}");
            take(&mut world, *step).await;
            world.write_through_all().await;
        }
    }
    world.cluster.wait_native();
    world.write_through_all().await;
    commands::restore_first_backup(&world).await;
    alerts::wait_quiet(&world.cluster);
}

async fn take(world: &mut World, step: Step) {
    let any = world.rng.random_range(0..3);
    match step {
        Step::Churn => world.churn().await,
        Step::Idle => {
            world.compact(any).await;
            let nth = world.any_switched();
            world.cluster.stop(nth);
            commands::on_stopped_member(world, nth);
            world.cluster.start(nth);
            alerts::wait_quiet(&world.cluster);
        }
        Step::MoveLeader => world.cluster.make_leader(any).await,
        Step::Save => commands::save(world, any),
        Step::Command => commands::on_running_member(world),
    }
}
