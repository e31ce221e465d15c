//! At startup, publishes this member's name and client URLs in the member list if they changed. The
//! same command begins timelines, and etcd's rules.

use crate::{
    actor::Actor,
    cluster::{timeline, version},
    error::ApiError,
    member::Member,
    read::Reader,
    write::propose::Proposer,
};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_config::version::CLUSTER_VERSION;
use sternpost_proto::internal::{
    MemberAttributes, MemberRecord, Timeline, command::Verb, timeline::Cause,
};
use sternpost_storage::{MemberId, StatePoint};
use tokio_util::sync::CancellationToken;

/// The pause after a failed attempt.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Publishes the name and client URLs, then signals success by cancelling `published`. Each attempt
/// first reads the current state, so that a proposal that timed out but took effect is not
/// repeated.
pub async fn run(reader: Arc<Reader>, proposer: Arc<Proposer>, published: CancellationToken) {
    while let Err(error) = try_publish(&reader, &proposer).await {
        tracing::warn!(
            error = error.text(),
            "publishing this member failed; retrying"
        );
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    published.cancel();
    version::decide(&proposer).await;
}

async fn try_publish(reader: &Reader, proposer: &Proposer) -> Result<(), ApiError> {
    let member = &reader.member;
    reader.read_index().await?;
    member.mode_decided().await;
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
    let mut client_urls: Vec<String> = member
        .config
        .advertise_client_urls
        .iter()
        .map(ToString::to_string)
        .collect();
    client_urls.sort_unstable();
    MemberAttributes {
        member_id: member.identity.member_id,
        name: member.config.name.clone(),
        client_urls,
        lineage,
        begins_etcd_rules: false,
    }
}

fn matches(record: &MemberRecord, attributes: &MemberAttributes) -> bool {
    record.name == attributes.name && record.client_urls == attributes.client_urls
}
