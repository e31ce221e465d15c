//! Tests the membership changes that are possible with only one running member.

use super::*;
use futures_util::poll;
use std::pin::pin;

const LEARNER_URL: &str = "http://127.0.0.1:1";

impl TestServer {
    async fn add(&mut self, url: &str, is_learner: bool) -> Result<pb::MemberAddResponse, Status> {
        let request = pb::MemberAddRequest {
            peer_ur_ls: vec![url.to_owned()],
            is_learner,
        };
        let added = self.cluster.member_add(request).await;
        added.map(tonic::Response::into_inner)
    }

    async fn update(&mut self, id: u64, urls: &[&str]) -> Result<pb::MemberUpdateResponse, Status> {
        let request = pb::MemberUpdateRequest {
            id,
            peer_ur_ls: urls.iter().map(ToString::to_string).collect(),
        };
        let updated = self.cluster.member_update(request).await;
        updated.map(tonic::Response::into_inner)
    }

    async fn promote(&mut self, id: u64) -> Result<pb::MemberPromoteResponse, Status> {
        let promoted = self.cluster.member_promote(pb::MemberPromoteRequest { id });
        promoted.await.map(tonic::Response::into_inner)
    }

    async fn remove(&mut self, id: u64) -> Result<pb::MemberRemoveResponse, Status> {
        let removed = self.cluster.member_remove(pb::MemberRemoveRequest { id });
        removed.await.map(tonic::Response::into_inner)
    }
}

#[tokio::test]
async fn a_learner_is_added_moved_and_removed() {
    let mut server = TestServer::start().await;
    let added = server.add(LEARNER_URL, true).await.unwrap();
    let learner = added.member.unwrap();
    assert_eq!(added.header.unwrap().revision, 0);
    assert_eq!(
        (
            learner.name.as_str(),
            learner.is_learner,
            learner.peer_ur_ls.as_slice()
        ),
        ("", true, &[LEARNER_URL.to_owned()][..])
    );
    assert_eq!(added.members.len(), 2);
    assert!(added.members.contains(&learner));
    assert_refused(
        server.add("http://127.0.0.1:2", true).await,
        ApiError::TooManyLearners,
    );
    assert_refused(
        server.add("http://127.0.0.1:2380", true).await,
        ApiError::PeerURLExist,
    );
    // The learner has never started, so it has no data.
    assert_refused(server.promote(learner.id).await, ApiError::LearnerNotReady);
    assert_refused(server.promote(MEMBER_ID).await, ApiError::MemberNotLearner);
    let moved = server
        .update(learner.id, &["http://127.0.0.1:3"])
        .await
        .unwrap();
    let urls = moved.members.iter().find(|member| member.id == learner.id);
    assert_eq!(urls.unwrap().peer_ur_ls, ["http://127.0.0.1:3"]);
    let left = server.remove(learner.id).await.unwrap();
    assert_eq!(left.members.len(), 1);
    assert_refused(server.remove(learner.id).await, ApiError::MemberNotFound);
    server.stop().await;
}

#[tokio::test]
async fn added_voter_does_not_block_writes_before_it_starts() {
    let mut server = TestServer::start().await;
    let added = server.add(LEARNER_URL, false).await.unwrap();
    let second = added.member.unwrap();
    assert!(!second.is_learner);
    assert_eq!(added.members.len(), 2);
    // A third voter is refused, because too few of the voters have started.
    assert_refused(
        server.add("http://127.0.0.1:2", false).await,
        ApiError::MemberNotEnoughStarted,
    );
    assert_refused(server.promote(second.id).await, ApiError::LearnerNotReady);
    // The new voter is not part of the quorum yet.
    server.put("a", "1").await.unwrap();
    assert_refused(
        server.add("http://127.0.0.1:2", true).await,
        ApiError::Unhealthy,
    );
    let left = server.remove(second.id).await.unwrap();
    assert_eq!(left.members.len(), 1);
    server.stop().await;
}

#[tokio::test]
async fn invalid_changes_are_refused_in_etcd_order() {
    let mut server = TestServer::start().await;
    for url in ["http://10.0.0.1", "10.0.0.1:1", "http://a:1/x", ""] {
        assert_refused(server.add(url, false).await, ApiError::MemberBadURLs);
    }
    // The member ID is checked before the URLs.
    assert_refused(server.update(5, &["bad"]).await, ApiError::MemberNotFound);
    assert_refused(server.update(MEMBER_ID, &[]).await, ApiError::MemberBadURLs);
    assert_refused(
        server.update(MEMBER_ID, &["http://10.0.0.1"]).await,
        ApiError::MemberBadURLs,
    );
    assert_refused(server.promote(5).await, ApiError::MemberNotFound);
    assert_refused(server.remove(5).await, ApiError::MemberNotFound);
    // The last voter can't be removed.
    assert_refused(
        server.remove(MEMBER_ID).await,
        ApiError::MemberNotEnoughStarted,
    );
    server
        .update(MEMBER_ID, &["http://127.0.0.1:2380"])
        .await
        .unwrap();
    server.stop().await;
}

#[tokio::test]
async fn lists_of_members_and_alarms_wait_for_a_quorum() {
    let mut server = TestServer::without_quorum();
    let list = |linearizable| {
        let mut cluster = server.cluster.clone();
        async move {
            let request = pb::MemberListRequest { linearizable };
            cluster.member_list(request).await
        }
    };
    assert!(poll!(pin!(list(false))).is_ready());
    assert!(poll!(pin!(list(true))).is_pending());
    let alarms = server.maintenance.alarm(pb::AlarmRequest::default());
    assert!(poll!(pin!(alarms)).is_pending());
    server.stop().await;
}

/// The member becomes a learner while it is starting. If the server missed that role change, it
/// would keep serving requests as a voter until the next membership change.
#[tokio::test]
async fn a_learner_answers_serializable_reads_alone() {
    let mut server = TestServer::learner().await;
    let local = pb::RangeRequest {
        serializable: true,
        ..point("a")
    };
    server.range(local).await.unwrap();
    assert_refused(
        server.range(point("a")).await,
        ApiError::NotSupportedForLearner,
    );
    server.stop().await;
}
