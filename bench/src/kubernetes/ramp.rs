//! Raises the rate of the node heartbeats in steps, until the p99 of the heartbeats or of the watch
//! events passes a limit. The other writes and the watches continue. No compaction runs, because it
//! would hit a different step on each server.

use super::traffic::Traffic;
use super::{NAME, take};
use crate::cluster::pids;
use crate::large_cluster::readers::Recorded;
use std::f64::consts::SQRT_2;
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::usage;
use tokio::time::sleep;

/// The limit for the p99.
pub const P99_MAX_MS: f64 = 50.0;
/// The rate doubles with every second step, so the last step has 128 times the first rate.
const STEPS: i32 = 15;
/// A step lasts this part of the compaction interval, and at least `STEP_MIN`.
const STEPS_PER_INTERVAL: u32 = 15;
const STEP_MIN: Duration = Duration::from_secs(1);
/// The time in which a server has to answer its backlog after a step.
const BACKLOG_MAX: Duration = Duration::from_secs(5);
/// The pause before a step is repeated.
const REST: Duration = Duration::from_secs(1);

/// The result of a step.
#[derive(PartialEq, Eq)]
enum Outcome {
    Passed,
    Slow,
    /// Calls have failed, or are still not answered.
    Overloaded,
}

/// Returns the rate of the last step that stayed within the limit, or 0 if the first one did not.
pub async fn highest_rate(
    cluster: &Cluster,
    traffic: &Arc<Traffic>,
    events: &Recorded,
    first_rate: u64,
) -> u64 {
    let _churn = traffic.start_churn(cluster);
    let mut passed = 0;
    for nth in 0..STEPS {
        let rate = (first_rate as f64 * SQRT_2.powi(nth)).round() as u64;
        let mut outcome = step(cluster, traffic, events, rate).await;
        // In so short a step, a single slow sync can decide the p99.
        if outcome == Outcome::Slow {
            sleep(REST).await;
            outcome = step(cluster, traffic, events, rate).await;
        }
        if outcome != Outcome::Passed {
            return passed;
        }
        passed = rate;
    }
    println!("{NAME} {}: even the last step has passed", cluster.name());
    passed
}

async fn step(cluster: &Cluster, traffic: &Arc<Traffic>, events: &Recorded, rate: u64) -> Outcome {
    let length = STEP_MIN.max(traffic.size.interval() / STEPS_PER_INTERVAL);
    let cpu = || {
        let members: f64 = pids(cluster).map(usage::cpu_secs).iter().sum();
        [members, usage::cpu_secs(std::process::id())]
    };
    take(events);
    let (before, mut load) = (cpu(), traffic.start_heartbeats(cluster, rate));
    sleep(length).await;
    let (sent, after) = (load.stop(), cpu());
    let [members, own] = [0, 1].map(|nth| (after[nth] - before[nth]) / length.as_secs_f64());
    let what = format!(
        "{NAME} {}: {rate} heartbeats a second, with {members:.2} cores for the members and \
         {own:.2} for the benchmark",
        cluster.name()
    );
    let answered = load.try_window(load.due(0), load.due(sent), BACKLOG_MAX);
    let write_p99 = match answered.await {
        Ok(mut writes) => writes.quantile_ms(0.99),
        Err(failure) => {
            println!("{what}: {failure}");
            return Outcome::Overloaded;
        }
    };
    sleep(Duration::from_secs_f64(P99_MAX_MS / 1e3)).await;
    let mut delays = take(events);
    let event_p99 = delays.quantile_ms(0.99);
    println!("{what}: p99 {write_p99:.1} ms, of events {event_p99:.1} ms");
    // Events that have not arrived have no delay yet, but count against the p99 too.
    let are_events_late = (delays.len() as f64) < 0.99 * (sent as usize * cluster.size()) as f64;
    if write_p99.max(event_p99) > P99_MAX_MS || are_events_late {
        Outcome::Slow
    } else {
        Outcome::Passed
    }
}
