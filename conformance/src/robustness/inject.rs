//! Injects faults into members and links.

use super::fault::Fault;
use super::stuck;
use crate::cluster::Cluster;
use crate::disk::faults::{self, Faults};
use crate::network::links::Rule;
use crate::network::{CLIENTS, Network};
use crate::volume::power::Disk;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::Arc;
use std::time::Duration;

/// Duration of a fault: longer than an election.
const DURATION_MS: std::ops::Range<u64> = 1200..3000;
/// Duration of an fsync on a slow disk: longer than the shortest election timeout.
const SLOW_SYNC: Duration = Duration::from_millis(400);
/// Bytes per second on a slow link.
const SLOW_BYTES: u64 = 30_000;

/// Injects a fault, lets it last for a while, and then ends it.
///
/// # Panics
/// When a member does not recover.
pub async fn inject(
    fault: Fault,
    cluster: &mut Cluster,
    (disk, power): (&Faults, Option<&Disk>),
    rng: &mut StdRng,
) {
    let leader = cluster.wait_leader().await;
    let others: Vec<usize> = (0..cluster.size()).filter(|nth| *nth != leader).collect();
    let other = *others.choose(rng).expect("a cluster has followers");
    let duration = Duration::from_millis(rng.random_range(DURATION_MS));
    match fault {
        Fault::KillLeader => kill(cluster, &[leader], duration).await,
        Fault::KillFollower => kill(cluster, &[other], duration).await,
        Fault::KillTwo => kill(cluster, &[leader, other], duration).await,
        Fault::KillAll => kill(cluster, &[leader, others[0], others[1]], Duration::ZERO).await,
        Fault::StopLeader => {
            cluster.stop(leader);
            tokio::time::sleep(duration).await;
            cluster.spawn(leader);
        }
        Fault::PauseLeader => pause(cluster, leader, duration).await,
        Fault::PauseFollower => pause(cluster, other, duration).await,
        Fault::MoveLeader => move_leader(cluster, duration).await,
        Fault::Replace => replace(cluster, other).await,
        Fault::PowerCut => {
            let power = power.expect("power cuts are only drawn with such a disk");
            power.lose_power();
            cluster.kill_all();
            power.power_on();
            (0..cluster.size()).for_each(|nth| cluster.spawn(nth));
        }
        Fault::SlowDisk => {
            let nth = rng.random_range(0..cluster.size());
            let dir = cluster.member(nth).dir();
            disk.arm(faults::Fault::Slow(SLOW_SYNC), &dir.display().to_string());
            tokio::time::sleep(duration).await;
            disk.disarm();
        }
        Fault::SlowLog | Fault::FullLog | Fault::FullState | Fault::HangingLog => {
            stuck::inject(fault, cluster, disk, leader, duration).await;
        }
        _ => {
            let network = cluster
                .network()
                .expect("link faults are only drawn with a network");
            cut(fault, &network, leader, other);
            tokio::time::sleep(duration).await;
            network.links().heal();
        }
    }
    // All members must recover without further help.
    cluster.wait_healthy_all();
}

async fn kill(cluster: &mut Cluster, members: &[usize], duration: Duration) {
    for nth in members {
        cluster.kill(*nth);
    }
    tokio::time::sleep(duration).await;
    for nth in members {
        cluster.spawn(*nth);
    }
}

async fn pause(cluster: &mut Cluster, nth: usize, duration: Duration) {
    cluster.pause(nth);
    tokio::time::sleep(duration).await;
    cluster.resume(nth);
}

async fn move_leader(cluster: &Cluster, duration: Duration) {
    let until = tokio::time::Instant::now() + duration;
    while tokio::time::Instant::now() < until {
        let next = cluster.follower().await;
        cluster.make_leader(next).await;
    }
}

/// Deletes a follower's data and replaces the member. Before the replacement, restarts the empty
/// member with its old flags and checks that it exits. It must exit because it has lost its votes
/// and the entries that it acknowledged.
async fn replace(cluster: &mut Cluster, nth: usize) {
    let id = cluster.id(nth).await;
    cluster.kill(nth);
    cluster.empty(nth);
    cluster.spawn(nth);
    let (status, last) = cluster.wait_end(nth);
    assert!(
        !status.success(),
        "a member without its data exits without an error: {last}"
    );
    cluster.replace(nth, id).await;
}

fn cut(fault: Fault, network: &Arc<Network>, leader: usize, other: usize) {
    let links = network.links();
    let host = |nth: usize| u8::try_from(nth + 1).expect("members are few");
    let (leader, other) = (host(leader), host(other));
    let third = 6 - leader - other;
    match fault {
        Fault::LeaderAlone => {
            links.set_both(leader, other, Rule::CUT);
            links.set_both(leader, third, Rule::CUT);
        }
        Fault::LeaderUnheard => {
            links.set(leader, other, Rule::CUT);
            links.set(leader, third, Rule::CUT);
        }
        Fault::LeaderInboundCut => {
            links.set(other, leader, Rule::CUT);
            links.set(third, leader, Rule::CUT);
        }
        Fault::FollowerAlone => {
            links.set_both(other, leader, Rule::CUT);
            links.set_both(other, third, Rule::CUT);
        }
        Fault::FollowerDeaf => links.set(leader, other, Rule::CUT),
        Fault::Bridge => links.set_both(leader, other, Rule::CUT),
        Fault::ClientsOfLeader => links.set_both(leader, CLIENTS, Rule::CUT),
        _ => {
            let rule = everywhere(fault);
            for (one, other) in [(leader, other), (leader, third), (other, third)] {
                links.set_both(one, other, rule);
            }
        }
    }
}

/// The network rule (loss, delay, low bandwidth or a cut) for a fault that affects all links
/// between members.
fn everywhere(fault: Fault) -> Rule {
    match fault {
        Fault::Loss => Rule {
            loss_percent: 25,
            duplicate_percent: 10,
            ..Rule::default()
        },
        Fault::Delay => Rule {
            delay: Duration::from_millis(40),
            jitter: Duration::from_millis(80),
            ..Rule::default()
        },
        Fault::Slow => Rule {
            bytes_per_sec: Some(SLOW_BYTES),
            ..Rule::default()
        },
        _ => Rule::CUT,
    }
}
