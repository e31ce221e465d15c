//! Ends a joint configuration once it is committed. A change of voters begins one if the cluster may
//! have etcd members (`types::etcd_change`). A stored log may also end in one.

use crate::{
    apply::Raft,
    status::stopped,
    types::{Leadership, StoredMembership, membership},
};
use openraft::{async_runtime::watch::WatchReceiver as _, raft::Precondition};
use std::time::Duration;
use tokio::sync::watch;

/// The pause between attempts.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The task that completes a joint configuration.
pub(crate) struct JointEnd {
    pub(crate) raft: Raft,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl JointEnd {
    /// Runs until stopped.
    pub(crate) async fn run(mut self) {
        let mut stop = self.stop.clone();
        tokio::select! {
            () = stopped(&mut stop) => {}
            () = self.follow() => {}
        }
    }

    async fn follow(&mut self) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let leads = |leadership: &Leadership| leadership.leads;
            if self.leadership.wait_for(leads).await.is_err() {
                return;
            }
            let committed = {
                let now = metrics.borrow_and_update();
                let last = &now.membership_config;
                (*last == now.committed_membership_config).then(|| last.clone())
            };
            if let Some(last) = committed
                && let Err(error) = self.finish(&last).await
            {
                tracing::warn!("membership change not completed: {error}");
                tokio::time::sleep(RETRY_PAUSE).await;
            } else if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Ends the configuration `last` if it is joint, and still the newest.
    async fn finish(&self, last: &StoredMembership) -> Result<(), String> {
        let Some(target) = membership::joint_target(last) else {
            return Ok(());
        };
        let only_if_last = [Precondition::LastMembershipLogId {
            last_membership_log_id: *last.log_id(),
        }];
        let finished = self.raft.change_membership_if(target, false, only_if_last);
        finished.await.map(drop).map_err(|error| error.to_string())
    }
}
