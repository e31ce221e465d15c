//! The Downgrade RPC: lowers the cluster version, so that members of the previous minor version
//! can replace newer ones.
//!
//! In Sternpost, a downgrade changes the reported cluster version and the format of snapshots. It
//! converts no member's files, so the way to the older etcd leads through a snapshot.

use crate::{actor::Actor, error::ApiError, services::Services};
use std::sync::Arc;
use sternpost_config::version::{CLUSTER_VERSION, major_minor, major_minor_lenient};
use sternpost_proto::{
    etcdserverpb::{self as pb, downgrade_request::DowngradeAction},
    internal::{Downgrade, command::Verb},
};
use sternpost_storage::{EtcdMembers, ReadView};
use tonic::Status;

/// Validates, enables or cancels a downgrade.
pub async fn downgrade(
    services: Arc<Services>,
    actor: Actor,
    request: pb::DowngradeRequest,
) -> Result<pb::DowngradeResponse, Status> {
    let action = DowngradeAction::try_from(request.action).map_err(|_| ApiError::UnknownMethod)?;
    services.reader.read_index().await?;
    let view = services.member.node.reads().view();
    let answer = pb::DowngradeResponse {
        header: Some(services.member.current_header()),
        version: cluster_version(&view)?,
    };
    let target_version = match action {
        DowngradeAction::Validate => {
            target(&view, &request.version)?;
            return Ok(answer);
        }
        DowngradeAction::Enable => target(&view, &request.version)?,
        // As in etcd, cancelling is not an error if no downgrade is in progress.
        DowngradeAction::Cancel if view.downgrade_target().is_none() => return Ok(answer),
        DowngradeAction::Cancel => String::new(),
    };
    drop(view);
    tracing::info!(by = %actor, target = target_version, "downgrade: target version changed");
    let change = Verb::Downgrade(Downgrade { target_version });
    services.proposer.propose(&actor, change).await?;
    Ok(answer)
}

/// The downgrade information in a `Status` response.
pub fn info(view: &ReadView) -> pb::DowngradeInfo {
    let target = view.downgrade_target();
    pb::DowngradeInfo {
        enabled: target.is_some(),
        target_version: target.unwrap_or_default().to_owned(),
    }
}

/// The storage version that a member reports. It doesn't follow a downgrade: etcd's procedure would
/// take that as the signal to start the older etcd on the member's files.
pub fn storage_version(view: &ReadView) -> &str {
    let follows_etcd =
        view.etcd_members() != EtcdMembers::None && view.downgrade_target().is_none();
    let version = view.cluster_version().filter(|_| follows_etcd);
    version.unwrap_or(CLUSTER_VERSION)
}

fn cluster_version(view: &ReadView) -> Result<String, ApiError> {
    let version = view.cluster_version().and_then(major_minor);
    let (major, minor) = version.ok_or(ApiError::ClusterVersionUnavailable)?;
    Ok(format!("{major}.{minor}"))
}

/// Validates the target of a downgrade: it must be one minor version below the cluster version,
/// and no other downgrade may be in progress.
fn target(view: &ReadView, requested: &str) -> Result<String, ApiError> {
    let (major, minor) =
        major_minor_lenient(requested).ok_or(ApiError::WrongDowngradeVersionFormat)?;
    let cluster = view.cluster_version().and_then(major_minor);
    let cluster = cluster.ok_or(ApiError::ClusterVersionUnavailable)?;
    if (major, minor.checked_add(1)) != (cluster.0, Some(cluster.1)) {
        return Err(ApiError::InvalidDowngradeTargetVersion);
    }
    match view.downgrade_target() {
        Some(_) => Err(ApiError::DowngradeInProcess),
        None => Ok(format!("{major}.{minor}.0")),
    }
}
