//! Leads a cluster and its backup location through random changes and disasters. A model remembers
//! every state. Each restore must return one of them, and whatever `backup list` calls restorable
//! must be restored. After each step, a restore without flags returns the cluster's state or asks,
//! and an encrypted location holds no plaintext.

mod changes;
mod checks;
mod disasters;
mod model;
mod rivals;
mod world;

use rand::seq::IndexedRandom as _;
use sternpost_conformance::{preload, seeds};
use tempfile::TempDir;
use world::World;

const STEPS: usize = 20;
const SEEDS_AT_ONCE: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Step {
    Changes,
    LargeTransaction,
    Compaction,
    Kill,
    Stop,
    Failover,
    Wipe,
    ForcedCluster,
    OlderCopy,
    Restore,
    ManualBackup,
    Prune,
    ClockJump,
    Outage,
    Damage,
    SecondCluster,
    TrialRestore,
    Twins,
    OtherFlags,
}

const WEIGHTS: [(Step, u32); 19] = [
    (Step::Changes, 14),
    (Step::LargeTransaction, 1),
    (Step::Compaction, 4),
    (Step::Kill, 2),
    (Step::Stop, 1),
    (Step::Failover, 2),
    (Step::Wipe, 1),
    (Step::ForcedCluster, 2),
    (Step::OlderCopy, 1),
    (Step::Restore, 2),
    (Step::ManualBackup, 3),
    (Step::Prune, 2),
    (Step::ClockJump, 1),
    (Step::Outage, 2),
    (Step::Damage, 2),
    (Step::SecondCluster, 1),
    (Step::TrialRestore, 2),
    (Step::Twins, 1),
    (Step::OtherFlags, 2),
];

#[test]
fn every_restore_returns_a_state_that_the_cluster_had() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let clock = preload::library("harness/clock.c", &[], dir.path());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    seeds("1-2", "1-100").run_each(SEEDS_AT_ONCE, |seed| {
        runtime.block_on(async { live(World::new(seed, &clock)).await });
    });
}

async fn live(mut world: World) {
    world.begin_history(Vec::new()).await;
    for _ in 0..STEPS {
        let (step, _) = *WEIGHTS
            .choose_weighted(&mut world.random, |it| it.1)
            .expect("weights are positive");
        world.trace.push(format!("{step:?}"));
        match step {
            Step::Changes => world.changes().await,
            Step::LargeTransaction => world.large_transaction().await,
            Step::Compaction => world.compact().await,
            Step::Failover if world.members > 1 => world.fail_over().await,
            Step::Kill | Step::Failover => world.kill().await,
            Step::Stop => world.stop().await,
            Step::Wipe => world.wipe().await,
            Step::OlderCopy if world.members == 1 => world.go_back(Vec::new()).await,
            Step::ForcedCluster | Step::OlderCopy => {
                world
                    .go_back(vec![("ETCD_FORCE_NEW_CLUSTER".to_owned(), "true".into())])
                    .await
            }
            Step::Restore => world.restore_and_carry_on().await,
            Step::ManualBackup => world.manual_backup(),
            Step::Prune => world.prune(),
            Step::ClockJump => world.jump_clock().await,
            Step::Outage => world.outage().await,
            Step::Damage => world.damage().await,
            Step::SecondCluster => world.second_cluster().await,
            Step::TrialRestore => world.trial_restore().await,
            Step::Twins => world.twins().await,
            Step::OtherFlags => world.other_flags().await,
        }
        world.settle().await;
        world.check_latest().await;
        world.check_location();
    }
    world.cluster.kill_all();
    world.check_latest().await;
    world.check_any_revision().await;
    for range in world.ranges() {
        world.check_range(&range).await;
    }
    let timeline = &world.history().timeline;
    world.backup(&[
        "verify",
        "--timeline",
        timeline,
        "--identity",
        &world.identity,
    ]);
    println!(
        "seed {}: {} timelines, {} restores",
        world.seed,
        world.histories.len(),
        world.restores
    );
}
