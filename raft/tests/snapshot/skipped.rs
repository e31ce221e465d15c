//! Tests a snapshot that the member doesn't install, because its log already contains all entries
//! that the snapshot covers.

use crate::{
    forgetful::FaultyFiles,
    hostile::{caller, leader},
    nodes::{self, member},
};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use sternpost_proto::internal::{
    self as pb, SnapshotUpload, log_entry::Payload, snapshot_progress::Step, snapshot_upload::Part,
};
use sternpost_raft::{
    Bootstrap, NodeOptions, RaftNode,
    testing::turns::{self, ApplyTurns, LogTurns, SimSetup},
};
use sternpost_storage::testing::MemoryDisk;
use tokio::time::sleep;

const TERM: u64 = 9;
const TURN: Duration = Duration::from_millis(1);

async fn write(log: LogTurns, may: Arc<AtomicBool>) {
    loop {
        // Mark the disk as slow to disable inline writes, so that only this task writes the log.
        log.log().set_quick(false);
        sleep(TURN).await;
        if may.load(Ordering::Relaxed) && !log.turn() {
            return;
        }
    }
}

async fn apply(mut turns: ApplyTurns) {
    while turns.turn() {
        sleep(TURN).await;
    }
}

/// Opens one member of a new two-member cluster. Its log is only written while `may_write` is set.
async fn open(may_write: &Arc<AtomicBool>) -> (RaftNode, LogTurns) {
    let options = NodeOptions {
        bootstrap: Bootstrap::New {
            identity: nodes::identity(),
            members: vec![member(1), member(2)],
        },
        ..nodes::options("memory".as_ref())
    };
    let ground = SimSetup {
        files: Arc::new(FaultyFiles::default()),
        segment_bytes: 1 << 16,
        machine: MemoryDisk::default().open().unwrap(),
        purge_entries_min: 1000,
    };
    let parts = turns::open(options, ground).unwrap();
    tokio::spawn(write(parts.log.clone(), may_write.clone()));
    tokio::spawn(apply(parts.apply));
    // Keeps the housekeeper and the stop handle alive as long as the node runs.
    let (housekeeper, stop) = (parts.housekeeper, parts.stop);
    tokio::spawn(async move {
        let _kept = (housekeeper, stop);
        std::future::pending::<()>().await;
    });
    (parts.opening.opened().await.unwrap(), parts.log)
}

fn id(term: u64, index: u64) -> Option<pb::LogId> {
    Some(pb::LogId { term, index })
}

/// A request that appends one entry and also marks it as committed.
fn append(previous: Option<pb::LogId>, index: u64) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(leader(TERM)),
        previous,
        committed: id(TERM, index),
        entries: vec![pb::LogEntry {
            log_id: id(TERM, index),
            payload: Some(Payload::Blank(pb::Blank::default())),
        }],
        ..Default::default()
    }
}

fn offer(index: u64) -> SnapshotUpload {
    let membership = pb::StoredMembership {
        log_id: id(0, 0),
        membership: Some(pb::Membership {
            configs: vec![pb::VoterSet { ids: vec![1, 2] }],
            nodes: vec![member(1), member(2)],
        }),
    };
    let offer = pb::SnapshotOffer {
        vote: Some(leader(TERM)),
        last: id(TERM, index),
        membership: membership.encode_to_vec().into(),
        files: vec![pb::SnapshotFile {
            name: "ROWS".into(),
            bytes: 1,
        }],
        ..Default::default()
    };
    SnapshotUpload {
        part: Some(Part::Offer(offer)),
    }
}

/// The leader takes the response to the snapshot as proof that the member would still have all
/// entries after a power cut.
#[test]
fn an_unneeded_snapshot_is_acknowledged_only_once_the_log_is_durable() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let may_write = Arc::new(AtomicBool::new(true));
        let (node, log) = open(&may_write).await;
        let endpoint = node.endpoint().clone();
        let first = endpoint.append_one(&caller(), append(id(0, 0), 1)).await;
        first.unwrap();

        // The second entry is in the log, but not on the disk.
        may_write.store(false, Ordering::Relaxed);
        let second = {
            let endpoint = endpoint.clone();
            tokio::spawn(
                async move { endpoint.append_one(&caller(), append(id(TERM, 1), 2)).await },
            )
        };
        // Let the other tasks run until they block: tokio's paused clock advances only when no task
        // is ready.
        sleep(10 * TURN).await;
        assert_eq!(log.log().range().end, 3);
        assert_eq!(log.log().durable().index(), Some(1));
        let uploads = stream::iter([Ok(offer(2))])
            .chain(stream::pending())
            .boxed();
        let mut steps = endpoint.snapshot(&caller(), uploads).unwrap();
        tokio::spawn(async move {
            sleep(100 * TURN).await;
            may_write.store(true, Ordering::Relaxed);
        });
        let Some(Step::Done(done)) = steps.next().await.unwrap().unwrap().step else {
            panic!("the member asked for the snapshot's files")
        };
        assert_eq!(done.vote, Some(leader(TERM)));
        assert_eq!(log.log().durable().index(), Some(2));
        second.await.unwrap().unwrap();
    });
}
