//! Tests a leader whose disk is full or hangs. Another member must become leader quickly, and no
//! acknowledged write may be lost. The old leader must recover automatically once its disk works
//! again.
//!
//! The tests with a full disk need root to mount volumes. Without root they are skipped.

use std::time::{Duration, Instant};
use sternpost_conformance::cluster::steady::SteadyLoad;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::http;
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

const MIB: u64 = 1 << 20;
/// Size of the store's volume.
const STATE_SPACE: u64 = 400 * MIB;
const VALUE: usize = 1 << 10;

/// The rounds of each test. Raise it to measure the write outage.
const ROUNDS: u64 = 1;
/// Limit for the write outage on a machine that is busy with other tests.
const GAP_MAX: Duration = Duration::from_secs(10);
/// Time limit for the full disk to block the leader, and for another member to take over.
const REPLACED_WITHIN: Duration = Duration::from_secs(60);
/// Time limit for a member to rejoin the cluster after its disk has recovered.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The cluster counts as working once each of the other members has acknowledged this many more
/// writes.
const PROGRESS_WRITES: usize = 50;

/// A disk that the test can fill.
trait FillableDisk {
    /// The probes that must fail, the reason that they give, and the line in the log.
    const REPORT: (&[&str], &str, &str);
    fn fill(&self);
    fn release(&self);
}

impl FillableDisk for Space {
    // The member stays ready while its reserve lasts.
    const REPORT: (&[&str], &str, &str) =
        (&["/health"], "space left on device", "puts are refused");

    fn fill(&self) {
        Self::fill(self);
    }

    fn release(&self) {
        Self::release(self);
    }
}

/// Makes every write to the log fail with ENOSPC. On a disk that is really full, log writes would
/// still succeed, because the log reuses its segments.
impl FillableDisk for Faults {
    const REPORT: (&[&str], &str, &str) = (
        &["/readyz", "/health"],
        "space left on device",
        "disk writes stalled",
    );

    fn fill(&self) {
        self.arm(Fault::Write(libc::ENOSPC), "/member/wal/");
    }

    fn release(&self) {
        self.disarm();
    }
}

/// The leader can't append to its log. It still sends heartbeats, so the followers don't start an
/// election. The leader has to transfer leadership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_log_is_full_is_replaced() {
    let faults: Vec<Faults> = (0..3).map(|_| Faults::new()).collect();
    let mut cluster = plan().prepare();
    for (nth, faults) in faults.iter().enumerate() {
        cluster.set_environment(nth, faults.environment());
    }
    start(&mut cluster);
    full(&mut cluster, &faults).await;
    // A member with a full disk can also be stopped and restarted.
    let leader = cluster.wait_leader().await;
    let load = SteadyLoad::start(&cluster, "stopped", VALUE);
    load.leave(leader);
    faults[leader].fill();
    is_replaced(&cluster, leader).await;
    cluster.stop(leader);
    faults[leader].release();
    cluster.start(leader);
    rejoins(&cluster, load, Instant::now(), leader).await;
}

/// The leader can't flush its store. Unless it transferred leadership, it would keep accepting
/// commands from all members without applying any of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_state_is_full_is_replaced() {
    let (Some(spaces), Some(logs)) = (spaces(STATE_SPACE), spaces(STATE_SPACE)) else {
        return;
    };
    let mut cluster = plan().prepare();
    for (nth, (space, log)) in spaces.iter().zip(&logs).enumerate() {
        let wal = log.path().join("wal");
        cluster.set_environment(nth, vec![("ETCD_WAL_DIR".to_owned(), wal)]);
        cluster.place_data(nth, space.path());
    }
    start(&mut cluster);
    full(&mut cluster, &spaces).await;
}

/// An fdatasync of the leader's log hangs for several seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_sync_hangs_is_replaced() {
    let hangs = Duration::from_secs(8);
    let faults: Vec<Faults> = (0..3).map(|_| Faults::new()).collect();
    let mut cluster = plan().prepare();
    for (nth, faults) in faults.iter().enumerate() {
        cluster.set_environment(nth, faults.environment());
    }
    start(&mut cluster);
    let mut gaps = Vec::new();
    for round in 0..ROUNDS {
        let leader = cluster.wait_leader().await;
        let load = SteadyLoad::start(&cluster, &round.to_string(), VALUE);
        wait_for_writes(&load, leader).await;
        load.leave(leader);
        let from = Instant::now();
        faults[leader].arm(Fault::Slow(hangs), "/member/wal/");
        faults[leader].wait_hits(1).await;
        faults[leader].disarm();
        is_replaced(&cluster, leader).await;
        assert_serves_reads(&cluster, leader).await;
        tokio::time::sleep(hangs.saturating_sub(from.elapsed())).await;
        gaps.push(rejoins(&cluster, load, from, leader).await);
    }
    report("a sync that hangs", &gaps);
}

/// Fills the leader's disk in each round.
async fn full<D: FillableDisk>(cluster: &mut Cluster, disks: &[D]) {
    let mut gaps = Vec::new();
    for round in 0..ROUNDS {
        let leader = cluster.wait_leader().await;
        let load = SteadyLoad::start(cluster, &round.to_string(), VALUE);
        wait_for_writes(&load, leader).await;
        // Clients that get no response switch to another member.
        load.leave(leader);
        let from = Instant::now();
        disks[leader].fill();
        is_replaced(cluster, leader).await;
        wait_for_writes(&load, leader).await;
        assert_serves_reads(cluster, leader).await;
        assert_reports_reason(cluster, leader, D::REPORT);
        disks[leader].release();
        if let Some(line) = cluster.wait_disk_recovery(leader) {
            println!("round {round}: the member was restarted: {line}");
        }
        gaps.push(rejoins(cluster, load, from, leader).await);
        clear(cluster).await;
    }
    report("a full disk", &gaps);
}

fn plan() -> Plan {
    Plan::new(Kind::Sternpost, 3).flag("--snapshot-count=200")
}

fn start(cluster: &mut Cluster) {
    (0..cluster.size()).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
}

fn spaces(bytes: u64) -> Option<Vec<Space>> {
    let spaces: Result<Vec<Space>, String> = (0..3).map(|_| Space::create(bytes)).collect();
    match spaces {
        Ok(spaces) => Some(spaces),
        Err(why) => {
            sternpost_conformance::skip(&format!("no mounts here: {why}"));
            None
        }
    }
}

/// Waits until the other members have acknowledged more writes.
async fn wait_for_writes(load: &SteadyLoad, without: usize) {
    let others = (0..3).filter(|nth| *nth != without);
    let enough: Vec<(usize, usize)> = others
        .map(|nth| (nth, load.acked_through(nth) + PROGRESS_WRITES))
        .collect();
    wait::until_async("answers through the others", REPLACED_WITHIN, || async {
        let has = |(nth, enough): &(usize, usize)| load.acked_through(*nth) >= *enough;
        enough.iter().all(has).then_some(())
    })
    .await;
}

async fn is_replaced(cluster: &Cluster, old: usize) {
    let id = cluster.id(old).await;
    let other = (old + 1) % 3;
    wait::until_async("another leader", REPLACED_WITHIN, || async {
        let leader = cluster.status(other).await?.leader;
        (leader != 0 && leader != id).then_some(())
    })
    .await;
}

/// The member serves serializable reads, and its liveness probe succeeds.
async fn assert_serves_reads(cluster: &Cluster, nth: usize) {
    let request = pb::RangeRequest {
        key: "k".into(),
        serializable: true,
        ..Default::default()
    };
    let read = cluster.client(nth).kv.range(request).await;
    read.expect("a serializable read needs no disk");
    let alive = http::get(cluster.endpoint(nth), "/livez").expect("it answers");
    assert_eq!(alive.status, 200, "{}", alive.body);
}

/// The health checks and the log must report the full disk. The function doesn't look for a
/// leadership transfer, because on a busy machine the member may have lost the leadership before
/// its disk was full.
fn assert_reports_reason(
    cluster: &Cluster,
    nth: usize,
    (paths, reason, line): (&[&str], &str, &str),
) {
    for path in paths {
        wait::until("a probe that says why", REPLACED_WITHIN, || {
            let answer = http::get(cluster.endpoint(nth), path).expect("it answers");
            let says = answer.body.contains(reason);
            (answer.status == 503 && says).then_some(())
        });
    }
    wait::until("a line that says why", REPLACED_WITHIN, || {
        let log = cluster.member(nth).log_text();
        log.contains(line).then_some(())
    });
}

/// Waits until the member has rejoined the cluster. Then checks that all members have the same
/// data, and that no acknowledged write is lost. Returns the longest write outage on the other
/// members.
async fn rejoins(cluster: &Cluster, load: SteadyLoad, from: Instant, nth: usize) -> Duration {
    let gap = load.longest_gap(from, nth);
    wait::until_async("an answer through the member", REJOIN_TIMEOUT, || async {
        let request = pb::PutRequest {
            key: "back".into(),
            ..Default::default()
        };
        cluster.client(nth).kv.put(request).await.ok()
    })
    .await;
    cluster.wait_healthy(nth);
    let lost = load.lost(cluster, nth).await;
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    cluster.wait_equal().await;
    gap
}

/// Deletes all data to free space for the next round.
async fn clear(cluster: &Cluster) {
    let request = pb::DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let mut kv = cluster.client(cluster.wait_leader().await).kv;
    let deleted = kv.delete_range(request).await.expect("all is well");
    let revision = deleted.into_inner().header.expect("it has one").revision;
    let request = pb::CompactionRequest {
        revision,
        physical: true,
    };
    kv.compact(request).await.expect("all is well");
}

fn report(what: &str, gaps: &[Duration]) {
    let mut sorted = gaps.to_vec();
    sorted.sort_unstable();
    let longest = sorted.last().copied().unwrap_or_default();
    println!(
        "{what} under the leader, {} rounds: write outage: median {} ms, maximum {} ms",
        sorted.len(),
        sorted.get(sorted.len() / 2).map_or(0, Duration::as_millis),
        longest.as_millis(),
    );
    assert!(longest <= GAP_MAX, "{longest:?}");
}
