//! Tests the read index that a new leader gives to a follower. Member 1 is real, and the test acts as
//! members 2 and 3.

use crate::{
    fake_peer::FakePeer,
    nodes::{NodeDir, identity, member, options, put, until, value_of},
};
use prost::Message as _;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_proto::internal::{self as pb, log_entry::Payload};
use sternpost_raft::{Bootstrap, NodeOptions, RaftNode, peer::Caller};
use tokio::time::timeout;

/// A timeout so long that it only expires if the machine stalls.
const TIMEOUT: Duration = Duration::from_secs(60);
const OLD_LEADER: u64 = 2;
const FOLLOWER: u64 = 3;
/// The last entry that the old leader has committed and acknowledged to a client.
const ACKNOWLEDGED: u64 = 2;

fn caller(from: u64) -> Caller {
    Caller::new(identity().cluster_id, from, 1)
}

fn leader(node_id: u64, term: u64) -> Option<pb::Vote> {
    Some(pb::Vote {
        term,
        node_id,
        committed: true,
    })
}

/// The old leader replicates two puts, and hands over before it reports the commit of the second.
async fn hand_over(node: &RaftNode, others: &FakePeer) {
    let id = |term, index| Some(pb::LogId { term, index });
    let entry = |index, value| pb::LogEntry {
        log_id: id(1, index),
        payload: Some(Payload::Command(put("key", value).encode_to_vec().into())),
    };
    let append = pb::AppendRequest {
        vote: leader(OLD_LEADER, 1),
        previous: id(0, 0),
        committed: id(1, 1),
        entries: vec![entry(1, "stale"), entry(ACKNOWLEDGED, "acknowledged")],
        ..Default::default()
    };
    let (endpoint, caller) = (node.endpoint(), caller(OLD_LEADER));
    endpoint.append_one(&caller, append).await.unwrap();
    until(|| value_of(node, "key").is_some()).await;
    others.0.grants_votes.store(true, Relaxed);
    let transfer = pb::TransferLeaderRequest {
        from: leader(OLD_LEADER, 1),
        to: 1,
        last: id(1, ACKNOWLEDGED),
        is_automatic: true,
    };
    let answer = endpoint.transfer_leader(&caller, transfer).await.unwrap();
    assert_eq!(answer.refusal, None);
}

/// Ends the term first, because a leader would wait for a successor.
async fn stop(node: &RaftNode) {
    let heartbeat = pb::AppendRequest {
        vote: leader(OLD_LEADER, 3),
        ..Default::default()
    };
    let (endpoint, caller) = (node.endpoint(), caller(OLD_LEADER));
    endpoint.append_one(&caller, heartbeat).await.unwrap();
    until(|| node.term() == 3).await;
    node.shutdown().await;
}

/// Until it commits an entry of its own term, a leader's commit index may lack acknowledged writes.
#[tokio::test]
async fn a_leader_that_has_not_committed_yet_gives_no_stale_read_index() {
    let (dir, others) = (NodeDir::new(), FakePeer::default());
    *others.0.last_ack.lock() = Some(pb::Acknowledged::default());
    others.0.is_log_stalled.store(true, Relaxed);
    let node = RaftNode::open(NodeOptions {
        bootstrap: Bootstrap::New {
            identity: identity(),
            members: [1, OLD_LEADER, FOLLOWER].map(member).into(),
        },
        // No timer begins or ends a term during the test.
        election_timeout: 10 * TIMEOUT,
        transport: Arc::new(others.clone()),
        ..options(dir.path())
    })
    .unwrap();
    let asked = timeout(TIMEOUT, async {
        hand_over(&node, &others).await;
        until(|| others.0.appends.load(Relaxed) > 0).await;
        let (endpoint, caller) = (node.endpoint(), caller(FOLLOWER));
        let ask = |vote| endpoint.read_index(&caller, pb::ReadIndexRequest { vote });
        // A request may also carry the vote for the old leader.
        [ask(leader(1, 2)).await, ask(leader(OLD_LEADER, 1)).await]
    });
    let answers = asked.await;
    let applied = value_of(&node, "key");
    stop(&node).await;
    assert_eq!(applied.unwrap(), "stale", "nothing more was committed");
    for answer in answers.unwrap() {
        let read = answer.unwrap().read.expect("a quorum confirms");
        assert!(read.index >= ACKNOWLEDGED, "{read:?}");
    }
}
