//! Tests a leader whose followers are silent or late. Member 1 is real, and the test acts as the
//! others.

use crate::{
    fake_peer::FakePeer,
    nodes::{NodeDir, identity, leading, member, options, put, value_of},
};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::{
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_proto::internal as pb;
use sternpost_raft::{Bootstrap, MembershipChange, NodeOptions, RaftNode, peer::Caller};
use tokio::time::{sleep, timeout};

/// Half of it is enough for a busy machine.
const ELECTION: Duration = Duration::from_secs(3);

async fn leader_of_three(dir: &Path, others: &FakePeer) -> RaftNode {
    *others.0.last_ack.lock() = Some(pb::Acknowledged::default());
    others.0.grants_votes.store(true, Relaxed);
    leading(NodeOptions {
        bootstrap: Bootstrap::New {
            identity: identity(),
            members: [1, 2, 3].map(member).into(),
        },
        election_timeout: ELECTION,
        transport: Arc::new(others.clone()),
        ..options(dir)
    })
    .await
}

#[tokio::test]
async fn a_new_voter_votes_at_once_only_if_the_others_can_commit_without_it() {
    for (silent, is_joining) in [(vec![4], false), (vec![3, 4], true)] {
        let (dir, others) = (NodeDir::new(), FakePeer::default());
        *others.0.silent.lock() = silent;
        let node = leader_of_three(dir.path(), &others).await;
        let added = node.change_membership(MembershipChange::Add {
            id: 4,
            peer_urls: member(4).peer_urls,
            learners_max: None,
        });
        timeout(10 * ELECTION, added).await.unwrap().unwrap();
        assert_eq!(node.reads().view().members()[3].1.is_joining, is_joining);
        node.propose(put("key", "value")).await.unwrap();
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_forwarded_proposal_waits_while_the_lease_has_lapsed() {
    let (dir, others) = (NodeDir::new(), FakePeer::default());
    let node = leader_of_three(dir.path(), &others).await;
    let (term, mut command) = (node.term(), put("key", "value"));
    let header = command.header.get_or_insert_default();
    (header.id, header.proposed_in_term) = (7, term);
    let proposals = vec![pb::ForwardedProposal {
        id: 7,
        command: command.encode_to_vec().into(),
    }];
    let batches = stream::iter([Ok(pb::ForwardedProposals { term, proposals })]);
    let caller = Caller::new(identity().cluster_id, 2, 1);
    let mut refusals = node.endpoint().propose(&caller, batches.boxed()).unwrap();

    let is_confirmed = || {
        let mut followers = node.progress().members.into_values();
        followers.any(|it| it.heard_ago.is_some_and(|ago| ago < ELECTION))
    };
    while !is_confirmed() {
        sleep(ELECTION / 100).await;
    }
    let unanswered = others.0.heartbeats.write().await;
    while is_confirmed() {
        sleep(ELECTION / 100).await;
    }
    timeout(ELECTION / 20, refusals.next()).await.unwrap_err();
    drop(unanswered);
    assert_eq!(refusals.next().await, None);
    assert_eq!(value_of(&node, "key").as_deref(), Some("value"));
    node.shutdown().await;
}
