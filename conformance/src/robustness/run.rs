//! A run starts a new cluster with clients and watchers on all members, and injects one fault after
//! another. It then stops the traffic and checks everything that was recorded.

use super::clients::Clients;
use super::fault::Fault;
use super::inject;
use super::record::Record;
use super::verdict::{RunStats, judge};
use crate::cluster::{Addresses, Plan};
use crate::disk::faults::Faults;
use crate::environment::{Condition, Environment};
use crate::target::Kind;
use crate::volume::power::Disk;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Members of the cluster.
pub const MEMBERS: usize = 3;
/// Pause between two faults.
const PAUSE_MS: std::ops::Range<u64> = 200..600;

/// The settings of a run.
pub struct RunSettings<'a> {
    /// The server under test.
    pub kind: Kind,
    /// How many members are switched from etcd to Sternpost before the first fault.
    pub switched: usize,
    /// The program that checks linearizability.
    pub checker: &'a Path,
    /// The addresses of the members.
    pub addresses: Addresses,
    /// The operating conditions of the members.
    pub environment: &'a Environment,
    /// The faults to inject, in order.
    pub faults: Vec<Fault>,
    /// Injects disk faults by replacing C library calls, so it has no effect on a server that makes
    /// its system calls directly.
    pub disk: &'a Faults,
    /// The disk of all members, which [`Fault::PowerCut`] needs.
    pub power: Option<&'a Disk>,
    /// The directory for the recorded history.
    pub dir: &'a Path,
}

/// Draws `count` faults from `kinds`, so that all kinds are equally frequent.
#[must_use]
pub fn draw(kinds: &[Fault], count: usize, seed: u64) -> Vec<Fault> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut drawn = Vec::new();
    while drawn.len() < count {
        let mut all = kinds.to_vec();
        all.shuffle(&mut rng);
        drawn.extend(all);
    }
    drawn.truncate(count);
    drawn
}

/// Executes a run.
///
/// # Errors
/// With a description of each violated guarantee.
///
/// # Panics
/// When a member does not recover, or the cluster no longer answers.
pub async fn run(settings: &RunSettings<'_>, seed: u64) -> Result<RunStats, Vec<String>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = plan(settings, &mut rng).start();
    let clients = Clients::start(&cluster, Record::default(), seed, &mut rng);
    clients.wait_progress().await;
    for nth in 0..settings.switched {
        cluster.kill(nth);
        cluster.switch_in_place(nth);
        clients.note_switched(&cluster, nth).await;
    }
    for fault in &settings.faults {
        let disks = (settings.disk, settings.power);
        inject::inject(*fault, &mut cluster, disks, &mut rng).await;
        let rest = rng.random_range(PAUSE_MS);
        tokio::time::sleep(Duration::from_millis(rest)).await;
    }
    let (record, wrong) = clients.finish(&cluster, &mut rng).await;
    judge(&record, wrong, settings.checker, settings.dir)
}

/// Draws the raft settings, including the election timeout. The logs are kept short, so that a
/// member that falls behind needs a snapshot.
fn plan(settings: &RunSettings<'_>, rng: &mut StdRng) -> Plan {
    let times = [(100, 1000), (50, 500), (30, 300)];
    let (heartbeat, election) = times[rng.random_range(0..times.len())];
    let entries = [50, 200, 10_000][rng.random_range(0..3)];
    // By default, etcd rejects membership changes until the members have been connected for a
    // while. Only runs with the `EarlyChanges` condition keep that check. Other runs disable it, so
    // that they can replace members without waiting.
    let strict = settings.environment.has(Condition::EarlyChanges);
    let mut plan = Plan::new(settings.kind, MEMBERS);
    if let Some(disk) = settings.power {
        plan = plan.below(disk.mount_point());
    }
    if settings.switched > 0 {
        plan = plan.flag(&format!("--snapshot-catchup-entries={}", entries / 2));
    }
    plan.on(&settings.addresses)
        .inside(settings.environment)
        .environment(settings.disk.environment())
        .flag(&format!("--heartbeat-interval={heartbeat}"))
        .flag(&format!("--election-timeout={election}"))
        .flag(&format!("--snapshot-count={entries}"))
        .flag("--watch-progress-notify-interval=200ms")
        .flag(&format!("--strict-reconfig-check={strict}"))
}

/// Counts the faults of each kind.
#[must_use]
pub fn counts(faults: &[Fault]) -> BTreeMap<Fault, usize> {
    let mut counts = BTreeMap::new();
    for fault in faults {
        *counts.entry(*fault).or_default() += 1;
    }
    counts
}
