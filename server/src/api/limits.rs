//! Lists and changes the rules of `sternpost limit`. These calls pass no rule and no queue.

use crate::{
    actor::Actor, error::ApiError, member::Member, read::ReadClass, rpc, services::Services,
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use sternpost_inspect::{rules, unix_millis};
use sternpost_proto::{
    delimited_fields,
    internal::{LimitChange, command::Verb},
    sternpostpb as pb,
};
use sternpost_storage::{
    ReadError, ReadHandle, Rejection, feature_level,
    limits::{RULES_MAX, has_expired, quota_prefixes},
    long_key_cost,
};
use tokio::time::Instant;
use tonic::Status;

/// A new cluster raises its feature level within this time.
const LEVEL_WAIT: Duration = Duration::from_secs(5);
/// How often a new quota's prefix is measured, if compactions overtake the measurement.
const ATTEMPTS_MAX: usize = 3;

/// The rules that are in force.
pub async fn list(
    services: Arc<Services>,
    _: Actor,
    _: pb::LimitsRequest,
) -> Result<pb::LimitsResponse, Status> {
    services.reader.read_index().await?;
    Ok(current(&services.member))
}

/// Decodes a change, unless it names so many rules that they could exhaust the memory. Replacing
/// all rules names twice their maximum.
pub fn decode(encoded: Bytes) -> Result<pb::ChangeLimitsRequest, Status> {
    if delimited_fields(&encoded).nth(2 * RULES_MAX).is_some() {
        return Err(ApiError::from(Rejection::TooManyRules).into());
    }
    rpc::decode(encoded)
}

/// Sets and removes rules.
pub async fn change(
    services: Arc<Services>,
    actor: Actor,
    request: pb::ChangeLimitsRequest,
) -> Result<pb::LimitsResponse, Status> {
    let member = &services.member;
    services.reader.read_index().await?;
    let pb::LimitsResponse {
        rules, unix_millis, ..
    } = current(member);
    let [removed, set] = rules::resolve(&request, &rules, unix_millis)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    wait_for_level(member, rules::level_for(&set, &removed, &rules)).await?;
    let key_cost = set.iter().map(|it| long_key_cost(it.prefix.len())).sum();
    let _pending = services.writes.admit_keys(&actor, key_cost).await?;
    let change = LimitChange {
        removed,
        set,
        unix_millis,
        ..LimitChange::default()
    };
    let mut result = Err(ApiError::Compacted);
    for _ in 0..ATTEMPTS_MAX {
        if result == Err(ApiError::Compacted) {
            result = propose(&services, &actor, change.clone()).await;
        }
    }
    result?;
    for (rules, action) in [(&change.removed, "removed"), (&change.set, "set")] {
        for rule in rules.iter().map(rules::describe) {
            tracing::info!(rule, action, by = %actor, "a limit has changed");
        }
    }
    member.rates.update(member.node.reads());
    Ok(current(member))
}

fn current(member: &Member) -> pb::LimitsResponse {
    let (view, unix_millis) = (member.node.reads().view(), unix_millis() as i64);
    let rules = view.limits().rules().iter();
    pb::LimitsResponse {
        rules: rules
            .filter(|it| !has_expired(it, unix_millis))
            .cloned()
            .collect(),
        sizes: view.limits().sizes().to_vec(),
        unix_millis,
    }
}

async fn wait_for_level(member: &Member, level: u32) -> Result<(), ApiError> {
    let has_level = || member.node.reads().view().feature_level() >= level;
    let waited = member
        .wait_until(has_level, Instant::now() + LEVEL_WAIT)
        .await;
    waited.map_err(|_| match member.mixed() {
        Some(_) => ApiError::NotWhileMixed,
        None if level == feature_level::LIMITS => ApiError::LimitsUnsupported,
        None => ApiError::LayeredRulesUnsupported,
    })
}

async fn propose(
    services: &Services,
    actor: &Actor,
    mut change: LimitChange,
) -> Result<(), ApiError> {
    if !quota_prefixes(&change.set).is_empty() {
        let reads = services.member.node.reads().clone();
        let measured = move || measure(&reads, change);
        change = services
            .reader
            .pool
            .run(ReadClass::Hashes, measured)
            .await??;
    }
    let proposed = services.proposer.propose(actor, Verb::Limits(change));
    proposed.await.map(drop)
}

/// Adds the sizes of the prefixes with quotas. The changes during the measurement are added here too,
/// so that few are left for the apply thread.
fn measure(reads: &ReadHandle, mut change: LimitChange) -> Result<LimitChange, ReadError> {
    let view = reads.view();
    for prefix in quota_prefixes(&change.set) {
        let known = view.limits().sizes().iter().find(|it| it.prefix == prefix);
        change.counted.push(match known {
            Some(size) => size.clone(),
            None => view.prefix_size(prefix)?,
        });
    }
    let newest = reads.view();
    newest.update_sizes(&mut change.counted, view.revision())?;
    change.counted_revision = newest.revision();
    Ok(change)
}
