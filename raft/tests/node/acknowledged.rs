//! Tests of members whose data is older than what they have acknowledged. Each cluster has two
//! members: member 1 is real, and the test acts as member 2.

use crate::{
    fake_peer::FakePeer,
    nodes::{Faults, NodeDir, identity, leading, member, options, put},
};
use std::{
    path::Path,
    process::Command,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use sternpost_proto::internal::{self as pb, append_response::Outcome};
use sternpost_raft::{
    Bootstrap, NodeOptions, RaftNode,
    peer::{Caller, PeerError},
};
use tokio::time::{sleep, timeout};

/// A timeout so long that it only expires if the machine stalls.
const TIMEOUT: Duration = Duration::from_secs(60);

fn two(dir: &Path, other: &FakePeer, faults: &Arc<Faults>) -> NodeOptions {
    NodeOptions {
        bootstrap: Bootstrap::New {
            identity: identity(),
            members: vec![member(1), member(2)],
        },
        transport: Arc::new(other.clone()),
        observer: faults.clone(),
        ..options(dir)
    }
}

/// Without the backoff, the leader would send the same entries again at once, in a busy loop.
#[tokio::test]
async fn leader_backs_off_from_a_follower_that_lost_acknowledged_entries() {
    let (dir, other) = (NodeDir::new(), FakePeer::default());
    let faults = Arc::new(Faults::default());
    other.0.grants_votes.store(true, Ordering::Relaxed);
    let node = leading(two(dir.path(), &other, &faults)).await;
    node.propose(put("a", "1")).await.unwrap();
    other.0.has_lost_log.store(true, Ordering::Relaxed);
    let waiting = tokio::spawn(node.propose(put("b", "2")));
    let before = other.0.appends.load(Ordering::Relaxed);
    sleep(Duration::from_secs(2)).await;
    let sent = other.0.appends.load(Ordering::Relaxed) - before;
    assert!(sent < 20, "entries were sent {sent} times in two seconds");
    // Simulate that the follower's data has been restored.
    other.0.has_lost_log.store(false, Ordering::Relaxed);
    node.leadership().wait_for(|now| now.leads).await.unwrap();
    timeout(TIMEOUT, node.propose(put("c", "3")))
        .await
        .expect("the follower accepts entries again")
        .unwrap();
    let _ = waiting.await.unwrap();
    assert!(faults.texts().is_empty(), "{:?}", faults.texts());
    node.shutdown().await;
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// Makes the node a follower of member 2 in its first term, with entries up to `upto`.
async fn follow(node: &RaftNode, upto: u64) {
    let caller = Caller::new(identity().cluster_id, 2, 1);
    let range = node.log_range();
    let id = |term, index| Some(pb::LogId { term, index });
    let entries = (range.end..=upto).map(|index| pb::LogEntry {
        log_id: id(1, index),
        payload: Some(pb::log_entry::Payload::Blank(pb::Blank::default())),
    });
    let request = pb::AppendRequest {
        vote: Some(pb::Vote {
            term: 1,
            node_id: 2,
            committed: true,
        }),
        previous: id(u64::from(range.end > 1), range.end - 1),
        entries: entries.collect(),
        ..Default::default()
    };
    let answer = node.endpoint().append_one(&caller, request).await.unwrap();
    let matched = pb::Matched {
        log_id: id(1, upto),
    };
    assert_eq!(answer.outcome, Some(Outcome::Matched(matched)));
}

async fn request_vote(node: &RaftNode) -> Result<pb::VoteResponse, PeerError> {
    let caller = Caller::new(identity().cluster_id, 2, 1);
    let request = pb::VoteRequest {
        vote: Some(pb::Vote {
            term: 9,
            node_id: 2,
            committed: false,
        }),
        last: Some(pb::LogId { term: 1, index: 5 }),
        ..Default::default()
    };
    node.endpoint().vote(&caller, request).await
}

/// Shuts the node down and drops this handle. The store is closed only when all handles of the node
/// are dropped.
async fn end(node: RaftNode) {
    node.shutdown().await;
}

/// The member stops when it learns that it had acknowledged more than its log contains. It then
/// gives no vote until the newer data is restored.
#[tokio::test]
async fn a_voter_on_an_older_copy_of_its_data_gives_no_vote() {
    let (dir, other) = (NodeDir::new(), FakePeer::default());
    let (data, old, new) = (
        dir.path().join("data"),
        dir.path().join("old"),
        dir.path().join("new"),
    );
    let faults = Arc::new(Faults::default());
    let node = RaftNode::open(two(&data, &other, &faults)).unwrap();
    follow(&node, 5).await;
    end(node).await;
    copy(&data, &old);
    let node = RaftNode::open(two(&data, &other, &faults)).unwrap();
    follow(&node, 6).await;
    end(node).await;
    std::fs::rename(&data, &new).unwrap();
    copy(&old, &data);
    *other.0.last_ack.lock() = Some(pb::Acknowledged {
        term: 1,
        last: Some(pb::LogId { term: 1, index: 6 }),
    });
    let node = RaftNode::open(two(&data, &other, &faults)).unwrap();
    request_vote(&node).await.unwrap_err();
    let ended = async {
        while faults.texts().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, ended)
        .await
        .expect("the member reports a fatal error");
    let found = faults.texts();
    assert!(found[0].contains("holds an older copy"), "{found:?}");
    assert!(found[0].contains(data.to_str().unwrap()), "{found:?}");
    end(node).await;

    *other.0.last_ack.lock() = None;
    let options = two(&data, &other, &faults);
    let longer_than_the_usual_wait = options.election_timeout;
    let node = RaftNode::open(options).unwrap();
    let vote = timeout(longer_than_the_usual_wait, request_vote(&node)).await;
    vote.expect_err("the member waits for the other voter");
    end(node).await;
    copy(&new.join("wal"), &data);
    copy(&new.join("db"), &data);
    let node = RaftNode::open(two(&data, &other, &faults)).unwrap();
    assert!(request_vote(&node).await.is_ok());
    end(node).await;
    assert_eq!(faults.texts().len(), 1);
}

/// The member may have voted in that term before it lost data. openraft's lease for the last
/// leader, which begins anew at a start, must not keep it from recording the vote.
#[tokio::test]
async fn a_restarted_follower_adopts_the_newest_vote_of_the_others() {
    let (dir, other) = (NodeDir::new(), FakePeer::default());
    let options = || NodeOptions {
        election_timeout: TIMEOUT,
        ..two(dir.path(), &other, &Arc::default())
    };
    *other.0.last_ack.lock() = Some(pb::Acknowledged::default());
    let node = RaftNode::open(options()).unwrap();
    request_vote(&node).await.unwrap();
    let vote = |term, node_id, committed| {
        Some(pb::Vote {
            term,
            node_id,
            committed,
        })
    };
    let heartbeat = pb::AppendRequest {
        vote: vote(9, 2, true),
        ..Default::default()
    };
    let leader = Caller::new(identity().cluster_id, 2, 1);
    node.endpoint()
        .append_one(&leader, heartbeat)
        .await
        .unwrap();
    end(node).await;
    *other.0.vote.lock() = vote(12, 3, false);
    let node = RaftNode::open(options()).unwrap();
    assert_eq!(request_vote(&node).await.unwrap().vote, vote(12, 3, false));
    end(node).await;
}
