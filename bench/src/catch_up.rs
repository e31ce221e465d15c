//! Catch-up: a follower returns after a long absence while writes continue.

use crate::budget::{Check, Limit};
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use std::fmt::Write as _;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::metrics;
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage::{self, Sampler};
use sternpost_conformance::work::fill::{VALUE, fill, writes};

/// Writes that the follower misses.
const MISSED: u64 = 200_000;
/// Number of distinct keys that the missed writes change.
const KEYS: u64 = 50_000;
/// Writes per second before and during the catch-up.
const RATE: u64 = 2000;
/// How long writes are measured before the catch-up. Their latencies are the baseline.
const WINDOW_SECS: u64 = 10;
/// Time limit for the catch-up.
const LIMIT: Duration = Duration::from_secs(600);
/// Connections to the leader.
const CONNECTIONS: usize = 10;

/// The two ways in which the follower can catch up: from the log or from a snapshot. Each comes
/// with the number of entries that the leader keeps for it.
const MODES: [(&str, u64); 2] = [("log", 10_000_000), ("snapshot", 5000)];
/// The metric that counts the snapshots that a member has received.
const SNAPSHOTS_RECEIVED: &str = "etcd_network_snapshot_receive_success";

/// Measurements of one server.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// Time from the start of the follower's process until it has caught up.
    took_secs: f64,
    /// Latencies of writes during the catch-up.
    p99_ms: f64,
    max_ms: f64,
    /// 99th percentile before the catch-up.
    quiet_p99_ms: f64,
    /// Growth of the leader's memory, from before the catch-up to its peak.
    leader_mib: f64,
    /// Peak memory of the follower.
    follower_mib: f64,
    /// The way in which the follower has caught up: a name from `MODES`.
    mode: &'static str,
}

/// Measures both ways of catching up on both servers.
pub async fn section(options: &Options) -> Section {
    let mut text = format!(
        "A follower is killed, misses {} writes of {VALUE} bytes, and is started again under {} writes a second.\n\n\
         | by | server | caught up after s | p99 ms | max ms | p99 before ms | leader MiB more | follower MiB |\n\
         |---|---|---|---|---|---|---|---|\n",
        options.keys.unwrap_or(MISSED),
        options.rate.unwrap_or(RATE)
    );
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for (mode, kept_entries) in MODES {
        let etcd = measure(Kind::Etcd, kept_entries, options).await;
        let ours = measure(Kind::Sternpost, kept_entries, options).await;
        for (name, side) in [("etcd", etcd), ("sternpost", ours)] {
            println!("catch-up by {mode}, {name}: {side:.2?}");
            assert_eq!(side.mode, mode, "{name} has caught up in the wrong way");
            let _ = writeln!(
                text,
                "| {mode} | {name} | {:.1} | {:.2} | {:.1} | {:.2} | {:.0} | {:.0} |",
                side.took_secs,
                side.p99_ms,
                side.max_ms,
                side.quiet_p99_ms,
                side.leader_mib,
                side.follower_mib
            );
        }
        rows.push(Row {
            name: "catch-up",
            load: format!("Puts while a follower that missed 200,000 writes catches up by {mode}"),
            throughput: compare(etcd.took_secs, ours.took_secs, " s until it has them"),
            p99: compare(etcd.p99_ms, ours.p99_ms, " ms"),
            memory: compare(etcd.follower_mib, ours.follower_mib, " MiB"),
            ..Row::default()
        });
        let name = |what: &str| format!("catch-up by {mode}: {what}");
        checks.push(Check::ratio(
            &name("duration"),
            ours.took_secs,
            etcd.took_secs,
            Limit::AtMost(1.0),
        ));
        checks.push(Check::ratio(
            &name("p99"),
            ours.p99_ms,
            etcd.p99_ms,
            Limit::AtMost(1.0),
        ));
        checks.push(Check::absolute(
            &name("longest put"),
            ours.max_ms,
            " ms",
            Limit::AtMost(1000.0),
        ));
        checks.push(Check::absolute(
            &name("leader's memory"),
            ours.leader_mib,
            " MiB",
            Limit::AtMost(64.0),
        ));
    }
    Section {
        title: "A follower catches up".to_owned(),
        text,
        rows,
        checks,
    }
}

async fn measure(kind: Kind, kept_entries: u64, options: &Options) -> Sample {
    let flag = format!("--snapshot-catchup-entries={kept_entries}");
    let mut cluster = Plan::new(kind, 3).flag(&flag).start();
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    fill(&cluster, leader, options.keys.unwrap_or(MISSED), KEYS).await;
    let clients = (0..CONNECTIONS).map(|_| cluster.client(leader)).collect();
    let paced = OpenLoopLoad::over(
        kind,
        clients,
        options.rate.unwrap_or(RATE),
        Calls::Puts(writes(KEYS)),
    );
    let window = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    tokio::time::sleep(window).await;
    let quiet_end = Instant::now();
    let pid = cluster.member(leader).pid();
    let before = usage::rss_anon_mib(pid);
    let sampler = Sampler::anonymous(pid);
    let begun = Instant::now();
    cluster.spawn(follower);
    let follower_sampler = Sampler::anonymous(cluster.member(follower).pid());
    cluster.wait_caught_up(follower, leader, LIMIT).await;
    let took = begun.elapsed();
    // If the catch-up was shorter than the window, keep measuring until the window ends, so that
    // there are enough latency samples.
    tokio::time::sleep(window.saturating_sub(took)).await;
    let end = Instant::now();
    let mut meanwhile = paced.window(begun, end).await;
    let mut quiet = paced.window(quiet_end - window / 2, quiet_end).await;
    paced.finish().await;
    Sample {
        took_secs: took.as_secs_f64(),
        p99_ms: meanwhile.quantile_ms(0.99),
        max_ms: meanwhile.max_ms(),
        quiet_p99_ms: quiet.quantile_ms(0.99),
        leader_mib: sampler.take_peak_mib() - before,
        follower_mib: follower_sampler.take_peak_mib(),
        mode: mode_used(&cluster, follower),
    }
}

fn mode_used(cluster: &Cluster, follower: usize) -> &'static str {
    let endpoint = cluster.endpoint(follower);
    let page = cluster.credentials().get(endpoint, "/metrics");
    let page = page.expect("the follower serves its metrics");
    let received = metrics::samples(&page.body, &[SNAPSHOTS_RECEIVED]);
    if received.values().any(|&count| count > 0.0) {
        "snapshot"
    } else {
        "log"
    }
}
