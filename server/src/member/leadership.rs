//! The current leader, in the form that request handlers need.

use parking_lot::Mutex;
use std::time::Duration;
use sternpost_metrics::Metrics;
use sternpost_raft::Leadership;
use tokio::{
    sync::watch,
    time::{Instant, error::Elapsed, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

/// If there is no leader for this many election timeouts, streams that require a leader end, as in
/// etcd.
const LEADER_LOSS_ELECTIONS: u32 = 3;

/// The current leadership, and when it was first seen.
pub struct LeadershipView {
    member_id: u64,
    receiver: watch::Receiver<Leadership>,
    elected_at: Mutex<Option<Instant>>,
    leader_loss: Mutex<CancellationToken>,
}

impl LeadershipView {
    /// Reads the leadership from `receiver`.
    pub fn new(member_id: u64, receiver: watch::Receiver<Leadership>) -> Self {
        Self {
            member_id,
            receiver,
            elected_at: Mutex::new(None),
            leader_loss: Mutex::default(),
        }
    }

    /// The current term and leader.
    pub fn now(&self) -> Leadership {
        *self.receiver.borrow()
    }

    /// Whether a leader is known.
    pub fn has_leader(&self) -> bool {
        self.now().leader.is_some()
    }

    /// The current term if this member is the leader and a quorum supports it.
    pub fn leading_term(&self) -> Option<u64> {
        let now = self.now();
        (now.leads && now.leader == Some(self.member_id)).then_some(now.term)
    }

    /// Returns a token that is cancelled once there has been no leader for three election timeouts.
    /// The cancellation ends the requests that require a leader.
    pub fn leader_loss(&self) -> CancellationToken {
        self.leader_loss.lock().clone()
    }

    /// When the current leader was first seen.
    pub fn elected_at(&self) -> Option<Instant> {
        *self.elected_at.lock()
    }

    /// Waits until a leader is known.
    pub async fn wait_for_leader(&self, deadline: Instant) -> Result<(), Elapsed> {
        self.wait(deadline, |now| now.leader.is_some()).await
    }

    /// Waits until `leader` is no longer the known leader.
    pub async fn lost(&self, leader: u64) {
        let mut receiver = self.receiver.clone();
        let lost = receiver.wait_for(|now| now.leader != Some(leader));
        if lost.await.is_err() {
            // The node has stopped. Never return: callers detect the shutdown themselves.
            std::future::pending::<()>().await;
        }
    }

    async fn wait(
        &self,
        deadline: Instant,
        until: impl Fn(&Leadership) -> bool,
    ) -> Result<(), Elapsed> {
        let mut receiver = self.receiver.clone();
        let came = timeout_at(deadline, receiver.wait_for(until))
            .await?
            .is_ok();
        if came {
            return Ok(());
        }
        // The node has stopped. Wait for the deadline, so that the caller gets the usual timeout.
        timeout_at(deadline, std::future::pending()).await
    }

    /// Records and logs each change of leader until the node stops. The log messages are etcd's.
    pub async fn follow(&self, metrics: &Metrics) {
        let mut receiver = self.receiver.clone();
        let mut last = None;
        let own = self.member_id;
        loop {
            let Leadership { leader, term, .. } = *receiver.borrow_and_update();
            match (last, leader) {
                (old, Some(new)) if old != leader => {
                    *self.elected_at.lock() = Some(Instant::now());
                    metrics.server.leader_changes_seen.inc();
                    tracing::info!("raft.node: {own:x} elected leader {new:x} at term {term}");
                }
                (Some(old), None) => {
                    tracing::info!("raft.node: {own:x} lost leader {old:x} at term {term}");
                }
                _ => {}
            }
            last = leader;
            if receiver.changed().await.is_err() {
                return;
            }
        }
    }

    /// Ends the streams that require a leader once the member has had no leader for too long.
    pub async fn watch_leader_loss(&self, election_timeout: Duration) {
        let limit = LEADER_LOSS_ELECTIONS * election_timeout;
        let mut leadership = self.receiver.clone();
        loop {
            if leadership
                .wait_for(|now| now.leader.is_none())
                .await
                .is_err()
            {
                return;
            }
            let back = leadership.wait_for(|now| now.leader.is_some());
            match timeout(limit, back).await {
                Ok(Ok(_)) => continue,
                Ok(Err(_)) => return,
                Err(_elapsed) => {}
            }
            // Cancel the old token and install a new one for future streams. The new token isn't
            // used before there is a leader again, because those streams can't start without one.
            std::mem::take(&mut *self.leader_loss.lock()).cancel();
            if leadership
                .wait_for(|now| now.leader.is_some())
                .await
                .is_err()
            {
                return;
            }
        }
    }
}
