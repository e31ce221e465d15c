//! Tests of the Lease service.

use super::*;
use sternpost_raft::FeedItem;
use tokio_stream::{StreamExt as _, iter};

impl TestServer {
    async fn grant(&mut self, id: i64, ttl: i64) -> Result<pb::LeaseGrantResponse, Status> {
        let request = pb::LeaseGrantRequest { ttl, id };
        self.lease
            .lease_grant(request)
            .await
            .map(tonic::Response::into_inner)
    }

    async fn time_to_live(&mut self, id: i64, keys: bool) -> pb::LeaseTimeToLiveResponse {
        let request = pb::LeaseTimeToLiveRequest { id, keys };
        self.lease
            .lease_time_to_live(request)
            .await
            .unwrap()
            .into_inner()
    }

    async fn keep_alive(&mut self, ids: &[i64]) -> Vec<i64> {
        let requests: Vec<_> = ids
            .iter()
            .map(|&id| pb::LeaseKeepAliveRequest { id })
            .collect();
        let answers = self
            .lease
            .lease_keep_alive(iter(requests))
            .await
            .unwrap()
            .into_inner();
        answers.map(|answer| answer.unwrap().ttl).collect().await
    }

    async fn put_attached(&mut self, key: &str, lease: i64) {
        let put = pb::PutRequest {
            key: key.to_owned().into(),
            lease,
            ..Default::default()
        };
        self.kv.put(put).await.unwrap();
    }
}

#[tokio::test]
async fn grant_raises_short_ttls_and_generates_ids() {
    let mut server = TestServer::start().await;
    // The minimum TTL is 1.5 election timeouts of 100 ms, rounded up to seconds.
    assert_eq!(server.grant(7, 0).await.unwrap().ttl, 1);
    assert_eq!(server.grant(-7, -5).await.unwrap().ttl, 1);
    let generated = server.grant(0, 60).await.unwrap();
    assert!(generated.id > 0);
    assert_eq!(generated.ttl, 60);
    assert_refused(server.grant(generated.id, 60).await, ApiError::LeaseExist);
    assert_refused(
        server.grant(1, 9_000_000_001).await,
        ApiError::LeaseTTLTooLarge,
    );
    assert_eq!(
        server.grant(1, 9_000_000_000).await.unwrap().ttl,
        9_000_000_000
    );
    server.stop().await;
}

#[tokio::test]
async fn a_lease_is_known_once_granted_and_unknown_once_revoked() {
    let mut server = TestServer::start().await;
    server.grant(7, 60).await.unwrap();
    assert_eq!(
        server.keep_alive(&[7, 8, 7]).await,
        [60, 0, 60],
        "an unknown lease does not end the stream"
    );
    server.put_attached("b", 7).await;
    server.put_attached("a", 7).await;
    let left = server.time_to_live(7, true).await;
    assert!(
        (30..60).contains(&left.ttl),
        "the TTL is rounded down: {}",
        left.ttl
    );
    assert_eq!(left.granted_ttl, 60);
    assert_eq!(left.keys, ["a", "b"]);

    let revoke = pb::LeaseRevokeRequest { id: 7 };
    let answer = server
        .lease
        .lease_revoke(revoke)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(revision(&answer.header), 4, "one revision deletes all keys");
    assert_eq!(server.keep_alive(&[7]).await, [0]);
    let gone = server.time_to_live(7, true).await;
    assert_eq!((gone.id, gone.ttl, gone.granted_ttl), (7, -1, 0));
    assert_eq!(server.range(from("a")).await.unwrap().count, 0);
    assert_refused(
        server.lease.lease_revoke(revoke).await,
        ApiError::LeaseNotFound,
    );
    server.stop().await;
}

#[tokio::test]
async fn leases_are_listed_by_the_time_they_have_left() {
    let mut server = TestServer::start().await;
    for (id, ttl) in [(1, 300), (2, 100), (3, 200)] {
        server.grant(id, ttl).await.unwrap();
    }
    let list = server
        .lease
        .lease_leases(pb::LeaseLeasesRequest {})
        .await
        .unwrap()
        .into_inner();
    let ids: Vec<i64> = list.leases.iter().map(|lease| lease.id).collect();
    assert_eq!(ids, [2, 3, 1]);
    server.stop().await;
}

#[tokio::test]
async fn lease_expiry_deletes_attached_keys() {
    let mut server = TestServer::start().await;
    server.grant(7, 1).await.unwrap();
    server.put_attached("a", 7).await;
    let (_, mut feed) = server.member.node.feed().subscribe();
    let granted = tokio::time::Instant::now();
    let deleted = loop {
        let Some(FeedItem::Next(published)) = feed.next().await else {
            panic!("the feed ended or lagged")
        };
        if let Some(revision) = published.revisions.first() {
            break revision.clone();
        }
    };
    assert!(
        granted.elapsed() >= Duration::from_millis(900),
        "the lease expired too early"
    );
    assert!(deleted.events[0].is_delete());
    assert_eq!(deleted.events[0].key, "a");
    assert_eq!(
        server.keep_alive(&[7]).await,
        [0],
        "an expired lease can't be renewed"
    );
    assert_eq!(server.member.metrics.lease.revoked.get(), 1);
    server.stop().await;
}

#[tokio::test]
async fn restart_resets_lease_ttls() {
    let directory = Arc::new(tempfile::tempdir().unwrap());
    let mut server = TestServer::on(directory.clone(), config()).await;
    server.grant(7, 60).await.unwrap();
    server.put_attached("a", 7).await;
    server.stop().await;
    let mut server = TestServer::on(directory, config()).await;
    let left = server.time_to_live(7, true).await;
    assert!(
        (30..=60).contains(&left.ttl),
        "expected the full TTL plus an election timeout: {}",
        left.ttl
    );
    assert_eq!(left.granted_ttl, 60);
    assert_eq!(left.keys, ["a"]);
    assert_eq!(server.keep_alive(&[7]).await, [60]);
    server.stop().await;
}

/// The first renewal after a checkpoint is a write. One after the other, they would let a short lease
/// on the same stream expire.
#[tokio::test]
async fn renewals_that_clear_checkpoints_share_entries_and_are_answered_in_order() {
    const LONG: i64 = 300;
    let mut server = TestServer::start().await;
    let ttl = |id| if id <= LONG { 3600 } else { 60 };
    for id in 1..=LONG + 1 {
        let grant = pb::LeaseGrantRequest { id, ttl: ttl(id) };
        server.lease.lease_grant(grant).await.unwrap();
    }
    let remaining_secs = 3000;
    let leases = (1..=LONG).map(|id| internal::LeaseRemaining { id, remaining_secs });
    let checkpoints = internal::command::Verb::LeaseCheckpoints(internal::LeaseCheckpoints {
        leases: leases.collect(),
    });
    let services = server.services.clone();
    let written = services
        .proposer
        .propose(&crate::actor::Actor::System, checkpoints);
    services.leases.wait_followed(&written.await.unwrap()).await;

    let before = server.member.node.status().applied_index;
    let renewals = (1..=LONG + 1).map(|id| pb::LeaseKeepAliveRequest { id });
    let answers = server.lease.lease_keep_alive(tokio_stream::iter(renewals));
    let mut answers = answers.await.unwrap().into_inner();
    for id in 1..=LONG + 1 {
        let answer = answers.message().await.unwrap().unwrap();
        assert_eq!((answer.id, answer.ttl), (id, ttl(id)));
    }
    assert_eq!(answers.message().await.unwrap(), None);
    let entries = server.member.node.status().applied_index - before;
    assert!(entries < LONG as u64 / 10, "{entries} entries");
    let stored = server.member.node.reads().view().leases().unwrap();
    assert!(stored.iter().all(|lease| lease.remaining_secs == 0));
    drop(services);
    server.stop().await;
}
