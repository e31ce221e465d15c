//! At startup, publishes this member's name and client URLs in the member list if they changed. The
//! same command begins timelines, and etcd's rules.

use crate::{
    actor::Actor,
    cluster::{breaks, timeline, version},
    error::ApiError,
    member::Member,
    read::Reader,
    write::propose::Proposer,
};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_config::{Config, Url, version::CLUSTER_VERSION};
use sternpost_proto::internal::{
    MemberAttributes, MemberRecord, Timeline, command::Verb, timeline::Cause,
};
use sternpost_raft::MembershipChange;
use sternpost_storage::{MemberId, StatePoint};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The pause after a failed attempt.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How often a member that was added as a voter checks whether it has its vote.
const VOTE_POLL_INTERVAL: Duration = Duration::from_millis(20);
const NO_QUORUM: &str = "clients are served once a majority of the voters runs; if it is lost for good, stop all members \
    and run `sternpost check DATA-DIR`";

/// Publishes the name and client URLs, then signals success by cancelling `published`. Each attempt
/// first reads the current state, so that a proposal that timed out but took effect is not
/// repeated.
pub async fn run(reader: Arc<Reader>, proposer: Arc<Proposer>, published: CancellationToken) {
    let mut may_have_rival = reader
        .member
        .node
        .endpoint()
        .guard()
        .may_have_rival
        .subscribe();
    let _ = may_have_rival.wait_for(|it| !it).await;
    while let Err(error) = try_publish(&reader, &proposer).await {
        tracing::warn!(
            error = error.text(),
            advice = NO_QUORUM,
            "publishing this member failed; retrying"
        );
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    wait_for_vote(&reader.member).await;
    published.cancel();
    version::decide(&proposer).await;
}

/// A member that was added as a voter is listed as one, but may not be promoted yet. It must not
/// look healthy until then, because operators go on to stop another member.
async fn wait_for_vote(member: &Member) {
    if member.is_joining() {
        tracing::info!("clients are served once the leader has given this member its vote");
    }
    let has_vote = || async {
        while member.is_joining() {
            tokio::time::sleep(VOTE_POLL_INTERVAL).await;
        }
    };
    while timeout(member.config.request_timeout(), has_vote())
        .await
        .is_err()
    {
        tracing::warn!(advice = NO_QUORUM, "this member has no vote yet");
    }
}

async fn try_publish(reader: &Reader, proposer: &Proposer) -> Result<(), ApiError> {
    let member = &reader.member;
    reader.read_index().await?;
    member.mode_decided().await;
    replace_default_peer_url(member).await?;
    let view = member.node.reads().view();
    let own = MemberId(member.identity.member_id);
    let known = view
        .members()
        .iter()
        .find(|(id, _)| *id == own)
        .map(|(_, record)| record);
    let attributes = attributes(member, timeline::at_start(member, &view));
    let is_known = known.is_some_and(|record| matches(record, &attributes));
    let has_version = view.cluster_version().is_some();
    if view.members().len() == 1 && known.is_some() && member.mixed().is_none() {
        // No other member needs to be asked, so the first command raises the level.
        proposer
            .feature_level
            .store(member.offered_level(), Relaxed);
    }
    drop(view);
    if !is_known || !attributes.lineage.is_empty() {
        tracing::info!(name = attributes.name, client_urls = ?attributes.client_urls, "publishing this member");
        proposer
            .propose(&Actor::System, Verb::MemberAttributes(attributes))
            .await?;
    }
    if !has_version && member.mixed().is_none() && member.leadership.leading_term().is_some() {
        version::propose(proposer, CLUSTER_VERSION).await?;
    }
    breaks::jump_if_urgent(proposer).await
}

/// Without `--initial-advertise-peer-urls`, `migrate` and `snapshot restore` list the only member at
/// localhost, where no second member could reach it. Its first start corrects that.
async fn replace_default_peer_url(member: &Member) -> Result<(), ApiError> {
    let view = member.node.reads().view();
    // A change of data that was taken over would lock etcd out.
    let is_restored = view.is_new_cluster() && view.takeover_terms().is_none();
    let default = sorted(&Config::default().initial_advertise_peer_urls);
    let has_default = matches!(view.members(), [(_, only)] if only.peer_urls == default);
    drop(view);
    let peer_urls = sorted(&member.config.initial_advertise_peer_urls);
    // Automatic membership updates the URLs itself.
    if member.config.sternpost_join.is_empty() && is_restored && has_default && peer_urls != default
    {
        tracing::info!(
            ?peer_urls,
            "replacing the default peer URL of the restored member"
        );
        let id = member.identity.member_id;
        let change = MembershipChange::Update { id, peer_urls };
        member.node.change_membership(change).await?;
    }
    Ok(())
}

/// Begins a timeline that has left the current one after the state `shared`.
pub async fn diverge(
    member: &Member,
    proposer: &Proposer,
    shared: StatePoint,
) -> Result<(), ApiError> {
    let lineage = timeline::branch_off(member, shared, Cause::Diverged);
    let command = Verb::MemberAttributes(attributes(member, lineage));
    proposer.propose(&Actor::System, command).await.map(drop)
}

/// Publishes the same attributes again. The entry can raise the feature level, or begin etcd's rules.
pub async fn repeat(proposer: &Proposer, begins_etcd_rules: bool) -> Result<(), ApiError> {
    let command = Verb::MemberAttributes(MemberAttributes {
        begins_etcd_rules,
        ..attributes(&proposer.member, Vec::new())
    });
    proposer.propose(&Actor::System, command).await.map(drop)
}

fn attributes(member: &Member, lineage: Vec<Timeline>) -> MemberAttributes {
    MemberAttributes {
        member_id: member.identity.member_id,
        name: member.config.name.clone(),
        client_urls: sorted(&member.config.advertise_client_urls),
        lineage,
        begins_etcd_rules: false,
    }
}

fn sorted(urls: &[Url]) -> Vec<String> {
    let mut texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
    texts.sort_unstable();
    texts
}

fn matches(record: &MemberRecord, attributes: &MemberAttributes) -> bool {
    record.name == attributes.name && record.client_urls == attributes.client_urls
}
