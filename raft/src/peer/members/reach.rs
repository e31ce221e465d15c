//! Finds out which members this member can reach. The leader's own connections don't show whether
//! a follower could lead the cluster.

use crate::{
    peer::{
        server::endpoint::EndpointParts,
        transport::{Purpose, Route},
        wire::caller::Caller,
    },
    types::Identity,
};
use futures_util::future::join_all;
use sternpost_proto::internal as pb;
use sternpost_storage::ReadHandle;
use tokio::time::timeout;

/// Returns those of `members` that respond within an election timeout.
pub(in crate::peer) async fn reachable(parts: &EndpointParts, members: &[u64]) -> Vec<u64> {
    let limit = parts.disks.election_timeout;
    let mut calls = Vec::new();
    for route in routes(parts.identity, &parts.reads, members) {
        let id = route.caller.to;
        let channel = parts.transport.channel(route);
        calls.push(async move {
            let answer = timeout(limit, channel.members(pb::MembersRequest::default())).await;
            matches!(answer, Ok(Ok(_))).then_some(id)
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// The routes to those of `members` that are in this member's member list.
pub(crate) fn routes(own: Identity, reads: &ReadHandle, members: &[u64]) -> Vec<Route> {
    let view = reads.view();
    let listed = view.members().iter();
    let asked = listed.filter(|(id, _)| members.contains(&id.0));
    let routes = asked.map(|(id, record)| Route {
        caller: Caller::new(own.cluster_id, own.member_id, id.0),
        urls: record.peer_urls.clone(),
        purpose: Purpose::Control,
    });
    routes.collect()
}
