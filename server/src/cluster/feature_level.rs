//! Raises the cluster's feature level once every member supports a higher one (docs/adr/0032).

use super::{probe::Prober, version};
use crate::write::propose::Proposer;
use futures_util::future::join_all;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_proto::internal::ProbeRequest;
use sternpost_storage::feature_level::supported;
use tokio::time::{sleep, timeout};

/// The pause between two attempts, and the time that members have to answer.
const INTERVAL: Duration = Duration::from_secs(1);

/// Follows the cluster's level, and raises it while this member leads. Ends when the cluster has
/// the newest level that this version supports.
pub async fn run(prober: Arc<Prober>, proposer: Arc<Proposer>) {
    let member = &proposer.member;
    let mut last_reason = None;
    member.mixed_ended().await;
    loop {
        let level = member.node.reads().view().feature_level();
        if proposer.feature_level.swap(level, Relaxed) < level {
            tracing::info!(
                feature_level = level,
                "the cluster's feature level has risen"
            );
        }
        if level == supported() {
            return;
        }
        if member.leadership.leading_term().is_some() {
            let reason = match common_level(&prober).await {
                None => Some("a member does not report its level"),
                Some(common) if common <= level => Some("a member runs an older version"),
                Some(common) => {
                    raise(&proposer, common).await;
                    proposer.feature_level.store(level, Relaxed);
                    None
                }
            };
            if std::mem::replace(&mut last_reason, reason) != reason
                && let Some(reason) = reason
            {
                tracing::info!(feature_level = level, reason, "keeping the feature level");
            }
        }
        sleep(INTERVAL).await;
    }
}

/// The newest level that all members support now, learners included. `None` if one doesn't answer:
/// it may be on its way back to an older version.
async fn common_level(prober: &Prober) -> Option<u32> {
    let asked = prober
        .others()
        .into_iter()
        .map(|(id, mut client)| async move {
            let message = ProbeRequest {
                take_backups: prober.backup_duty.is_assigned_to(id),
                ..ProbeRequest::default()
            };
            let answer = client.probe(prober.request(id, message)).await.ok()?;
            Some((id, answer.into_inner().feature_level))
        });
    let answers = timeout(INTERVAL, join_all(asked)).await.ok()?;
    // Read the members again, because one may have been added meanwhile.
    prober
        .others()
        .iter()
        .try_fold(supported(), |common, (id, _)| {
            let (_, level) = answers.iter().flatten().find(|(from, _)| from == id)?;
            Some(common.min(*level))
        })
}

/// Proposes a command of this level that changes nothing else.
async fn raise(proposer: &Proposer, level: u32) {
    let current = proposer
        .member
        .node
        .reads()
        .view()
        .cluster_version()
        .map(str::to_owned);
    let Some(current) = current else { return };
    proposer.feature_level.store(level, Relaxed);
    if let Err(error) = version::propose(proposer, &current).await {
        tracing::warn!(
            error = error.text(),
            "raising the feature level failed; retrying"
        );
    }
}
