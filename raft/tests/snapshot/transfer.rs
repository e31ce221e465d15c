//! Tests a member that needs a snapshot: while it was stopped, the leader purged entries that the
//! member lacks.

use crate::{
    cluster::{Cluster, names},
    nodes::{NodeDir, compact, join, put, put_random, runtime, until},
};
use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use sternpost_raft::{ChangeItem, FeedItem, RaftNode};

/// The number of entries to write while the member is stopped. It is more than the log keeps, which
/// is one purge batch plus the entries retained for slow followers.
const AWAY_ENTRIES: usize = 1600;

/// Proposes puts of incompressible values in batches, and waits until all are applied.
async fn fill(node: &RaftNode, entries: usize, bytes: usize) {
    for batch in 0..entries.div_ceil(100) {
        let puts = (0..100).map(|number| {
            let seed = (batch * 100 + number) as u64;
            node.propose(put_random(&format!("key-{seed}"), bytes, seed))
        });
        for outcome in join(puts).await {
            outcome.unwrap();
        }
    }
}

/// Writes until `leader` has purged the entry with index `away`, which the stopped member lacks.
async fn purge_past(leader: &RaftNode, away: u64, bytes: usize) {
    fill(leader, AWAY_ENTRIES, bytes).await;
    let mut number = 0;
    while leader.log_range().start <= away {
        // Keep writing, so that the housekeeper (which flushes the store and purges the log) finds
        // new entries at each check.
        number += 1;
        leader
            .propose(put(&format!("more-{number}"), "value"))
            .await
            .unwrap();
    }
}

async fn first_leader(cluster: &Cluster) -> RaftNode {
    cluster.lead(1).await;
    cluster.node(1).clone()
}

/// Returns a three-member cluster in which member 3 needs a snapshot. Member 3 was stopped before
/// any entry was purged. Since then, the leader has purged the first entry that member 3 lacks.
async fn with_one_away(dir: &Path, value_bytes: usize) -> (Cluster, RaftNode, u64) {
    let mut cluster = Cluster::start(dir, 3);
    let leader = first_leader(&cluster).await;
    leader.propose(put("before", "value")).await.unwrap();
    cluster.caught_up(3, 1).await;
    let away = cluster.node(3).log_range().end;
    cluster.stop(3).await;
    purge_past(&leader, away, value_bytes).await;
    (cluster, leader, away)
}

#[test]
fn lagging_member_gets_two_snapshots_in_a_row_under_load() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let mut cluster = Cluster::start(dir.path(), 3);
        let leader = first_leader(&cluster).await;
        leader.propose(put("before", "value")).await.unwrap();
        for round in 1..=2 {
            cluster.caught_up(3, 1).await;
            let away = cluster.node(3).log_range().end;
            cluster.stop(3).await;
            purge_past(&leader, away, 512).await;
            let load = AtomicBool::new(true);
            let writes = async {
                let mut number = 0;
                while load.load(Ordering::Acquire) {
                    number += 1;
                    leader
                        .propose(put("under load", &number.to_string()))
                        .await
                        .unwrap();
                }
                number
            };
            let returns = async {
                cluster.open(3);
                cluster.caught_up(3, 1).await;
                load.store(false, Ordering::Release);
            };
            let (written, ()) = tokio::join!(writes, returns);
            cluster.caught_up(3, 1).await;
            let transfers = cluster.wire.transfers();
            assert_eq!(transfers.len(), round, "{transfers:?}");
            assert!(transfers.iter().all(|transfer| transfer.ended));
            assert!(written > 0);
            // The old store is removed once no reader holds it.
            let member = cluster.dir_of(3);
            let expected = [format!("state.{round}"), "wal".to_owned()];
            until(|| names(&member) == expected).await;
            until(|| names(&cluster.dir_of(1).join("outgoing")).is_empty()).await;
        }
        // An installed store survives a restart.
        cluster.stop(3).await;
        cluster.open(3);
        cluster.caught_up(3, 1).await;
        cluster.lead(3).await;
        let node = cluster.node(3);
        node.propose(compact(node.reads().view().revision() - 5))
            .await
            .unwrap();
        node.wait_compacted().await.unwrap();
        node.defragment().await.unwrap();
        cluster.caught_up(1, 3).await;
        cluster.stop_all().await;
    });
}

/// If the leader purged the entries that follow the snapshot, a member would need one snapshot
/// after another as long as there are writes. This transfer begins midway between two flushes.
#[test]
fn the_log_keeps_entries_after_a_snapshot_in_transfer() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let mut cluster = Cluster::new(dir.path(), 3);
        cluster.snapshot_entries = 2 * AWAY_ENTRIES as u64;
        (1..=3).for_each(|id| cluster.open(id));
        let leader = first_leader(&cluster).await;
        leader.propose(put("before", "value")).await.unwrap();
        cluster.caught_up(3, 1).await;
        cluster.stop(3).await;
        fill(&leader, 2 * AWAY_ENTRIES, 100).await;
        until(|| leader.log_range().start > AWAY_ENTRIES as u64).await;
        let flushed = leader.log_range().end;
        fill(&leader, AWAY_ENTRIES, 100).await;
        cluster.wire.holds.store(true, Ordering::Release);
        cluster.open(3);
        until(|| !cluster.wire.transfers().is_empty()).await;
        fill(&leader, 2 * AWAY_ENTRIES, 100).await;
        let purged = until(|| leader.log_range().start > flushed);
        let purged = tokio::time::timeout(Duration::from_secs(50), purged).await;
        purged.expect("the entries before the snapshot are purged");
        cluster.wire.holds.store(false, Ordering::Release);
        cluster.caught_up(3, 1).await;
        assert_eq!(cluster.wire.transfers().len(), 1);
        cluster.stop_all().await;
    });
}

#[test]
fn interrupted_transfer_is_resumed() {
    const CUT_BYTES: u64 = 3 << 20;
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (mut cluster, leader, _) = with_one_away(dir.path(), 4096).await;
        // Defragment now, so that RocksDB doesn't merge the files between the two transfers.
        leader.defragment().await.unwrap();
        cluster.wire.cut_after.store(CUT_BYTES, Ordering::Release);
        cluster.open(3);
        cluster.caught_up(3, 1).await;
        let transfers = cluster.wire.transfers();
        let [cut, resumed] = transfers.as_slice() else {
            panic!("{transfers:?}")
        };
        assert!(!cut.ended && cut.sent >= CUT_BYTES, "{cut:?}");
        assert!(resumed.ended);
        // Expect only part of the data to be reused. Some of the data that was sent before the
        // interruption may not have arrived, and the files may have changed a little.
        let spared = resumed.total() - resumed.sent;
        assert!(
            spared >= CUT_BYTES / 4,
            "only {spared} of {} bytes were reused",
            cut.sent
        );
        cluster.stop_all().await;
    });
}

#[test]
fn feed_readers_are_notified_of_an_installed_snapshot() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (mut cluster, leader, away) = with_one_away(dir.path(), 100).await;
        cluster.open(3);
        let node = cluster.node(3).clone();
        let (view, mut feed) = node.feed().subscribe();
        let mut changes = node.feed().changes();
        assert!(
            view.applied().unwrap().index < away,
            "the subscription must precede the installation"
        );
        let mut seen = view.revision();
        loop {
            match feed.next().await.unwrap() {
                FeedItem::Next(chunk) => seen = chunk.view.revision(),
                FeedItem::Lagged(view) => {
                    assert!(view.revision() > seen + AWAY_ENTRIES as i64 / 2);
                    seen = view.revision();
                    break;
                }
            }
        }
        while let ChangeItem::Next(_) = changes.next().await.unwrap() {}
        // After the installation, the feed (the stream of applied changes) resumes with the first
        // change after the snapshot.
        leader.propose(put("after", "value")).await.unwrap();
        let last = leader.reads().view().revision();
        while seen < last {
            let FeedItem::Next(chunk) = feed.next().await.unwrap() else {
                panic!("lagged again")
            };
            for revision in &chunk.revisions {
                assert_eq!(revision.revision, seen + 1);
                seen = revision.revision;
            }
        }
        // The view from before the installation can still be read from the old store.
        assert!(view.keys_total() <= 1);
        drop(view);
        drop(feed);
        let member = cluster.dir_of(3);
        until(|| names(&member) == ["state.1", "wal"]).await;
        cluster.stop_all().await;
    });
}

#[test]
fn a_receiver_that_restarts_during_a_transfer_catches_up() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (mut cluster, _, _) = with_one_away(dir.path(), 4096).await;
        cluster.open(3);
        let begun = || {
            let transfers = cluster.wire.transfers();
            transfers.first().is_some_and(|transfer| transfer.sent > 0)
        };
        while !begun() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster.stop(3).await;
        assert!(cluster.wire.transfers().len() == 1);
        cluster.open(3);
        cluster.caught_up(3, 1).await;
        cluster.stop_all().await;
    });
}

#[test]
fn member_that_never_ran_gets_a_snapshot() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let mut cluster = Cluster::new(dir.path(), 3);
        cluster.open(1);
        cluster.open(2);
        let leader = first_leader(&cluster).await;
        purge_past(&leader, 1, 100).await;
        cluster.open(3);
        cluster.caught_up(3, 1).await;
        assert_eq!(cluster.wire.transfers().len(), 1);
        cluster.stop_all().await;
    });
}

#[test]
fn next_leader_may_send_its_own_snapshot_after_an_interruption() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (mut cluster, leader, away) = with_one_away(dir.path(), 1024).await;
        while cluster.node(2).log_range().start <= away {
            leader.propose(put("more", "value")).await.unwrap();
        }
        cluster.wire.cut_after.store(256 << 10, Ordering::Release);
        cluster.open(3);
        while cluster.wire.cut_after.load(Ordering::Acquire) > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster.stop(1).await;
        cluster.lead(2).await;
        cluster.caught_up(3, 2).await;
        assert_eq!(cluster.wire.transfers().len(), 2);
        cluster.stop_all().await;
    });
}
