//! At startup, publishes this member's name and client URLs in the member list if they changed.

use crate::{
    actor::Actor, cluster::version, error::ApiError, member::Member, read::Reader,
    write::propose::Proposer,
};
use std::{sync::Arc, time::Duration};
use sternpost_config::version::CLUSTER_VERSION;
use sternpost_proto::internal::{MemberAttributes, MemberRecord, command::Verb};
use sternpost_storage::MemberId;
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
    let view = member.node.reads().view();
    let own = MemberId(member.identity.member_id);
    let known = view
        .members()
        .iter()
        .find(|(id, _)| *id == own)
        .map(|(_, record)| record);
    let attributes = attributes(member);
    let is_known = known.is_some_and(|record| matches(record, &attributes));
    let has_version = view.cluster_version().is_some();
    drop(view);
    if !is_known {
        tracing::info!(name = attributes.name, client_urls = ?attributes.client_urls, "publishing this member");
        proposer
            .propose(&Actor::System, Verb::MemberAttributes(attributes))
            .await?;
    }
    if !has_version && member.leadership.leading_term().is_some() {
        version::propose(proposer, CLUSTER_VERSION).await?;
    }
    Ok(())
}

fn attributes(member: &Member) -> MemberAttributes {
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
    }
}

fn matches(record: &MemberRecord, attributes: &MemberAttributes) -> bool {
    record.name == attributes.name && record.client_urls == attributes.client_urls
}
