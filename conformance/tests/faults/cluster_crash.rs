//! Kills members under load: one of three, two of five, or all. Acknowledged writes must survive,
//! and a remaining quorum must continue to serve.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::environment::Environment;
use sternpost_conformance::ledger::check;
use sternpost_conformance::ledger::cluster::MemberFault;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::seed;
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::power::Disk;

const SEED: u64 = 11;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_three_is_killed() {
    some_are_killed(3, 1, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_five_are_killed() {
    some_are_killed(5, 2, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_are_killed() {
    let seed = seed(SEED + 2);
    let mut cluster = plan(3, seed).start();
    let mut run = Rounds::new(seed);
    for round in rounds() {
        all_at_once(&mut run, &mut cluster, round, |cluster| cluster.kill_all()).await;
    }
}

/// Needs root for the loop device.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_lose_power() {
    let disk = match Disk::create() {
        Ok(disk) => disk,
        Err(why) => {
            sternpost_conformance::skip(&format!("no disk that can lose power here: {why}"));
            return;
        }
    };
    let seed = seed(SEED + 3);
    let mut cluster = plan(3, seed).below(disk.mount_point()).start();
    let mut run = Rounds::new(seed);
    for round in rounds() {
        all_at_once(&mut run, &mut cluster, round, |cluster| {
            disk.lose_power();
            cluster.kill_all();
            disk.power_on();
        })
        .await;
    }
    drop(cluster);
}

fn rounds() -> impl Iterator<Item = u64> {
    sternpost_conformance::rounds(1, 50)
}

/// Kills `count` random members in each round. Each test draws its operating conditions from a
/// seed. The seeds are consecutive, so that every condition occurs in at least one test.
async fn some_are_killed(size: usize, count: usize, test: u64) {
    let seed = seed(SEED + test);
    let mut cluster = plan(size, seed).start();
    let mut run = Rounds::new(seed);
    for round in rounds() {
        let leader = cluster.wait_leader().await;
        let mut members: Vec<usize> = (0..size).collect();
        members.shuffle(&mut StdRng::seed_from_u64(seed ^ round));
        if run.one_in(2) {
            // Include the leader.
            members.retain(|nth| *nth != leader);
            members.insert(0, leader);
        }
        members.truncate(count);
        let fault = MemberFault {
            members: &members,
            crash: |cluster: &mut Cluster| members.iter().for_each(|nth| cluster.kill(*nth)),
            has_quorum: true,
        };
        run.load_and_kill(&mut cluster, fault).await;
        for nth in &members {
            cluster.start(*nth);
        }
        verify(
            &mut run,
            &cluster,
            round,
            &format!("{members:?} killed, {leader} led"),
        )
        .await;
    }
}

async fn all_at_once(
    run: &mut Rounds,
    cluster: &mut Cluster,
    round: u64,
    crash: impl FnOnce(&mut Cluster),
) {
    let fault = MemberFault {
        members: &[],
        crash,
        has_quorum: false,
    };
    run.load_and_kill(cluster, fault).await;
    let mut order: Vec<usize> = (0..cluster.size()).collect();
    order.shuffle(&mut StdRng::seed_from_u64(SEED ^ round));
    for nth in &order {
        cluster.spawn(*nth);
    }
    cluster.wait_healthy_all();
    verify(
        run,
        cluster,
        round,
        &format!("all killed, started as {order:?}"),
    )
    .await;
}

async fn verify(run: &mut Rounds, cluster: &Cluster, round: u64, what: &str) {
    let checked = run.check_cluster(cluster).await;
    check::report(&format!("round {round}, {what}"), checked);
}

/// Keeps the log short, so that the load causes snapshots and purges.
fn plan(size: usize, seed: u64) -> Plan {
    let plan = Plan::new(Kind::Sternpost, size).flag("--snapshot-count=500");
    plan.inside(&Environment::of_run(seed))
}
