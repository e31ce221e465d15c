//! Tests how long a leader's decisions (such as lease expiries) and promises (such as lease
//! renewals) stay valid.

use crate::harness::{CLUSTER, Cluster, ELECTION, grant, put, value_of};
use crate::nodes::until;
use std::time::Duration;
use sternpost_proto::internal as pb;
use sternpost_raft::{MembershipChange, ProposeError, peer::Caller};
use sternpost_storage::Rejection;
use tokio::time::{sleep, timeout};

/// A timeout so long that it only expires if the machine stalls.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of reads sent to a member that must not answer yet, and the timeout of each read.
const EARLY_READS: u32 = 20;
const EARLY_READ: Duration = Duration::from_millis(20);

async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, what)
        .await
        .expect("the step finishes in time")
}

/// A leader's decisions about leases are valid only in its own term. If a late decision were
/// forwarded to the next leader, it could shorten or end a lease that the next leader has renewed.
#[tokio::test]
async fn a_proposal_bound_to_an_earlier_term_is_rejected() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let leader = with_timeout(cluster.leader()).await;
    let (node, term) = (cluster.node(leader), cluster.node(leader).term());
    let decided = || {
        let mut command = put(leader, "key", "decided");
        command.header.as_mut().unwrap().proposed_in_term = term;
        command
    };
    with_timeout(node.propose(decided())).await.unwrap();
    with_timeout(node.transfer_leader(cluster.follower(leader)))
        .await
        .unwrap();
    let late = with_timeout(node.propose(decided())).await;
    let stale = ProposeError::Rejected(Rejection::StaleProposal);
    assert_eq!(late.map(|applied| applied.mark), Err(stale));
    with_timeout(node.propose(put(leader, "other", "v")))
        .await
        .unwrap();
    let version = value_of(node, "key").map(|(_, version)| version);
    assert_eq!(version, Some(1));
    cluster.stop_all().await;
}

/// A leader may make promises, such as lease renewals, within the hold that a quorum has
/// granted. That period must end before another leader is elected.
#[tokio::test]
async fn an_isolated_leader_is_unconfirmed_once_its_successor_is_elected() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let leader = with_timeout(cluster.leader()).await;
    let node = cluster.node(leader);
    with_timeout(node.propose(put(leader, "key", "v")))
        .await
        .unwrap();
    let term = node.term();
    assert!(with_timeout(node.confirm_hold(term)).await);
    cluster.links.isolate(leader);
    let next = with_timeout(cluster.leader_other_than(leader)).await;
    assert!(!node.is_within_hold(term));
    let next = cluster.node(next);
    assert!(with_timeout(next.confirm_hold(next.term())).await);
    cluster.links.heal();
    with_timeout(cluster.agree()).await;
    cluster.stop_all().await;
}

/// The removed member may have acknowledged writes that the remaining member has not applied yet.
#[tokio::test]
async fn reads_on_the_last_member_see_writes_acknowledged_by_a_removed_member() {
    let mut cluster = with_timeout(Cluster::start(2)).await;
    let last = with_timeout(cluster.leader()).await;
    let other = cluster.follower(last);
    let node = cluster.node(last).clone();
    cluster.apply_gate(last).set(true);
    let before = node.status().applied_index;
    let held = tokio::spawn({
        let node = node.clone();
        async move { node.propose(grant(last, 7)).await }
    });
    let applied = async {
        while node.status().applied_index == before {
            sleep(Duration::from_millis(1)).await;
        }
    };
    with_timeout(applied).await;
    let acknowledged = cluster.node(other).propose(put(other, "key", "v"));
    with_timeout(acknowledged).await.unwrap();
    let leaving = tokio::spawn({
        let node = node.clone();
        async move {
            let removal = MembershipChange::Remove { id: other };
            node.change_membership(removal).await
        }
    });
    let alone = async {
        while !node.progress().members.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    with_timeout(alone).await;
    let acknowledged = Some(("v".to_owned(), 1));
    for _ in 0..EARLY_READS {
        // The read may time out, but must not return an old value.
        if let Ok(read) = timeout(EARLY_READ, node.read_index()).await {
            read.unwrap();
            assert_eq!(value_of(&node, "key"), acknowledged);
        }
    }
    cluster.apply_gate(last).set(false);
    with_timeout(held).await.unwrap().unwrap();
    with_timeout(leaving).await.unwrap().unwrap();
    with_timeout(node.read_index()).await.unwrap();
    assert_eq!(value_of(&node, "key"), acknowledged);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_leader_is_elected_although_connecting_takes_longer_than_a_vote() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let old = with_timeout(cluster.leader()).await;
    let follower = cluster.follower(old);
    *cluster.links.dial_time.lock() = ELECTION * 2 / 5;
    cluster.links.isolate(old);
    let write = || {
        timeout(
            ELECTION,
            cluster.node(follower).propose(put(follower, "key", "new")),
        )
    };
    with_timeout(async {
        while !matches!(write().await, Ok(Ok(_))) {
            sleep(EARLY_READ).await;
        }
    })
    .await;
    cluster.stop_all().await;
}

/// The circumstances of a follower's request for a read index.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Asked {
    Normally,
    InLaterTerm,
    ByNonVoter,
    DuringMembershipChange,
}

/// Cuts the leader off, and returns whether it gives a follower a read index.
async fn answers_without_heartbeats(cluster: &Cluster, asked: Asked) -> bool {
    let leader = with_timeout(cluster.leader()).await;
    let node = cluster.node(leader);
    let _ = with_timeout(node.propose(put(leader, "key", "v"))).await;
    let vote = Some(pb::Vote {
        term: node.term() + if asked == Asked::InLaterTerm { 1000 } else { 0 },
        node_id: leader,
        committed: true,
    });
    cluster.links.isolate(leader);
    if asked == Asked::DuringMembershipChange {
        let end = node.log_range().end;
        let learner = MembershipChange::Add {
            id: 9,
            peer_urls: vec!["http://127.0.0.1:9".to_owned()],
            learners_max: Some(1),
        };
        // The entry can't commit. The change only ends if the member has stopped leading.
        tokio::select! {
            _ = node.change_membership(learner) => {}
            () = until(|| node.log_range().end > end) => {}
        }
    }
    let follower = match asked {
        Asked::ByNonVoter => 9,
        _ => cluster.follower(leader),
    };
    let caller = Caller::new(CLUSTER, follower, leader);
    let answer = node
        .endpoint()
        .read_index(&caller, pb::ReadIndexRequest { vote });
    let answer = with_timeout(answer).await.unwrap();
    cluster.links.heal();
    answer.read.is_some()
}

#[tokio::test]
async fn a_follower_confirms_the_leader_only_in_its_term_and_as_part_of_a_quorum() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    // On a busy machine, the leader may change during an attempt.
    with_timeout(async { while !answers_without_heartbeats(&cluster, Asked::Normally).await {} })
        .await;
    for asked in [
        Asked::DuringMembershipChange,
        Asked::InLaterTerm,
        Asked::ByNonVoter,
    ] {
        assert!(
            !answers_without_heartbeats(&cluster, asked).await,
            "{asked:?}"
        );
    }
    cluster.stop_all().await;

    let mut cluster = with_timeout(Cluster::start(4)).await;
    assert!(!answers_without_heartbeats(&cluster, Asked::Normally).await);
    cluster.stop_all().await;
}

#[tokio::test]
async fn neither_of_two_voters_confirms_a_read_without_the_other() {
    let mut cluster = with_timeout(Cluster::start(2)).await;
    let follower = cluster.follower(with_timeout(cluster.leader()).await);
    cluster.links.isolate(follower);
    let read = cluster.node(follower).read_index();
    assert_ne!(timeout(EARLY_READS * EARLY_READ, read).await, Ok(Ok(())));
    cluster.links.heal();
    cluster.stop_all().await;

    let mut cluster = with_timeout(Cluster::start(2)).await;
    assert!(!answers_without_heartbeats(&cluster, Asked::ByNonVoter).await);
    cluster.stop_all().await;
}
