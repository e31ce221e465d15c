//! Tests a member that receives entries more slowly than the leader appends them.

use crate::{
    cluster::Cluster,
    nodes::{NodeDir, join, put, put_random, runtime, until},
};
use std::{
    path::Path,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

/// How long the test keeps writing while it waits for the leader to start sending a snapshot.
/// Writing a fixed number of entries would not work: the leader switches to a snapshot after a few
/// slow requests, and the number of entries written by then depends on the machine's speed.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// Proposals in flight at the same time.
const BATCH: usize = 3_500;

/// How long the test delays each append request (about a thousand entries) to the slow member. The
/// delay is below the request timeout, but long enough to make the member fall behind.
const APPEND_DELAY_MS: u64 = 2_000;

/// The number of large values to write. While the leader sends a snapshot, it retains only a
/// limited amount of log. These values exceed the limit that applies to a small snapshot.
const LARGE_VALUES: u64 = 1_400;
const LARGE_BYTES: usize = 64 << 10;

#[test]
fn a_member_that_takes_entries_too_slowly_gets_a_snapshot() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let cluster = Cluster::start(dir.path(), 3);
        cluster.lead(1).await;
        let leader = cluster.node(1).clone();
        leader.propose(put("before", "value")).await.unwrap();
        cluster.caught_up(3, 1).await;
        let slow = cluster.node(3).log_range().end;
        cluster
            .wire
            .append_delay_ms
            .store(APPEND_DELAY_MS, Ordering::Release);
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        while cluster.wire.transfers().is_empty() {
            assert!(Instant::now() < deadline, "no snapshot was sent");
            let puts = (0..BATCH).map(|key| leader.propose(put(&key.to_string(), "value")));
            for outcome in join(puts).await {
                outcome.unwrap();
            }
            println!("the log has the entries {:?}", leader.log_range());
        }
        assert!(leader.log_range().start > slow);
        cluster.wire.append_delay_ms.store(0, Ordering::Release);
        cluster.caught_up(3, 1).await;
        cluster.stop_all().await;
    });
}

/// Starts a cluster whose transfer to member 3 is held until the log after the snapshot is purged.
async fn with_outdated_transfer(dir: &Path) -> Cluster {
    let mut cluster = Cluster::start(dir, 3);
    cluster.lead(1).await;
    let leader = cluster.node(1).clone();
    leader.propose(put("before", "value")).await.unwrap();
    cluster.caught_up(3, 1).await;
    let away = cluster.node(3).log_range().end;
    cluster.stop(3).await;
    while leader.log_range().start <= away {
        let puts = (0..BATCH).map(|key| leader.propose(put(&key.to_string(), "value")));
        join(puts).await;
    }
    cluster.wire.holds.store(true, Ordering::Release);
    cluster.open(3);
    until(|| !cluster.wire.transfers().is_empty()).await;
    let sent = cluster.wire.transfers()[0].last;
    for seed in 0..LARGE_VALUES {
        let key = (seed % 100).to_string();
        leader
            .propose(put_random(&key, LARGE_BYTES, seed))
            .await
            .unwrap();
    }
    until(|| leader.log_range().start > sent + 1).await;
    cluster
}

/// Once the entries after the snapshot are purged, installing the snapshot would be useless: the
/// member would need another one at once.
#[test]
fn a_transfer_is_abandoned_if_the_entries_after_the_snapshot_are_purged() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let cluster = with_outdated_transfer(dir.path()).await;
        cluster.wire.holds.store(false, Ordering::Release);
        cluster.caught_up(3, 1).await;
        let transfers = cluster.wire.transfers();
        let ended: Vec<bool> = transfers.iter().map(|transfer| transfer.ended).collect();
        assert_eq!(ended, [false, true]);
        cluster.stop_all().await;
    });
}

/// Writes can outrun every transfer, but only while they are committed without the receiver.
#[test]
fn a_member_that_writes_have_outrun_catches_up_once_the_quorum_needs_it() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let mut cluster = with_outdated_transfer(dir.path()).await;
        cluster.stop(2).await;
        cluster.wire.holds.store(false, Ordering::Release);
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        loop {
            let leader = cluster.node(cluster.leader().await);
            let puts =
                (0..LARGE_VALUES).map(|seed| leader.propose(put_random("key", LARGE_BYTES, seed)));
            if join(puts).await.iter().any(Result::is_ok) {
                break;
            }
            assert!(Instant::now() < deadline, "no write was committed");
        }
        cluster.caught_up(3, 1).await;
        cluster.stop_all().await;
    });
}
