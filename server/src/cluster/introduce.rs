//! Connects a new member to the others if no leader reaches it.
//!
//! A new member gets its member list from the leader, and dials no member before that. If a firewall
//! closes its peer port, the leader then has no connection on which to ask for a `callback`.

use super::leader::LeaderLink;
use crate::member::Member;
use futures_util::future::join_all;
use std::sync::Arc;
use sternpost_proto::internal::MembersResponse;
use sternpost_raft::peer::PeerChannel;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Keeps a connection to each member that `--initial-cluster` leads to, until this member has caught
/// up and published its name.
pub async fn run(member: Arc<Member>, link: Arc<LeaderLink>, published: CancellationToken) {
    if !member.node.members().is_empty() {
        return;
    }
    let introducing = async {
        let mut channels = Vec::new();
        loop {
            sleep(member.config.election_timeout).await;
            if member.leadership.has_leader() || member.mixed().is_some() {
                continue;
            }
            if channels.is_empty() {
                channels = channels_to_others(&member, &link).await;
            }
            member_lists(&link, &channels).await;
        }
    };
    published.run_until_cancelled(introducing).await;
}

/// Empty if no member answers.
async fn channels_to_others(member: &Member, link: &LeaderLink) -> Vec<Arc<dyn PeerChannel>> {
    let config = &member.config;
    let listed = config
        .initial_cluster
        .iter()
        .filter(|it| it.name != config.name);
    let listed: Vec<_> = listed
        .map(|it| link.channel(0, vec![it.url.to_string()]))
        .collect();
    let list = member_lists(link, &listed).await.pop().unwrap_or_default();
    let nodes = list.members.into_iter().filter_map(|it| it.node);
    let others = nodes.filter(|it| it.id != member.identity.member_id);
    others.map(|it| link.channel(it.id, it.peer_urls)).collect()
}

/// Makes a call on each channel, which connects it.
async fn member_lists(
    link: &LeaderLink,
    channels: &[Arc<dyn PeerChannel>],
) -> Vec<MembersResponse> {
    let answers = join_all(channels.iter().map(|it| link.members(&**it))).await;
    answers.into_iter().flatten().collect()
}
