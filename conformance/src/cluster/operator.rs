//! Changes the membership of a new cluster as early as etcd's documentation allows, like an
//! operator's script.

use super::{Cluster, member};
use crate::client::Client;
use crate::environment::Condition;
use crate::wait;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// According to etcd's documentation, a cluster must accept a membership change once it has been
/// running for this long.
const DOCUMENTED_DELAY: Duration = Duration::from_secs(5);
/// Minimum cluster size. Smaller clusters are skipped, because adding a member that does not run
/// can leave them without a quorum.
const MEMBERS_MIN: usize = 3;

impl Cluster {
    /// If the test environment has the condition `EarlyChanges`, adds a member five seconds after
    /// the cluster has started, and then removes that member. Neither request is retried.
    ///
    /// # Panics
    /// When a request is rejected.
    pub(super) fn change_members_early(&self) {
        let whole = self.running().len() == self.size();
        // Skip a cluster of three that has a slow member. While the added member exists, a quorum
        // is three of four members and must include the slow member. That member's disk is still
        // busy with the writes from startup, so a request could time out.
        let needs_slow = self.size() == MEMBERS_MIN && self.test_env().has(Condition::SlowFollower);
        let has = self.test_env().has(Condition::EarlyChanges);
        if !has || !whole || needs_slow || self.size() < MEMBERS_MIN {
            return;
        }
        std::thread::sleep(DOCUMENTED_DELAY);
        let url = self.urls(member::MEMBERS_MAX - 1).0;
        let changed = wait::block_on(|| async {
            let client = Client::lazy(self.endpoint(0), self.credentials());
            add_and_remove(client, url).await
        });
        if let Err(status) = changed {
            let name = self.name();
            panic!(
                "{name} rejects a membership change {DOCUMENTED_DELAY:?} after a start: {status}"
            );
        }
    }
}

async fn add_and_remove(client: Client, url: String) -> Result<(), Status> {
    let mut client = client.cluster;
    let add = pb::MemberAddRequest {
        peer_ur_ls: vec![url],
        is_learner: false,
    };
    let added = client.member_add(add).await?.into_inner().member;
    let id = added.map_or(0, |member| member.id);
    client.member_remove(pb::MemberRemoveRequest { id }).await?;
    Ok(())
}
