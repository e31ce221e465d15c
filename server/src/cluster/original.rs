//! Stops one of two processes that run on copies of a member's data. The longer log stays, and of
//! equal ones that at the listed URL.
//!
//! Two processes with one member ID could both vote in one term. A clone has the flags of its
//! original, so only the answer at the member's listed URLs tells them apart. A member that has moved,
//! or whose network doesn't lead back to itself, gets no answer and keeps asking.
//! `--sternpost-join` has a check of its own for a process that advertises another URL.

use super::leader::LeaderLink;
use crate::member::Member;
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal::MembersResponse;
use tokio::time::{sleep, timeout};

/// The pause between two attempts. It is short, because both processes can vote until one succeeds.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest further pause while there is a leader. The original may start at any time.
const CALM_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Runs until it is known which process has this member's place.
pub async fn run(member: Arc<Member>, link: Arc<LeaderLink>) {
    let guard = member.node.endpoint().guard();
    // Only an election is urgent, and a member that refuses its own certificate logs each attempt.
    let mut calm_interval = ASK_INTERVAL;
    while let Some(urls) = listed_urls(&member) {
        // A mixed cluster has connections only to its other members.
        if member.mixed().is_none()
            && let Some(answer) = ask(&member, &link, urls).await
            && guard.answer_at_own_url(&answer).await.is_break()
        {
            return;
        }
        sleep(ASK_INTERVAL).await;
        if let Some(leader) = member.leadership.now().leader {
            let lost = timeout(calm_interval, member.leadership.lost(leader)).await;
            if lost.is_err() {
                calm_interval = CALM_INTERVAL_MAX.min(2 * calm_interval);
            }
        }
    }
}

/// Asks the process at these URLs. If it is a rival with a shorter log, tells it so.
async fn ask(member: &Member, link: &LeaderLink, urls: Vec<String>) -> Option<MembersResponse> {
    let channel = link.channel(0, urls);
    let answer = link.members(&*channel).await?;
    let Some(challenge) = member.node.endpoint().guard().challenge(&answer).await else {
        return Some(answer);
    };
    let answer = timeout(member.config.request_timeout(), channel.members(challenge));
    answer.await.ok()?.ok()
}

/// This member's listed peer URLs, unless it has no peers, or `--sternpost-join` checks the process.
fn listed_urls(member: &Member) -> Option<Vec<String>> {
    let view = member.node.reads().view();
    let own = member.identity.member_id;
    let (_, listed) = view.members().iter().find(|(id, _)| id.0 == own)?;
    let mut advertised = member.config.initial_advertise_peer_urls.iter();
    let is_in_place = advertised.any(|url| listed.peer_urls.contains(&url.to_string()));
    let is_checked = !is_in_place && !member.config.sternpost_join.is_empty();
    (!is_checked && view.members().len() > 1).then(|| listed.peer_urls.clone())
}
