//! Tests of the guard's checks. Member 1 is real, and the test acts as the members 2 and 3.

use crate::{
    fake_peer::FakePeer,
    nodes::{Faults, NodeDir, command, identity, leading, member, options, until},
};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal::{
    self as pb, append_response::Outcome, command::Verb, log_entry::Payload, timeline::Cause,
};
use sternpost_raft::{
    Bootstrap, MembershipChange, NodeOptions, RaftNode,
    peer::{Caller, Founding, PeerError},
};
use sternpost_storage::{MemberId, layout::Marker};
use tokio::time::timeout;

/// So long that the member never campaigns.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The ID of term 1, whose entries 1 to 5 a follower has applied.
const FIRST_ID: u64 = 11;

/// The surroundings of member 1.
struct Site {
    dir: NodeDir,
    others: FakePeer,
    faults: Arc<Faults>,
}

impl Site {
    fn new() -> Self {
        let others = FakePeer::default();
        *others.0.last_ack.lock() = Some(pb::Acknowledged::default());
        Self {
            dir: NodeDir::new(),
            others,
            faults: Arc::default(),
        }
    }

    fn options(&self) -> NodeOptions {
        NodeOptions {
            bootstrap: Bootstrap::New {
                identity: identity(),
                members: [1, 2, 3].map(member).into(),
            },
            transport: Arc::new(self.others.clone()),
            observer: self.faults.clone(),
            election_timeout: TIMEOUT,
            ..options(self.dir.path())
        }
    }

    fn open(&self) -> RaftNode {
        RaftNode::open(self.options()).unwrap()
    }

    async fn follower(&self) -> RaftNode {
        let node = self.open();
        let mut request = begin_term(1, FIRST_ID, id(0, 0));
        request
            .entries
            .extend((2..=5).map(|index| entry(id(1, index), 0)));
        request.committed = Some(id(1, 5));
        send(&node, request).await.unwrap();
        until(|| {
            node.reads()
                .view()
                .applied()
                .is_some_and(|it| it.index == 5)
        })
        .await;
        node
    }

    async fn expect_stop(&self, text: &str) {
        let stopped = timeout(TIMEOUT, until(|| !self.faults.texts().is_empty()));
        stopped.await.expect("the member stops");
        let found = self.faults.texts();
        assert!(found[0].contains(text), "{found:?}");
    }
}

/// Closes the store too.
async fn end(node: RaftNode) {
    node.shutdown().await;
}

fn id(term: u64, index: u64) -> pb::LogId {
    pb::LogId { term, index }
}

fn entry(log_id: pb::LogId, term_id: u64) -> pb::LogEntry {
    pb::LogEntry {
        log_id: Some(log_id),
        payload: Some(Payload::Blank(pb::Blank { term_id })),
    }
}

fn second() -> Caller {
    Caller::new(identity().cluster_id, 2, 1)
}

fn heartbeat(term: u64) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(pb::Vote {
            term,
            node_id: 2,
            committed: true,
        }),
        ..Default::default()
    }
}

fn begin_term(term: u64, term_id: u64, previous: pb::LogId) -> pb::AppendRequest {
    pb::AppendRequest {
        previous: Some(previous),
        entries: vec![entry(id(term, previous.index + 1), term_id)],
        ..heartbeat(term)
    }
}

async fn send(node: &RaftNode, request: pb::AppendRequest) -> Result<Outcome, PeerError> {
    let answer = node.endpoint().append_one(&second(), request).await?;
    Ok(answer.outcome.unwrap())
}

fn pre_vote(last: pb::LogId) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: heartbeat(9).vote.map(|it| pb::Vote {
            committed: false,
            ..it
        }),
        last: Some(last),
        pre_vote: true,
        ..Default::default()
    }
}

/// A history with one applied term.
fn history(term: u64, id: u64, last: u64) -> pb::History {
    let span = pb::TermSpan {
        term,
        id,
        first: last,
        last,
        revision: 9,
    };
    pb::History {
        applied: vec![span],
        ..Default::default()
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, PeerError>, text: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

#[tokio::test]
async fn a_caller_needs_the_right_ids_and_versions() {
    let site = Site::new();
    let node = site.follower().await;
    let admit = |change: fn(&mut Caller)| {
        let mut caller = second();
        change(&mut caller);
        node.endpoint().admit(&caller)
    };
    admit(|_| ()).unwrap();
    assert_refused(admit(|it| it.protocol = 2), "protocol 2");
    assert_refused(admit(|it| it.cluster_id = 9), "cluster ID mismatch");
    assert_refused(admit(|it| it.to = 3), "is for member 3");
    assert_refused(admit(|it| it.from = 1), "this member's ID");
    assert_refused(admit(|it| it.feature_level = 0), "has feature level 1");
    let third = Caller {
        from: 3,
        ..second()
    };
    assert_refused(
        node.endpoint().append_one(&third, heartbeat(1)).await,
        "own vote",
    );
    let transfer = pb::TransferLeaderRequest {
        from: heartbeat(1).vote,
        to: 3,
        ..Default::default()
    };
    assert_refused(
        node.endpoint().transfer_leader(&second(), transfer).await,
        "another member",
    );
    end(node).await;
}

#[tokio::test]
async fn a_caller_may_lag_or_be_ahead_but_not_have_another_history() {
    let site = Site::new();
    let node = site.follower().await;
    let admit = |theirs| node.endpoint().admit_call(&second(), &theirs);
    admit(history(1, FIRST_ID, 2)).unwrap();
    admit(history(2, 22, 6)).unwrap();
    assert_refused(admit(history(2, 22, 5)), "different histories");
    assert_refused(admit(history(1, 12, 5)), "different histories");
    end(node).await;
}

#[tokio::test]
async fn a_term_that_is_only_logged_keeps_its_id_after_a_restart() {
    let site = Site::new();
    let node = site.follower().await;
    let mut request = begin_term(2, 22, id(1, 5));
    request
        .entries
        .extend((7..20).map(|index| entry(id(2, index), 0)));
    send(&node, request).await.unwrap();
    send(&node, begin_term(3, 33, id(2, 19))).await.unwrap();
    end(node).await;
    let node = site.open();
    let admit = |theirs| node.endpoint().admit_leader(&second(), &theirs);
    admit(history(2, 22, 6)).unwrap();
    assert_refused(admit(history(2, 23, 6)), "different histories");
    assert_refused(
        send(&node, begin_term(3, 34, id(2, 19))).await,
        "different histories",
    );
    // Another leader replaces both terms.
    send(&node, begin_term(4, 44, id(1, 5))).await.unwrap();
    admit(history(2, 23, 6)).unwrap();
    end(node).await;
}

#[tokio::test]
async fn a_leader_must_have_the_committed_entries() {
    let site = Site::new();
    let node = site.follower().await;
    let ending_at = |term, last| pb::AppendRequest {
        leader_last: Some(last),
        ..heartbeat(term)
    };
    for request in [
        begin_term(2, 0, id(1, 3)),
        ending_at(2, id(1, 3)),
        ending_at(2, id(2, 5)),
    ] {
        assert_refused(send(&node, request).await, "different histories");
    }
    // No refused leader has raised the term, and a late message of the present one is harmless.
    let late = send(&node, ending_at(1, id(1, 3))).await;
    assert!(matches!(late, Ok(Outcome::Matched(_))), "{late:?}");
    send(&node, heartbeat(3)).await.unwrap();
    let deposed = send(&node, begin_term(2, 0, id(1, 3))).await;
    assert!(matches!(deposed, Ok(Outcome::HigherVote(_))), "{deposed:?}");
    end(node).await;
}

#[tokio::test]
async fn a_member_stops_if_its_voters_have_another_history() {
    let site = Site::new();
    let node = site.follower().await;
    *site.others.0.history.lock() = Some(history(2, 22, 4));
    node.endpoint()
        .admit_leader(&second(), &history(2, 22, 4))
        .unwrap_err();
    site.expect_stop("writes that the leader lacks").await;
    end(node).await;
}

/// A read waits for the term of its index too, so the guard needs no check of its own.
#[tokio::test]
async fn a_read_index_of_another_history_serves_no_read() {
    let site = Site::new();
    let node = site.follower().await;
    node.leadership()
        .wait_for(|it| it.leader == Some(2))
        .await
        .unwrap();
    *site.others.0.read.lock() = Some(id(1, 4));
    node.read_index().await.unwrap();
    *site.others.0.read.lock() = Some(id(2, 4));
    let read = timeout(Duration::from_millis(500), node.read_index()).await;
    assert!(!matches!(read, Ok(Ok(()))));
    end(node).await;
}

#[tokio::test]
async fn the_startup_check_believes_no_voter_with_another_history() {
    let site = Site::new();
    end(site.follower().await).await;
    *site.others.0.last_ack.lock() = Some(pb::Acknowledged {
        term: 2,
        last: Some(id(2, 9)),
    });
    *site.others.0.history.lock() = Some(history(2, 22, 4));
    let election_timeout = Duration::from_millis(200);
    let node = RaftNode::open(NodeOptions {
        election_timeout,
        ..site.options()
    });
    let node = node.unwrap();
    send(&node, heartbeat(1)).await.unwrap();
    end(node).await;
}

#[tokio::test]
async fn a_starting_member_waits_for_the_voters_and_prefers_the_longest_log() {
    let site = Site::new();
    end(site.follower().await).await;
    let answer = site.others.0.last_ack.lock().take();
    *site.others.0.last.lock() = Some(id(1, 9));
    let node = site.open();
    let (endpoint, caller) = (node.endpoint(), second());
    let snapshot = endpoint.snapshot(&caller, stream::empty().boxed());
    assert_refused(snapshot.map(drop), "doesn't accept snapshots yet");
    let early = endpoint.vote(&caller, pre_vote(id(1, 5))).now_or_never();
    assert_eq!(early, None);
    end(node).await;
    *site.others.0.last_ack.lock() = answer;
    let node = site.open();
    assert_refused(
        node.endpoint().vote(&caller, pre_vote(id(1, 5))).await,
        "a longer log",
    );
    node.endpoint()
        .vote(&caller, pre_vote(id(1, 9)))
        .await
        .unwrap();
    end(node).await;
}

#[tokio::test]
async fn a_member_stops_if_it_lacks_the_entry_that_a_heartbeat_names() {
    let site = Site::new();
    let node = site.follower().await;
    let request = pb::AppendRequest {
        previous: Some(id(1, 6)),
        ..heartbeat(1)
    };
    send(&node, request).await.unwrap_err();
    site.expect_stop("holds an older copy").await;
    end(node).await;
}

#[tokio::test]
async fn a_member_with_a_new_log_stops_if_a_candidate_has_seen_it_run() {
    let site = Site::new();
    let node = site.open();
    let request = pb::VoteRequest {
        addressee_has_run: true,
        ..pre_vote(id(1, 5))
    };
    node.endpoint().vote(&second(), request).await.unwrap_err();
    site.expect_stop("has already been bootstrapped").await;
    end(node).await;
}

/// Like an early election, this doesn't pass the election timer.
async fn campaign_after(node: &RaftNode, term: u64) {
    let transfer = pb::TransferLeaderRequest {
        from: heartbeat(term).vote,
        to: 1,
        ..Default::default()
    };
    node.endpoint()
        .transfer_leader(&second(), transfer)
        .await
        .unwrap();
    until(|| node.term() > term).await;
}

#[tokio::test]
async fn a_member_that_lacks_a_committed_entry_asks_for_no_vote() {
    for (committed, first_asked) in [(id(1, 7), 3), (id(1, 9), 6), (id(2, 6), 6), (id(9, 7), 3)] {
        let site = Site::new();
        let node = site.follower().await;
        let tail = pb::AppendRequest {
            previous: Some(id(1, 5)),
            entries: (6..=7).map(|index| entry(id(1, index), 0)).collect(),
            ..heartbeat(2)
        };
        send(&node, tail).await.unwrap();
        let commit = pb::AppendRequest {
            committed: Some(committed),
            ..heartbeat(2)
        };
        send(&node, commit).await.unwrap();
        campaign_after(&node, 2).await;
        if first_asked > 3 {
            send(&node, begin_term(5, 55, id(1, 7))).await.unwrap();
            campaign_after(&node, 5).await;
        }
        let asked = || {
            site.others
                .0
                .asked_in
                .lock()
                .iter()
                .copied()
                .find(|it| *it > 2)
        };
        until(|| asked().is_some()).await;
        assert_eq!(asked(), Some(first_asked), "{committed:?}");
        // A candidate's shutdown would wait for the election.
        send(&node, heartbeat(7)).await.unwrap();
        end(node).await;
    }
}

#[tokio::test]
async fn a_forced_member_has_left_the_old_history_before_it_answers() {
    let site = Site::new();
    end(site.follower().await).await;
    let node = RaftNode::open(NodeOptions {
        force_new_cluster: true,
        ..site.options()
    });
    let node = node.unwrap();
    assert!(node.reads().view().is_removed_member(MemberId(2)));
    let admit = |last| {
        node.endpoint()
            .admit_call(&second(), &history(1, FIRST_ID, last))
    };
    // It may yet give way to the old members, who must then still run.
    node.endpoint().guard().may_have_rival.send_replace(true);
    assert!(matches!(admit(5), Err(PeerError::Unreachable(_))));
    node.endpoint().guard().may_have_rival.send_replace(false);
    assert_eq!(admit(5), Err(PeerError::Removed));
    assert_eq!(admit(6), Err(PeerError::RemovedWithWrites));
    // The old members have elected a leader in term 2, which is also the forced term.
    let elected = node.endpoint().admit_call(&second(), &history(2, 22, 6));
    assert_eq!(elected, Err(PeerError::RemovedWithWrites));
    end(node).await;
}

#[tokio::test]
async fn only_a_listed_remover_stops_later_starts() {
    for (remover, is_listed) in [(2, true), (9, false)] {
        let site = Site::new();
        let node = site.follower().await;
        node.endpoint().guard().stop_instead_of_retiring(&[remover]);
        site.expect_stop("lacks some of its writes").await;
        assert_eq!(Marker::Rival.path(site.dir.path()).exists(), is_listed);
        end(node).await;
    }
}

#[tokio::test]
async fn a_lease_is_a_write_that_a_remover_may_lack() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let publish = || command(Verb::MemberAttributes(pb::MemberAttributes::default()));
    node.propose(publish()).await.unwrap();
    let guard = node.endpoint().guard();
    let mut forced = guard.history();
    let shared = *forced.applied.last().unwrap();
    let next = history(shared.term + 1, 2, shared.last + 1);
    forced.applied.extend(next.applied);
    node.propose(publish()).await.unwrap();
    assert!(!guard.has_writes_missing_from(&forced));
    let grant = Verb::LeaseGrant(pb::LeaseGrant { id: 7, ttl_secs: 9 });
    node.propose(command(grant)).await.unwrap();
    assert!(guard.has_writes_missing_from(&forced));
    end(node).await;
}

#[tokio::test]
async fn callers_without_term_ids_are_told_apart_by_their_timelines() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let timeline = |(id, cause): (u64, Cause)| pb::Timeline {
        id,
        cause: cause.into(),
        ..Default::default()
    };
    let published = pb::MemberAttributes {
        member_id: 1,
        lineage: [(5, Cause::Forced), (4, Cause::Founded)]
            .map(timeline)
            .into(),
        ..Default::default()
    };
    node.propose(command(Verb::MemberAttributes(published)))
        .await
        .unwrap();
    let admit = |origin| {
        let caller = Caller { origin, ..second() };
        node.endpoint()
            .admit_leader(&caller, &pb::History::default())
    };
    let begun = |id, forced| Founding::Timeline { id, forced };
    admit(begun(4, 1)).unwrap();
    assert_refused(admit(begun(9, 1)), "founded separately");
    assert_refused(admit(begun(4, 0)), "forced without the caller");
    assert_refused(
        admit(Founding::Pending { log_end: 2 }),
        "is founding a cluster",
    );
    // A listed member may still replay the log.
    let learner = MembershipChange::Add {
        id: 2,
        peer_urls: member(2).peer_urls,
        learners_max: Some(1),
    };
    node.change_membership(learner).await.unwrap();
    admit(begun(4, 0)).unwrap();
    end(node).await;
}

#[tokio::test]
async fn a_copy_yields_to_its_original_unless_that_is_about_to_stop() {
    let listed = |id| pb::ClusterMember {
        node: Some(pb::Node {
            id,
            ..Default::default()
        }),
        is_learner: false,
    };
    let original = |last, takes_part| pb::MembersResponse {
        member_id: 1,
        members: [1, 2, 3].map(listed).into(),
        vote: heartbeat(1).vote,
        last: Some(id(1, last)),
        takes_part,
        ..Default::default()
    };
    for stopping in [original(5, false), original(4, true)] {
        let site = Site::new();
        let node = site.follower().await;
        let guard = node.endpoint().guard();
        let itself = node
            .endpoint()
            .members(&second(), pb::MembersRequest::default())
            .await;
        let forced = pb::MembersResponse {
            members: vec![listed(1)],
            ..stopping.clone()
        };
        let successor = pb::MembersResponse {
            member_id: 4,
            ..stopping.clone()
        };
        for harmless in [forced, successor, original(4, false)] {
            assert!(guard.answer_at_own_url(&harmless).await.is_continue());
        }
        assert!(guard.answer_at_own_url(&itself.unwrap()).await.is_break());
        assert!(site.faults.texts().is_empty());
        assert!(guard.answer_at_own_url(&stopping).await.is_break());
        site.expect_stop("another process runs as member").await;
        end(node).await;
    }
}
