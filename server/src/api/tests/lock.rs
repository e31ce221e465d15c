//! Tests of the Lock and Election services.

use super::{TIMEOUT, TestServer, assert_refused, from, point, revision};
use crate::{error::ApiError, member::Unfit};
use std::time::Duration;
use sternpost_proto::{
    etcdserverpb as etcd,
    v3electionpb::{self as election, LeaderKey},
    v3lockpb as pb,
};
use tokio::{task::JoinHandle, time::timeout};
use tonic::{Code, Status};

impl TestServer {
    async fn granted(&mut self, id: i64) -> i64 {
        let grant = etcd::LeaseGrantRequest { ttl: 600, id };
        self.lease.lease_grant(grant).await.unwrap().into_inner().id
    }

    /// Requests the lock `jobs` in a new task.
    fn locking(&self, lease: i64) -> JoinHandle<Result<pb::LockResponse, Status>> {
        let mut client = self.lock.clone();
        let name = "jobs".into();
        tokio::spawn(async move {
            let locked = client.lock(pb::LockRequest { name, lease }).await;
            locked.map(tonic::Response::into_inner)
        })
    }

    async fn unlock(&mut self, key: &str) {
        let key = key.to_owned().into();
        self.lock.unlock(pb::UnlockRequest { key }).await.unwrap();
    }

    /// Waits until the store has this number of keys.
    async fn keys(&mut self, wanted: usize) {
        let counted = async {
            while self.range(from("\0")).await.unwrap().kvs.len() != wanted {
                tokio::task::yield_now().await;
            }
        };
        let counted = timeout(TIMEOUT, counted).await;
        counted.unwrap_or_else(|_| panic!("timed out waiting for {wanted} keys"));
    }

    async fn campaign(
        &self,
        lease: i64,
        value: &str,
    ) -> Result<election::CampaignResponse, Status> {
        let request = election::CampaignRequest {
            name: "office".into(),
            lease,
            value: value.to_owned().into(),
        };
        let elected = self.election.clone().campaign(request).await;
        elected.map(tonic::Response::into_inner)
    }
}

async fn done<T>(task: JoinHandle<Result<T, Status>>) -> Result<T, Status> {
    timeout(TIMEOUT, task).await.expect("it ends").unwrap()
}

#[tokio::test]
async fn oldest_key_holds_the_lock_even_if_put_directly() {
    let mut server = TestServer::start().await;
    for id in [1, 2, 0x7f] {
        server.granted(id).await;
    }
    // Create the key directly, as a client does if it joins the queue without the Lock service.
    server.put("jobs/1", "").await.unwrap();
    let second = server.locking(2);
    server.keys(2).await;
    let third = server.locking(0x7f);
    server.keys(3).await;
    assert!(!second.is_finished());
    server.unlock("jobs/1").await;
    let locked = done(second).await.unwrap();
    assert_eq!(locked.key, "jobs/2");
    let found = server.range(point("jobs/2")).await.unwrap();
    assert_eq!((found.kvs[0].lease, found.kvs[0].value.len()), (2, 0));
    assert!(!third.is_finished());
    // A client that already holds the lock succeeds if it requests the lock again.
    assert_eq!(done(server.locking(2)).await.unwrap().key, "jobs/2");
    server.unlock("jobs/2").await;
    assert_eq!(done(third).await.unwrap().key, "jobs/7f");
    server.unlock("jobs/7f").await;
    // Unlocking a lock that isn't held is not an error.
    server.unlock("jobs/7f").await;
    server.stop().await;
}

#[tokio::test]
async fn lock_without_a_lease_gets_a_60_second_lease() {
    let mut server = TestServer::start().await;
    let key = done(server.locking(0)).await.unwrap().key;
    let lease = server.range(point(str::from_utf8(&key).unwrap())).await;
    let id = lease.unwrap().kvs[0].lease;
    assert_eq!(key, format!("jobs/{id:x}"));
    let asked = etcd::LeaseTimeToLiveRequest { id, keys: false };
    let left = server.lease.lease_time_to_live(asked).await.unwrap();
    assert_eq!(left.into_inner().granted_ttl, 60);
    server.stop().await;
}

#[tokio::test]
async fn cancelled_waiter_leaves_the_queue() {
    let mut server = TestServer::start().await;
    for id in [1, 2, 3] {
        server.granted(id).await;
    }
    done(server.locking(1)).await.unwrap();
    let (second, third) = (server.locking(2), server.locking(3));
    server.keys(3).await;
    second.abort();
    server.keys(2).await;
    // A client whose key was deleted doesn't get the lock.
    server.unlock("jobs/3").await;
    server.unlock("jobs/1").await;
    assert_refused(done(third).await, ApiError::SessionExpired);
    server.stop().await;
}

#[tokio::test]
async fn a_waiter_that_is_sent_to_another_member_keeps_its_place() {
    let mut server = TestServer::start().await;
    for id in [1, 2] {
        server.granted(id).await;
    }
    done(server.locking(1)).await.unwrap();
    let second = server.locking(2);
    server.keys(2).await;
    server.member.shedding.set(Some(Unfit::Full));
    assert_eq!(done(second).await.unwrap_err().code(), Code::Unavailable);
    server.member.shedding.set(None);
    // A deletion would be in the log before the second of these writes.
    server.unlock("jobs/1").await;
    server.unlock("jobs/1").await;
    assert_eq!(server.range(point("jobs/2")).await.unwrap().count, 1);
    server.stop().await;
}

#[tokio::test]
async fn a_deadline_ends_the_wait() {
    let mut server = TestServer::start().await;
    for id in [1, 2] {
        server.granted(id).await;
    }
    done(server.locking(1)).await.unwrap();
    let mut request = tonic::Request::new(pb::LockRequest {
        name: "jobs".into(),
        lease: 2,
    });
    request.set_timeout(Duration::from_millis(50));
    let late = server.lock.lock(request).await;
    assert_eq!(late.unwrap_err().code(), Code::DeadlineExceeded);
    server.keys(1).await;
    server.stop().await;
}

#[tokio::test]
async fn errors_have_etcd_s_texts_and_no_code() {
    let mut server = TestServer::start().await;
    let unknown = done(server.locking(99)).await.unwrap_err();
    let actual = (unknown.code(), unknown.message());
    assert_eq!(actual, (Code::Unknown, ApiError::LeaseNotFound.text()));
    let unlocked = server.lock.unlock(pb::UnlockRequest::default()).await;
    let unlocked = unlocked.unwrap_err();
    let actual = (unlocked.code(), unlocked.message());
    assert_eq!(actual, (Code::Unknown, ApiError::EmptyKey.text()));
    let resigned = server.election.resign(election::ResignRequest::default());
    assert_refused(resigned.await, ApiError::LeaderFieldMissing);
    let proclaimed = server
        .election
        .proclaim(election::ProclaimRequest::default());
    assert_refused(proclaimed.await, ApiError::LeaderFieldMissing);
    let name = "office".into();
    let leader = server.election.leader(election::LeaderRequest { name });
    assert_refused(leader.await, ApiError::ElectionNoLeader);
    server.stop().await;
}

#[tokio::test]
async fn the_oldest_candidate_leads_and_is_observed() {
    let mut server = TestServer::start().await;
    for id in [1, 2] {
        server.granted(id).await;
    }
    let request = || election::LeaderRequest {
        name: "office".into(),
    };
    let observed = server.election.observe(request()).await.unwrap();
    let mut observed = observed.into_inner();
    let mut next_value = async || {
        let next = timeout(TIMEOUT, observed.message()).await;
        let kv = next.unwrap().unwrap().unwrap().kv.unwrap();
        String::from_utf8(kv.value.to_vec()).unwrap()
    };
    let elected = server.campaign(1, "one").await.unwrap();
    let leader = elected.leader.unwrap();
    assert_eq!(leader.key, "office/1");
    assert_eq!(leader.rev, revision(&elected.header));
    assert_eq!(next_value().await, "one");
    let mut rival = Box::pin(server.campaign(2, "two"));
    assert!(futures_util::poll!(&mut rival).is_pending());
    // Campaigning again with another value proclaims that value.
    let again = server.campaign(1, "uno").await.unwrap().leader.unwrap();
    assert_eq!(again, leader);
    assert_eq!(next_value().await, "uno");
    let proclaim = |leader: &LeaderKey| election::ProclaimRequest {
        leader: Some(leader.clone()),
        value: "eins".into(),
    };
    let mut client = server.election.clone();
    client.proclaim(proclaim(&leader)).await.unwrap();
    assert_eq!(next_value().await, "eins");
    let resign = election::ResignRequest {
        leader: Some(leader.clone()),
    };
    client.resign(resign.clone()).await.unwrap();
    let next = timeout(TIMEOUT, rival).await.unwrap().unwrap();
    assert_eq!(next.leader.unwrap().key, "office/2");
    assert_eq!(next_value().await, "two");
    let leading = client.leader(request()).await.unwrap().into_inner();
    assert_eq!(leading.kv.unwrap().value, "two");
    client.resign(resign).await.expect("may resign twice");
    let late = client.proclaim(proclaim(&leader)).await;
    assert_refused(late, ApiError::ElectionNotLeader);
    server.stop().await;
}

/// Waiting clients get an error when the server stops, and don't delay the shutdown.
#[tokio::test]
async fn shutdown_fails_waiting_lock_requests() {
    let mut server = TestServer::start().await;
    for id in [1, 2] {
        server.granted(id).await;
    }
    done(server.locking(1)).await.unwrap();
    let waiting = server.locking(2);
    server.keys(2).await;
    server.stopping.cancel();
    assert_refused(done(waiting).await, ApiError::Stopped);
    server.keys(1).await;
    server.stop().await;
}
