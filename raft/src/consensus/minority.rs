//! Stops a member whose history can't get a quorum, so that the operator notices its writes.
//!
//! A leader with another history proves nothing, because it may be a copy that calls from anywhere.
//! So after the guard has refused one, this task asks the voters themselves. The member stops only if
//! those that have left its history leave it without a quorum.

use crate::{
    apply::Raft,
    guard::Refusal,
    peer::{Peers, Purpose, ask_until_answered},
    status::stopped,
    types::Membership,
};
use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::collections::BTreeSet;
use sternpost_proto::internal::MembersRequest;
use tokio::{sync::watch, time::sleep};

/// Runs until the node stops.
pub(super) async fn stop_in_minority(raft: Raft, peers: Peers, mut stop: watch::Receiver<bool>) {
    let mut refused = peers.guard.foreign_leader.subscribe();
    let work = async {
        while refused.changed().await.is_ok() {
            let stored = raft
                .server_metrics()
                .borrow_watched()
                .membership_config
                .clone();
            let membership = stored.membership();
            let others = membership.voter_ids();
            let others = others.filter(|id| *id != peers.identity.member_id);
            let asked = others.map(|id| if_foreign(&peers, membership, id));
            let foreign: BTreeSet<u64> = join_all(asked).await.into_iter().flatten().collect();
            let lacks_quorum =
                |voters: &BTreeSet<u64>| 2 * voters.difference(&foreign).count() <= voters.len();
            if membership.get_joint_config().iter().any(lacks_quorum) {
                peers.guard.stop(Refusal::Minority);
                return;
            }
            sleep(peers.timing.ask_again()).await;
        }
    };
    tokio::select! {
        () = stopped(&mut stop) => {}
        () = work => {}
    }
}

/// Returns the voter's ID if it answers, and has another history.
async fn if_foreign(peers: &Peers, membership: &Membership, id: u64) -> Option<u64> {
    let channel = peers.channel(id, &membership.get_node(&id)?.peer_urls, Purpose::Control);
    let answer = ask_until_answered(peers.timing, || channel.members(MembersRequest::default()));
    let answer = answer.await.ok()?;
    let is_ours = peers.guard.members_answer(&answer).ok()?;
    (!is_ours).then_some(id)
}
