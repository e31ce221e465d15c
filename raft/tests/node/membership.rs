//! Membership changes on a single running member. The other members are in the membership, but they
//! do not run.

use crate::nodes::{self, Faults, NodeDir, leading, options, put, until, value_of};
use std::{
    net::TcpListener,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_proto::internal::{self as pb, log_entry::Payload};
use sternpost_raft::peer::{Caller, GrpcTransport, PeerError};
use sternpost_raft::{
    Bootstrap, Identity, MembershipChange, MembershipError, NodeOptions, RaftNode,
};
use sternpost_storage::MemberId;

/// A timeout so long that it only expires if the machine stalls.
const TIMEOUT: Duration = Duration::from_secs(60);

fn learner(id: u64) -> MembershipChange {
    MembershipChange::Add {
        id,
        peer_urls: vec![format!("http://127.0.0.1:{id}")],
        learners_max: Some(1),
    }
}

/// The IDs of the members, and whether each is a learner.
fn members(node: &RaftNode) -> Vec<(u64, bool)> {
    let view = node.reads().view();
    let members = view.members().iter();
    members
        .map(|(id, record)| (id.0, record.is_learner))
        .collect()
}

#[tokio::test]
async fn a_learner_is_added_and_permanently_removed() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    assert!(node.is_alone());
    let index = node.change_membership(learner(2)).await.unwrap();
    // Adding a learner makes `is_alone` false, although there is still only one voter. The learner
    // answers serializable reads, and may have applied more entries than this member.
    assert!(!node.is_alone());
    assert!(node.reads().view().applied().unwrap().index >= index);
    assert_eq!(members(&node), [(1, false), (2, true)]);
    assert_eq!(
        node.change_membership(learner(3)).await,
        Err(MembershipError::TooManyLearners)
    );
    let moved = MembershipChange::Update {
        id: 2,
        peer_urls: vec!["http://127.0.0.1:22".to_owned()],
    };
    node.change_membership(moved).await.unwrap();
    let urls = node.reads().view().members()[1].1.peer_urls.clone();
    assert_eq!(urls, ["http://127.0.0.1:22"]);
    // A learner has no vote, so this member is still a quorum.
    node.propose(put("key", "value")).await.unwrap();
    node.read_index().await.unwrap();
    let admitted = |cluster| node.endpoint().admit(&Caller::new(cluster, 2, 1));
    assert_eq!(admitted(nodes::identity().cluster_id), Ok(()));
    assert!(matches!(admitted(99), Err(PeerError::OtherCluster(_))));

    let gone = MembershipChange::Remove { id: 2 };
    node.change_membership(gone.clone()).await.unwrap();
    let refused = admitted(nodes::identity().cluster_id);
    assert_eq!(
        refused,
        Err(PeerError::Removed),
        "the caller learns of its removal"
    );
    assert_eq!(members(&node), [(1, false)]);
    until(|| node.is_alone()).await;
    assert_eq!(
        node.change_membership(gone).await,
        Err(MembershipError::Removed)
    );
    node.shutdown().await;
    drop(node);

    let node = leading(options(dir.path())).await;
    assert!(node.reads().view().is_removed_member(MemberId(2)));
    assert_eq!(
        node.change_membership(learner(2)).await,
        Err(MembershipError::Removed)
    );
    let last = MembershipChange::Remove { id: 1 };
    assert_eq!(
        node.change_membership(last).await,
        Err(MembershipError::LastVoter)
    );
    node.shutdown().await;
}

#[tokio::test]
async fn without_its_quorum_a_member_is_stuck_until_a_new_cluster_is_forced() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    node.propose(put("key", "value")).await.unwrap();
    let second = MembershipChange::Add {
        id: 2,
        peer_urls: vec!["http://127.0.0.1:1".to_owned()],
        learners_max: None,
    };
    node.change_membership(second).await.unwrap();
    // The new member is not a voter until it runs, so this member is still a quorum.
    node.propose(put("key", "before")).await.unwrap();
    node.read_index().await.unwrap();
    let vote = MembershipChange::Promote { id: 2 };
    let promoting = tokio::spawn({
        let node = node.clone();
        async move { node.change_membership(vote).await }
    });
    // The second voter is not running, so no quorum can confirm this leader.
    let mut leadership = node.leadership();
    leadership
        .wait_for(|leadership| leadership.leader.is_none())
        .await
        .unwrap();
    assert!(!promoting.is_finished());
    node.shutdown().await;
    promoting.await.unwrap().unwrap_err();
    drop(node);

    let node = RaftNode::open(options(dir.path())).unwrap();
    assert!(!node.leadership().borrow().leads);
    node.shutdown().await;
    drop(node);

    let mut alone = options(dir.path());
    alone.force_new_cluster = true;
    let node = leading(alone).await;
    until(|| members(&node) == [(1, false)]).await;
    assert!(node.reads().view().is_removed_member(MemberId(2)));
    assert_eq!(value_of(&node, "key").as_deref(), Some("before"));
    node.propose(put("key", "again")).await.unwrap();
    node.shutdown().await;
    drop(node);

    let node = leading(options(dir.path())).await;
    assert_eq!(value_of(&node, "key").as_deref(), Some("again"));
    node.shutdown().await;
}

#[tokio::test]
async fn a_joining_member_never_bootstraps_a_cluster() {
    let dir = NodeDir::new();
    let identity = Identity {
        member_id: 5,
        cluster_id: 9,
    };
    let mut joining = options(dir.path());
    joining.bootstrap = Bootstrap::Join { identity };
    let node = RaftNode::open(joining).unwrap();
    assert_eq!(node.identity(), identity);
    node.shutdown().await;
    drop(node);

    // Restart the member with options that describe a new cluster, which it must not bootstrap. A
    // bootstrap would happen inside `open`, so the test doesn't have to wait for one.
    let node = RaftNode::open(options(dir.path())).unwrap();
    assert_eq!(node.identity(), identity);
    assert!(members(&node).is_empty());
    assert_eq!(node.term(), 0);
    node.shutdown().await;
}

/// A flag in a vote request says that the candidate has seen the receiver run before. If the flag
/// is set but the receiver's log is new, the receiver has lost its log, so it stops. It does not
/// stop if a leader has contacted it since startup.
#[tokio::test]
async fn a_voter_that_lost_its_log_refuses_to_vote() {
    let two = |dir: &Path, faults: &Arc<Faults>| NodeOptions {
        bootstrap: Bootstrap::New {
            identity: nodes::identity(),
            members: vec![nodes::member(1), nodes::member(2)],
        },
        observer: faults.clone(),
        ..options(dir)
    };
    let caller = Caller::new(nodes::identity().cluster_id, 2, 1);
    let vote = |term, committed| pb::Vote {
        term,
        node_id: 2,
        committed,
    };
    let request = |term, addressee_has_run| pb::VoteRequest {
        vote: Some(vote(term, false)),
        last: Some(pb::LogId { term: 1, index: 9 }),
        leadership_transfer: true,
        addressee_has_run,
        ..Default::default()
    };
    let dir = NodeDir::new();
    let faults = Arc::new(Faults::default());
    let node = RaftNode::open(two(&dir.path().join("new"), &faults)).unwrap();
    let granted = node.endpoint().vote(&caller, request(5, false)).await;
    assert!(granted.unwrap().granted);
    let heartbeat = pb::AppendRequest {
        vote: Some(vote(5, true)),
        ..Default::default()
    };
    node.endpoint()
        .append_one(&caller, heartbeat)
        .await
        .unwrap();
    let granted = node.endpoint().vote(&caller, request(6, true)).await;
    assert!(granted.unwrap().granted);
    node.shutdown().await;
    assert!(faults.texts().is_empty());

    let node = RaftNode::open(two(&dir.path().join("wiped"), &faults)).unwrap();
    let refused = node.endpoint().vote(&caller, request(7, true)).await;
    refused.unwrap_err();
    assert!(
        faults.texts()[0]
            .contains("member 1 has already been bootstrapped: member 2 has seen it before")
    );
    node.shutdown().await;
}

/// The test acts as a leader that appends a joint configuration and then disappears.
#[tokio::test]
async fn a_change_in_joint_state_is_completed_by_the_next_leader() {
    let dir = NodeDir::new();
    let node = RaftNode::open(NodeOptions {
        bootstrap: Bootstrap::New {
            identity: nodes::identity(),
            members: vec![nodes::member(1), nodes::member(2)],
        },
        ..options(dir.path())
    })
    .unwrap();
    let id = |term, index| Some(pb::LogId { term, index });
    let alone = pb::VoterSet { ids: vec![1] };
    let joint = pb::Membership {
        configs: vec![alone.clone(), alone],
        nodes: vec![nodes::member(1), nodes::member(2)],
    };
    let append = pb::AppendRequest {
        vote: Some(pb::Vote {
            term: 5,
            node_id: 2,
            committed: true,
        }),
        previous: id(0, 0),
        committed: id(5, 1),
        entries: vec![pb::LogEntry {
            log_id: id(5, 1),
            payload: Some(Payload::Membership(joint)),
        }],
        ..Default::default()
    };
    let caller = Caller::new(nodes::identity().cluster_id, 2, 1);
    node.endpoint().append_one(&caller, append).await.unwrap();
    // A new membership change waits until the interrupted change is complete.
    let next = tokio::time::timeout(TIMEOUT, async {
        let mut leadership = node.leadership();
        leadership.wait_for(|now| now.leads).await.unwrap();
        let removal = MembershipChange::Remove { id: 2 };
        node.change_membership(removal).await
    });
    next.await
        .expect("the new leader completes the change")
        .unwrap();
    node.shutdown().await;
}

#[tokio::test]
async fn reconnects_to_a_failing_peer_pause_between_attempts() {
    const ATTEMPTS: usize = 20;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // Accepts each connection and drops it at once.
    let attempts = std::thread::spawn(move || {
        let mut times = Vec::new();
        while times.len() < ATTEMPTS {
            drop(listener.accept().unwrap());
            times.push(Instant::now());
        }
        times[ATTEMPTS - 1] - times[0]
    });
    let dir = NodeDir::new();
    let mut options = options(dir.path());
    options.transport = Arc::new(GrpcTransport::plain(options.election_timeout));
    let node = leading(options).await;
    let silent = MembershipChange::Add {
        id: 2,
        peer_urls: vec![url],
        learners_max: Some(1),
    };
    node.change_membership(silent).await.unwrap();
    let took = tokio::task::spawn_blocking(move || attempts.join().unwrap());
    let took = took.await.unwrap();
    // Entries and heartbeats use separate connections. Each of them pauses after every attempt to
    // connect.
    assert!(took > Duration::from_millis(300), "{took:?}");
    node.shutdown().await;
}
