//! Keeps connections to all other members, whatever their role, so that an election needs neither
//! DNS nor a handshake.

use crate::{apply::Raft, peer::Peers, status::stopped, types::etcd_change::VIRTUAL_VOTER};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Follows the membership until stopped.
pub(super) async fn keep_connections(raft: Raft, peers: Peers, mut stop: watch::Receiver<bool>) {
    let mut kept: BTreeMap<u64, (Vec<String>, AbortOnDropHandle<()>)> = BTreeMap::new();
    let metrics = raft.server_metrics();
    loop {
        let stored = metrics.borrow_watched().membership_config.clone();
        let membership = stored.membership();
        kept.retain(|id, _| membership.get_node(id).is_some());
        let is_other = |id: u64| ![peers.identity.member_id, VIRTUAL_VOTER].contains(&id);
        for (id, node) in membership.nodes().filter(|(id, _)| is_other(**id)) {
            let urls = peers.urls(*id, &node.peer_urls);
            if kept.get(id).is_none_or(|(known, _)| *known != urls) {
                let keeping = peers.transport.keep(peers.caller(*id), &urls);
                kept.insert(*id, (urls, AbortOnDropHandle::new(tokio::spawn(keeping))));
            }
        }
        tokio::select! {
            () = stopped(&mut stop) => return,
            () = tokio::time::sleep(peers.timing.ask_again()) => {}
        }
    }
}
