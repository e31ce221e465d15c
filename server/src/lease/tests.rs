//! Tests the revocations and checkpoints that the leader's lease countdown proposes. Each proposal
//! names a term; the tests cover both the current term and a different one.

use super::*;
use crate::{
    actor::{Actor, Client, Connection},
    api::tests::{TestServer, config},
    memory::Use,
};
use sternpost_config::Config;
use sternpost_proto::internal::LeaseGrant;
use sternpost_storage::LeaseId;

const ID: i64 = 7;
const TTL_SECS: i64 = 1000;

/// Starts a member that is in its second term and has one lease. Also returns the term.
async fn server() -> (TestServer, u64) {
    let directory = Arc::new(tempfile::tempdir().unwrap());
    TestServer::on(directory.clone(), config())
        .await
        .stop()
        .await;
    let server = TestServer::on(directory, config()).await;
    let mut leadership = server.member.node.leadership();
    let term = leadership.wait_for(|now| now.leads).await.unwrap().term;
    assert!(term > 1);
    grant(&server.services.leases).await;
    (server, term)
}

async fn grant(leases: &Leases) {
    let (id, ttl_secs) = (ID, TTL_SECS);
    let granted = leases.proposer.propose(
        &Actor::System,
        Verb::LeaseGrant(LeaseGrant { id, ttl_secs }),
    );
    leases.wait_followed(&granted.await.unwrap()).await;
}

/// The remaining time in the lease's checkpoint, or `None` if the lease doesn't exist.
fn remaining_secs(leases: &Leases) -> Option<i64> {
    let lease = leases
        .member
        .node
        .reads()
        .view()
        .lease(LeaseId(ID))
        .unwrap();
    lease.map(|lease| lease.remaining_secs)
}

#[tokio::test]
async fn an_expiry_of_an_earlier_term_never_ends_a_lease() {
    let (server, term) = server().await;
    let leases = &server.services.leases;
    revoke(leases.clone(), ID, term - 1).await;
    assert_eq!(remaining_secs(leases), Some(0));
    assert_eq!(leases.renew(&Actor::System, ID).await, Ok(TTL_SECS));
    revoke(leases.clone(), ID, term).await;
    assert_eq!(remaining_secs(leases), None);
    server.stop().await;
}

#[tokio::test]
async fn a_checkpoint_of_an_earlier_term_changes_no_lease() {
    let (server, term) = server().await;
    let leases = &server.services.leases;
    checkpoint(leases.clone(), vec![(ID, 5)], term - 1).await;
    assert_eq!(remaining_secs(leases), Some(0));
    checkpoint(leases.clone(), vec![(ID, 5)], term).await;
    assert_eq!(remaining_secs(leases), Some(5));
    // The renewal must clear the checkpoint. Otherwise a new leader would use the checkpoint and
    // shorten the renewed lease.
    assert_eq!(leases.renew(&Actor::System, ID).await, Ok(TTL_SECS));
    assert_eq!(remaining_secs(leases), Some(0));
    server.stop().await;
}

#[tokio::test]
async fn a_renewal_is_charged_to_its_connection_while_it_waits() {
    let (server, term) = server().await;
    let (leases, account) = (&server.services.leases, server.member.memory.account());
    let actor = Actor::Client(Client {
        credentials: None,
        connection: Connection {
            account: account.clone(),
            ..Connection::default()
        },
        by_gateway: false,
        audit: None,
        meter: None,
    });
    checkpoint(leases.clone(), vec![(ID, 5)], term).await;
    let mut renewal = Box::pin(leases.renew(&actor, ID));
    assert!(futures_util::poll!(&mut renewal).is_pending());
    assert_eq!(account.bytes(Use::Request), renew::RENEWAL_BYTES);
    assert_eq!(renewal.await, Ok(TTL_SECS));
    assert_eq!(account.bytes(Use::Request), 0);
    server.stop().await;
}

/// A checkpoint tells the next leader the remaining time of a lease. Once that leader has renewed
/// the lease, later leaders must not use the checkpoint.
#[tokio::test]
async fn renewal_after_a_checkpoint_survives_a_leader_change() {
    const US: i64 = 1_000_000;
    let directory = Arc::new(tempfile::tempdir().unwrap());
    let next_leader = || {
        let config = Config {
            // A new leader extends all leases by this time, because the old leader may have renewed
            // them without writing a log entry.
            election_timeout: Duration::from_secs(100),
            ..config()
        };
        TestServer::on(directory.clone(), config)
    };
    let left_us = async |server: &TestServer| {
        let left = server.services.leases.remaining(&Actor::System, ID).await;
        left.unwrap().unwrap().0
    };
    let server = next_leader().await;
    grant(&server.services.leases).await;
    let term = server.member.leadership.leading_term().unwrap();
    checkpoint(server.services.leases.clone(), vec![(ID, 5)], term).await;
    server.stop().await;

    let server = next_leader().await;
    assert!(left_us(&server).await < 106 * US);
    let renewed = server.services.leases.renew(&Actor::System, ID).await;
    assert_eq!(renewed, Ok(TTL_SECS));
    server.stop().await;

    let server = next_leader().await;
    assert!(left_us(&server).await > TTL_SECS * US);
    server.stop().await;
}

/// Expired leases wait in a queue to be revoked. Meanwhile, a client may revoke such a lease and
/// grant a new one with the same ID. The queued revocation must not end the new lease.
#[tokio::test]
async fn queued_revocation_skips_a_regranted_lease() {
    let (server, term) = server().await;
    let mut driver = CountdownTask::new(server.services.leases.clone());
    driver.term = Some(term);
    // The lease was revoked and granted again while this ID was in the queue.
    driver.expired.push_back(ID);
    driver.start_revokes();
    assert!(driver.in_flight.is_empty() && driver.expired.is_empty());
    drop(driver);
    server.stop().await;
}

/// The countdown follows the store with a delay. A client that has seen the deletion of a lease's
/// keys must not be told that the lease still exists.
#[tokio::test]
async fn revoked_lease_is_not_reported_while_the_countdown_lags() {
    let (server, term) = server().await;
    let leases = &server.services.leases;
    let lease = server.member.node.reads().view().lease(LeaseId(ID));
    let revoked = Verb::LeaseRevoke(LeaseRevoke {
        id: ID,
        expired_in_term: term,
    });
    let revoked = leases.proposer.propose(&Actor::System, revoked).await;
    leases.wait_followed(&revoked.unwrap()).await;
    assert_eq!(leases.remaining(&Actor::System, ID).await, Ok(None));
    // Simulate a countdown that has not processed the revocation yet.
    let lease = lease.unwrap().unwrap();
    leases.countdown.granted(&lease, leases.now_us());
    leases.followed.send_replace(lease.granted_index);
    assert_eq!(leases.renew(&Actor::System, ID).await, Ok(0));
    assert_eq!(leases.remaining(&Actor::System, ID).await, Ok(None));
    assert_eq!(leases.list(&Actor::System).await, Ok(Vec::new()));
    server.stop().await;
}

/// A new leader reads the leases from the store while the feed may still hold earlier changes.
#[tokio::test]
async fn a_change_from_before_the_loaded_state_is_skipped() {
    let (server, _) = server().await;
    let leases = &server.services.leases;
    let mut task = CountdownTask::new(leases.clone());
    task.follow_leadership().await;
    task.follow(&Changes {
        index: 1,
        changes: vec![StateChange::LeaseRevoked(LeaseId(ID))],
    });
    assert_eq!(leases.renew(&Actor::System, ID).await, Ok(TTL_SECS));
    drop(task);
    server.stop().await;
}
