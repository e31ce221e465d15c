//! The cluster version, which the leader sets. Normally it is the newest version whose features all
//! members support. During a downgrade, it is an older version.
//!
//! The leader also sets a common starting log entry for the members' state digests (running
//! checksums of the applied state, used to detect corruption). This is needed after Sternpost takes
//! over an etcd cluster: each member's digest then starts at a different entry, so the digests
//! can't be compared.

use crate::{actor::Actor, error::ApiError, write::propose::Proposer};
use std::time::Duration;
use sternpost_config::version::CLUSTER_VERSION;
use sternpost_proto::internal::{ClusterVersion, DigestBase, command::Verb};
use sternpost_storage::ReadView;

/// How often the leader checks the version. Reading the current view is cheap.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the version until the server stops. Every member runs this loop, because a new leader may
/// have to finish what its predecessor left undone.
pub async fn decide(proposer: &Proposer) {
    let member = &proposer.member;
    // A newer cluster version would crash older etcd members.
    member.mixed_ended().await;
    let mut leadership = member.node.leadership();
    loop {
        if member.leadership.leading_term().is_none() {
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        }
        let view = member.node.reads().view();
        let (next, is_comparable) = (next(&view), view.digest_is_comparable());
        let etcd_term = view.takeover_terms().map_or(0, |log| log.last_term);
        drop(view);
        if let Some(next) = next
            && let Err(error) = propose(proposer, &next).await
        {
            let error = error.text();
            tracing::warn!(error, "setting the cluster version failed; retrying");
        }
        let base = Verb::DigestBase(DigestBase { etcd_term });
        if !is_comparable && let Err(error) = proposer.propose(&Actor::System, base).await {
            let error = error.text();
            tracing::warn!(error, "setting the state digest base failed; retrying");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The version to set, or `None` if no change is needed.
fn next(view: &ReadView) -> Option<String> {
    let wanted = view.downgrade_target().unwrap_or(CLUSTER_VERSION);
    (view.cluster_version() != Some(wanted)).then(|| wanted.to_owned())
}

/// Proposes this cluster version.
pub async fn propose(proposer: &Proposer, version: &str) -> Result<(), ApiError> {
    tracing::info!("cluster-version" = version, "setting the cluster version");
    let version = ClusterVersion {
        version: version.to_owned(),
    };
    proposer
        .propose(&Actor::System, Verb::ClusterVersion(version))
        .await?;
    Ok(())
}
