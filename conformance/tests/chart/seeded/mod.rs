//! Two releases run side by side under load, while a seed draws operations and faults.
//!
//! After each step, all ready pods of a release must answer, belong to one cluster, and have every
//! acknowledged write unless a majority of volumes was lost. Whenever no fault is active, a release
//! must also become ready or log a remedy. After `Recover`, which follows the remedies, it must be
//! ready.

mod load;
mod operator;
mod plan;
mod release;
mod volumes;

use plan::{Action, Step};
use release::Release;
use std::thread;
use std::time::{Duration, Instant};
use sternpost_conformance::chart::{Fault, LIMIT, Manifests, StatefulSet, chart_dir, helm};
use sternpost_conformance::seeds;

/// Names and client ports. The ports differ, so that no put reaches the wrong release.
const RELEASES: [(&str, u16); 2] = [("my-etcd", 2379), ("your-etcd", 3379)];
/// The pause between two runs of the controller.
const TICK: Duration = Duration::from_millis(300);
const SEEDS_AT_ONCE: usize = 4;

#[test]
fn two_releases_keep_the_promise() {
    let Some(_) = helm() else { return };
    let manifests = RELEASES.map(|(name, port)| {
        let values = format!("--set=auth.rbac.create=false,readinessProbe.timeoutSeconds=2,containerPorts.client={port}");
// Slow timers save CPU time, and keep a leader in office on a busy machine.
let timer = "--set=extraEnvVars[0].name=ETCD_HEARTBEAT_INTERVAL,extraEnvVars[1].name=ETCD_ELECTION_TIMEOUT";
let millis = "--set-string=extraEnvVars[0].value=400,extraEnvVars[1].value=2000";
        Manifests::render_release(name, &chart_dir(), &[&values, timer, millis]).expect("the chart renders")
    });
    seeds("2-3", "1-200").run_each(SEEDS_AT_ONCE, |seed| live(seed, &manifests));
}

fn live(seed: u64, manifests: &[Manifests; 2]) {
    let begun = Instant::now();
    StatefulSet::run_all(RELEASES.map(|it| it.0), |[my, your]| {
        println!("seed {seed}: logs in {}", my.kubelet.dir("logs").display());
        let mut releases = [(0, my), (1, your)].map(|(nth, mut set)| {
            set.apply(manifests[nth].clone());
            Release::new(set, RELEASES[nth].1)
        });
        run_until(&mut releases, "the first start", Release::is_ready);
        for step in plan::draw(seed) {
            println!("seed {seed}: {:.1?}: {step:?}", begun.elapsed());
            take(step, &mut releases);
        }
    });
    println!("seed {seed}: passed after {:.0?}", begun.elapsed());
}

fn take(step: Step, releases: &mut [Release; 2]) {
    let [release, other] = releases
        .get_disjoint_mut([step.release, 1 - step.release])
        .expect("there are two");
    match step.action {
        Action::Scale(replicas) => release.volumes.scale(&mut release.set, replicas),
        Action::RollingUpdate => release.set.restart(),
        Action::Kill(pod) => {
            release.set.kill(pod);
            release.volumes.copy(&release.set, pod);
        }
        Action::Wipe(pod) => release.volumes.wipe(&mut release.set, pod),
        Action::RollBack(choice) => release.volumes.roll_back(&mut release.set, choice),
        Action::Begin(fault) => release.begin(fault),
        Action::ReuseAddress(pod) => {
            release.begin(Fault::StaleDns);
            release.set.swap_addresses(pod, &mut other.set);
        }
        Action::Recover => release.heal(),
    }
    release.operator.skip_logs(&release.set);
    let begun = Instant::now();
    run_until(releases, "the pause", |_| begun.elapsed() >= step.pause);
    run_until(
        releases,
        "the ready pods answer as one cluster",
        Release::keeps_promise,
    );
    run_until(
        releases,
        "each release is ready or names a remedy",
        Release::has_settled,
    );
}

/// Runs both controllers until a condition has held for each release.
fn run_until(releases: &mut [Release; 2], what: &str, holds: impl Fn(&mut Release) -> bool) {
    let (begun, mut done) = (Instant::now(), [false; 2]);
    loop {
        for (release, done) in releases.iter_mut().zip(&mut done) {
            release.reconcile();
            *done = *done || holds(release);
        }
        if done == [true; 2] {
            return;
        }
        assert!(begun.elapsed() < 2 * LIMIT, "not in time: {what}: {done:?}");
        thread::park_timeout(TICK);
    }
}
