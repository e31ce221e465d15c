//! A follower keeps the hold that its leader names, although its own election timeout is shorter.
//! Member 1 is real, and the test acts as the others.

use crate::{
    fake_peer::FakePeer,
    nodes::{NodeDir, identity, member, options, until},
};
use std::{
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_proto::internal as pb;
use sternpost_raft::{Bootstrap, NodeOptions, RaftNode, peer::Caller};
use tokio::time::{Instant, sleep};

const HOLD: Duration = Duration::from_secs(1);
const ELECTION: Duration = Duration::from_millis(200);
const TERM: u64 = 5;

fn caller(from: u64) -> Caller {
    Caller::new(identity().cluster_id, from, 1)
}

fn vote(term: u64, node_id: u64, committed: bool) -> Option<pb::Vote> {
    Some(pb::Vote {
        term,
        node_id,
        committed,
    })
}

/// A follower of member 2, and a time before its last heartbeat.
async fn follower(dir: &Path, others: &FakePeer) -> (RaftNode, Instant) {
    *others.0.last_ack.lock() = Some(pb::Acknowledged::default());
    let options = NodeOptions {
        bootstrap: Bootstrap::New {
            identity: identity(),
            members: [1, 2, 3].map(member).into(),
        },
        heartbeat_interval: ELECTION / 10,
        election_timeout: ELECTION,
        transport: Arc::new(others.clone()),
        ..options(dir)
    };
    let (node, sent) = (RaftNode::open(options).unwrap(), Instant::now());
    let heartbeat = pb::AppendRequest {
        vote: vote(TERM, 2, true),
        hold: Some(pb::Hold {
            micros: HOLD.as_micros() as u32,
            leader_started_unix_nanos: 1,
        }),
        ..Default::default()
    };
    node.endpoint()
        .append_one(&caller(2), heartbeat)
        .await
        .unwrap();
    (node, sent)
}

#[tokio::test]
async fn no_vote_is_granted_within_the_hold() {
    for is_early in [false, true] {
        let dir = NodeDir::new();
        let (node, sent) = follower(dir.path(), &FakePeer::default()).await;
        let request = pb::VoteRequest {
            vote: vote(TERM + 1, 3, false),
            last: Some(pb::LogId {
                term: TERM,
                index: 9,
            }),
            is_early,
            ..Default::default()
        };
        while !node
            .endpoint()
            .vote(&caller(3), request)
            .await
            .unwrap()
            .granted
        {
            assert!(!is_early, "an early vote waits instead");
            sleep(ELECTION / 10).await;
        }
        assert!(sent.elapsed() >= HOLD, "early: {is_early}");
        node.shutdown().await;
    }
}

#[tokio::test]
async fn no_campaign_begins_within_the_hold() {
    let (dir, others) = (NodeDir::new(), FakePeer::default());
    let (node, sent) = follower(dir.path(), &others).await;
    others.0.grants_votes.store(true, Relaxed);
    until(|| node.term() > TERM).await;
    assert!(sent.elapsed() >= HOLD);
    node.shutdown().await;
}
