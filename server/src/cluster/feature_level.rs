//! Raises the cluster's feature level once every member supports a higher one (docs/adr/0032).

use super::{probe::Prober, publish};
use crate::write::propose::Proposer;
use futures_util::future::join_all;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_storage::{
    EtcdMembers,
    feature_level::{ETCD_RULES, supported},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The pause between two attempts, and the time that members have to answer.
const INTERVAL: Duration = Duration::from_secs(1);

/// Follows the cluster's level, and raises it while this member leads. Ends when the cluster has
/// the newest level that this version supports.
pub async fn run(prober: Arc<Prober>, proposer: Arc<Proposer>, published: CancellationToken) {
    let member = &proposer.member;
    let mut last_reason = None;
    published.cancelled().await;
    begin_etcd_rules(&prober, &proposer).await;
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
                Some(common) if common <= level => {
                    Some("a member runs an older version, or has --sternpost-keep-feature-level")
                }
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

/// The level can't rise in mixed mode, since etcd's snapshots would lose it. So a store that doesn't
/// follow etcd's rules yet begins them by an entry, once all Sternpost members offer them.
async fn begin_etcd_rules(prober: &Prober, proposer: &Proposer) {
    let (member, mut has_logged) = (&proposer.member, false);
    while member.mixed().is_some()
        && member.node.reads().view().etcd_members() == EtcdMembers::Ignored
    {
        if common_level(prober).await >= Some(ETCD_RULES) {
            match publish::repeat(proposer, true).await {
                Ok(()) => tracing::info!("all Sternpost members now apply entries by etcd's rules"),
                Err(error) => {
                    tracing::warn!(
                        error = error.text(),
                        "beginning etcd's rules failed; retrying"
                    );
                }
            }
        } else if !std::mem::replace(&mut has_logged, true) {
            tracing::warn!(
                "entries are applied by the rules of the previous version until all members answer, and no Sternpost member runs that version or has --sternpost-keep-feature-level"
            );
        }
        sleep(INTERVAL).await;
    }
}

/// The newest level that all Sternpost members offer now, learners included. `None` if one doesn't
/// answer: it may be on its way back to an older version.
async fn common_level(prober: &Prober) -> Option<u32> {
    let member = &prober.member;
    let others = || {
        let mut others = prober.others();
        others.retain(|(id, _)| !member.mixed().is_some_and(|it| it.runs_etcd(*id)));
        others
    };
    let asked = others().into_iter().map(|(id, mut client)| async move {
        Some((id, prober.ask(id, &mut client, None).await?.feature_level))
    });
    let answers = timeout(INTERVAL, join_all(asked)).await.ok()?;
    // Read the members again, because one may have been added meanwhile.
    others()
        .iter()
        .try_fold(member.offered_level(), |common, (id, _)| {
            let (_, level) = answers.iter().flatten().find(|(from, _)| from == id)?;
            Some(common.min(*level))
        })
}

/// Proposes a command of this level that changes nothing else.
async fn raise(proposer: &Proposer, level: u32) {
    proposer.feature_level.store(level, Relaxed);
    if let Err(error) = publish::repeat(proposer, false).await {
        tracing::warn!(
            error = error.text(),
            "raising the feature level failed; retrying"
        );
    }
}
