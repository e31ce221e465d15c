//! Stops a copy of a member's data that runs beside its original.
//!
//! Two processes with one member ID could both vote in one term. A process whose peer URL isn't in
//! the member list was either moved or copied, so it keeps asking who answers at its listed URLs.
//! `--sternpost-join` has a check of its own, which also knows the names of the processes.

use super::leader::LeaderLink;
use crate::member::Member;
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal::MembersRequest;
use tokio::time::{sleep, timeout};

/// The pause between two attempts. It is short, because both processes can vote until one succeeds.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until it is known which process has this member's place.
pub async fn run(member: Arc<Member>, link: Arc<LeaderLink>) {
    if !member.config.sternpost_join.is_empty() {
        return;
    }
    while let Some(urls) = other_listed_urls(&member) {
        let asked = link.channel(0, urls);
        let answer = timeout(
            member.config.request_timeout(),
            asked.members(MembersRequest {}),
        );
        if let Ok(Ok(answer)) = answer.await {
            member.node.endpoint().guard().answer_at_own_url(&answer);
            return;
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// This member's listed peer URLs, unless the process advertises one of them, or has no peers.
fn other_listed_urls(member: &Member) -> Option<Vec<String>> {
    let view = member.node.reads().view();
    let own = member.identity.member_id;
    let (_, listed) = view.members().iter().find(|(id, _)| id.0 == own)?;
    let mut advertised = member.config.initial_advertise_peer_urls.iter();
    let is_in_place = advertised.any(|url| listed.peer_urls.contains(&url.to_string()));
    (!is_in_place && view.members().len() > 1).then(|| listed.peer_urls.clone())
}
