//! Tests how a member starts after a crash at each step of a snapshot installation.

use crate::cluster::names;
use crate::nodes::{self, NodeDir, leading, member, options, put, runtime};
use openraft::storage::RaftLogStorage as _;
use std::{
    fs,
    path::{Path, PathBuf},
};
use sternpost_raft::{
    Bootstrap, Identity, LogStore, NodeOptions, OpenError, RaftNode, Stores, WalOptions,
    types::Vote, wal::SEGMENT_BYTES,
};
use sternpost_storage::{StateMachine, StorageOptions, snapshot};

/// The number of entries on the member that sends the snapshot.
const AHEAD: i64 = 40;
/// The number of entries on the member that receives the snapshot.
const BEHIND: i64 = 10;

fn store(dir: &Path) -> StorageOptions {
    StorageOptions {
        block_cache_bytes: 8 << 20,
        ..StorageOptions::at(dir)
    }
}

/// Starts a single-member cluster under `dir`, puts `puts` keys, and stops the member.
async fn filled(dir: &Path, puts: i64) -> NodeOptions {
    let options = NodeOptions {
        storage: store(&dir.join("db")),
        ..options(dir)
    };
    let node = leading(options.clone()).await;
    for number in 0..puts {
        node.propose(put(&format!("key-{number}"), "value"))
            .await
            .unwrap();
    }
    node.shutdown().await;
    options
}

/// Creates a member that is behind. Its `incoming` directory contains the state of a member that is
/// ahead, already verified and marked for installation.
async fn prepared(dir: &Path) -> (NodeOptions, PathBuf) {
    let ahead = filled(&dir.join("ahead"), AHEAD).await;
    let behind = filled(&dir.join("behind"), BEHIND).await;
    let incoming = dir.join("behind/incoming");
    let machine = StateMachine::open(&ahead.storage).unwrap();
    let copy = machine.flusher().checkpoint(&incoming).unwrap();
    snapshot::prepare(&incoming, &copy.state).unwrap();
    (behind, incoming)
}

/// Records a vote for the leader of `term`. A member saves such a vote before it accepts a
/// snapshot.
async fn vote_in(options: &NodeOptions, term: u64) {
    let wal = WalOptions {
        dir: options.wal_dir.clone(),
        segment_bytes: SEGMENT_BYTES,
        identity: None,
        unsafe_no_fsync: false,
    };
    let (mut log, _) = LogStore::open(&wal, options.observer.clone()).unwrap();
    log.save_vote(&Vote::new_committed(term, 2)).await.unwrap();
    log.close();
}

/// Opens the member. Checks that it has `keys` keys, accepts writes, and can be restarted.
async fn assert_usable(options: &NodeOptions, keys: i64) {
    for round in 0..2 {
        let node = leading(options.clone()).await;
        assert_eq!(node.reads().view().keys_total(), keys + round);
        node.propose(put(&format!("round-{round}"), "value"))
            .await
            .unwrap();
        node.shutdown().await;
    }
}

#[test]
fn a_crash_before_the_rename_keeps_the_old_state() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (options, incoming) = prepared(dir.path()).await;
        // An incomplete copy is ignored, too.
        fs::remove_file(incoming.join("CURRENT")).unwrap();
        fs::create_dir_all(dir.path().join("behind/outgoing/0")).unwrap();
        assert_usable(&options, BEHIND).await;
        assert_eq!(names(&dir.path().join("behind")), ["db", "wal"]);
    });
}

#[test]
fn a_crash_after_the_rename_continues_from_the_new_state() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (options, incoming) = prepared(dir.path()).await;
        fs::rename(&incoming, dir.path().join("behind/db.1")).unwrap();
        assert_usable(&options, AHEAD).await;
        assert_eq!(names(&dir.path().join("behind")), ["db.1", "wal"]);
        let stores = Stores::new(&options.storage.path);
        assert_eq!(stores.newest().unwrap(), dir.path().join("behind/db.1"));
    });
}

#[test]
fn a_crash_while_the_old_store_is_removed_is_harmless() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (options, incoming) = prepared(dir.path()).await;
        fs::rename(&incoming, dir.path().join("behind/db.1")).unwrap();
        fs::remove_file(dir.path().join("behind/db/CURRENT")).unwrap();
        assert_usable(&options, AHEAD).await;
        assert_eq!(names(&dir.path().join("behind")), ["db.1", "wal"]);
    });
}

#[test]
fn a_log_that_contradicts_the_installed_state_is_discarded() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        // The member's log has more entries than the installed snapshot covers, but they are from
        // an older term, so they are not the committed entries.
        let ahead = dir.path().join("ahead");
        filled(&ahead, 3).await;
        filled(&ahead, 3).await;
        let ahead = filled(&ahead, 3).await;
        let behind = filled(&dir.path().join("behind"), AHEAD).await;
        vote_in(&behind, 3).await;
        let placed = dir.path().join("behind/db.1");
        let machine = StateMachine::open(&ahead.storage).unwrap();
        let copy = machine.flusher().checkpoint(&placed).unwrap();
        snapshot::prepare(&placed, &copy.state).unwrap();
        assert!(copy.state.applied.term > 1);
        assert_usable(&behind, 3).await;
    });
}

#[test]
fn a_log_that_ends_too_early_is_refused_without_the_mark() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (options, incoming) = prepared(dir.path()).await;
        fs::remove_dir_all(&incoming).unwrap();
        // Give the member the newer store, but without the mark that identifies an installed
        // snapshot.
        fs::remove_dir_all(&options.storage.path).unwrap();
        fs::rename(dir.path().join("ahead/db"), &options.storage.path).unwrap();
        let Err(OpenError::Mismatch(text)) = RaftNode::open(options).map(drop) else {
            panic!("the member must refuse to start")
        };
        assert!(text.contains("the log has been replaced"), "{text}");
    });
}

#[test]
fn a_log_lost_after_an_installation_prevents_the_start() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (options, incoming) = prepared(dir.path()).await;
        fs::rename(&incoming, dir.path().join("behind/db.1")).unwrap();
        assert_usable(&options, AHEAD).await;
        fs::remove_dir_all(&options.wal_dir).unwrap();
        let other = NodeOptions {
            bootstrap: Bootstrap::New {
                identity: Identity {
                    member_id: 1,
                    cluster_id: nodes::identity().cluster_id,
                },
                members: vec![member(1)],
            },
            ..options
        };
        let refused = RaftNode::open(other).map(drop);
        assert!(matches!(refused, Err(OpenError::Mismatch(_))));
    });
}
