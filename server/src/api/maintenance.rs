//! The Maintenance service: alarms, status, hashes, defragmentation, snapshots, leadership
//! transfer.

use super::{downgrade, generated::maintenance_server::Maintenance, timing::record_duration};
use crate::{
    actor::Actor,
    error::ApiError,
    member::Member,
    read::{HASH_STEP_ROWS, ReadClass, throttle::Throttle},
    rpc::{self, Reply, ReplyStream},
    services::Services,
};
use futures_util::TryStreamExt as _;
use std::{sync::Arc, time::Instant};
use sternpost_config::Config;
use sternpost_config::version::ETCD_VERSION;
use sternpost_metrics::RequestKind;
use sternpost_proto::{
    etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction},
    internal::{AlarmChange, command::Verb},
};
use sternpost_raft::TransferError;
use sternpost_storage::{Fault, MemberId, Response as Answer};
use tonic::Status;

#[tonic::async_trait]
impl Maintenance for Services {
    type SnapshotStream = rpc::Replies<pb::SnapshotResponse>;

    async fn alarm(
        self: Arc<Self>,
        request: rpc::Request<pb::AlarmRequest>,
    ) -> rpc::Response<pb::AlarmResponse> {
        rpc::unary(self, request, alarm).await
    }

    async fn status(
        self: Arc<Self>,
        request: rpc::Request<pb::StatusRequest>,
    ) -> rpc::Response<pb::StatusResponse> {
        rpc::unary(self, request, status).await
    }

    async fn defragment(
        self: Arc<Self>,
        request: rpc::Request<pb::DefragmentRequest>,
    ) -> rpc::Response<pb::DefragmentResponse> {
        rpc::unary(self, request, defragment).await
    }

    async fn hash(
        self: Arc<Self>,
        request: rpc::Request<pb::HashRequest>,
    ) -> rpc::Response<pb::HashResponse> {
        rpc::unary(self, request, hash).await
    }

    async fn hash_kv(
        self: Arc<Self>,
        request: rpc::Request<pb::HashKvRequest>,
    ) -> rpc::Response<pb::HashKvResponse> {
        rpc::unary(self, request, hash_kv).await
    }

    async fn snapshot(
        self: Arc<Self>,
        request: rpc::Request<pb::SnapshotRequest>,
    ) -> rpc::StreamResponse<pb::SnapshotResponse> {
        rpc::server_stream(self, request, snapshot).await
    }

    async fn move_leader(
        self: Arc<Self>,
        request: rpc::Request<pb::MoveLeaderRequest>,
    ) -> rpc::Response<pb::MoveLeaderResponse> {
        rpc::unary(self, request, move_leader).await
    }

    async fn downgrade(
        self: Arc<Self>,
        request: rpc::Request<pb::DowngradeRequest>,
    ) -> rpc::Response<pb::DowngradeResponse> {
        rpc::unary(self, request, downgrade::downgrade).await
    }
}

async fn alarm(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    Ok(alarm_checked(&services, &actor, request).await?)
}

async fn status(
    services: Arc<Services>,
    _: Actor,
    _: pb::StatusRequest,
) -> Result<pb::StatusResponse, Status> {
    Ok(status_of(&services.member))
}

/// The `Status` response of this member. It needs no leader.
fn status_of(member: &Member) -> pb::StatusResponse {
    let node = member.node.status();
    let sizes = member.node.reads().sizes();
    let view = member.node.reads().view();
    let mut errors = Vec::new();
    if node.leadership.leader.is_none() {
        errors.push(ApiError::NoLeader.text().to_owned());
    }
    errors.extend(view.alarms().iter().map(alarm_text));
    if member.node.space().is_exhausted() {
        errors.push(sternpost_raft::EXHAUSTED.to_owned());
    }
    errors.extend(member.shedding.report());
    // A log that began in etcd has no entry 0. Tools compare the indexes of members.
    let as_etcd = |index: u64| index.saturating_sub(member.mixed().is_some().into());
    pb::StatusResponse {
        header: Some(member.header(view.revision())),
        version: ETCD_VERSION.to_owned(),
        // Never 0: etcdctl divides by it.
        db_size: i64::try_from(sizes.db_reported_bytes).unwrap_or(i64::MAX),
        leader: node.leadership.leader.unwrap_or(0),
        raft_index: as_etcd(node.committed_index),
        raft_term: node.leadership.term,
        raft_applied_index: as_etcd(node.applied_index),
        errors,
        db_size_in_use: i64::try_from(sizes.db_in_use_bytes.min(sizes.db_bytes))
            .unwrap_or(i64::MAX),
        is_learner: node.is_learner,
        storage_version: downgrade::storage_version(&view).to_owned(),
        db_size_quota: reported_quota(&member.config),
        downgrade_info: Some(downgrade::info(&view)),
    }
}

/// The value of the quota flag, or the default quota if the flag is 0.
fn reported_quota(config: &Config) -> i64 {
    match config.quota_backend_bytes {
        0 => config
            .effective_quota_bytes()
            .and_then(|bytes| i64::try_from(bytes).ok())
            .unwrap_or(0),
        bytes => bytes,
    }
}

/// Formats an alarm like the text form of its protobuf message, which omits zero fields.
fn alarm_text(alarm: &pb::AlarmMember) -> String {
    let kind = match AlarmType::try_from(alarm.alarm) {
        Ok(kind) => kind.as_str_name().to_owned(),
        Err(_) => alarm.alarm.to_string(),
    };
    match alarm.member_id {
        0 => format!("alarm:{kind}"),
        id => format!("memberID:{id} alarm:{kind}"),
    }
}

async fn alarm_checked(
    services: &Services,
    actor: &Actor,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, ApiError> {
    let is_get = request.action == AlarmAction::Get as i32;
    services.member.check_permission(actor, |rights| {
        if is_get {
            rights.login()
        } else {
            rights.admin()
        }
    })?;
    let action = AlarmAction::try_from(request.action).map_err(|_| ApiError::UnknownAlarmAction)?;
    let alarms = match action {
        AlarmAction::Get => {
            let started = Instant::now();
            let active = active_alarms(services, request.alarm).await;
            record_duration(&services.member, RequestKind::Alarm, started, active)?
        }
        AlarmAction::Activate => change_alarm(services, actor, &request, false).await?,
        AlarmAction::Deactivate => change_alarm(services, actor, &request, true).await?,
    };
    Ok(pb::AlarmResponse {
        header: Some(services.member.current_header()),
        alarms,
    })
}

/// Returns the active alarms of all members. Unless `kind` is `NONE`, only alarms of that type are
/// included.
async fn active_alarms(services: &Services, kind: i32) -> Result<Vec<pb::AlarmMember>, ApiError> {
    services.reader.read_index().await?;
    let view = services.member.node.reads().view();
    let wanted = |alarm: &&pb::AlarmMember| kind == AlarmType::None as i32 || alarm.alarm == kind;
    Ok(view.alarms().iter().filter(wanted).copied().collect())
}

async fn change_alarm(
    services: &Services,
    actor: &Actor,
    request: &pb::AlarmRequest,
    clear: bool,
) -> Result<Vec<pb::AlarmMember>, ApiError> {
    let kind = match AlarmType::try_from(request.alarm) {
        Ok(AlarmType::None) => return Ok(Vec::new()),
        Ok(kind) => kind,
        // An alarm of an unknown type can't be active.
        Err(_) if clear => return Ok(Vec::new()),
        Err(_) => return Err(ApiError::UnknownAlarmType),
    };
    let change = AlarmChange {
        clear,
        member_id: request.member_id,
        alarm: kind.into(),
    };
    let outcome = services
        .proposer
        .propose(actor, Verb::Alarm(change))
        .await?;
    match outcome.response {
        Answer::Alarm(alarms) => Ok(alarms),
        _ => Err(ApiError::UnexpectedAnswer),
    }
}

async fn defragment(
    services: Arc<Services>,
    actor: Actor,
    _: pb::DefragmentRequest,
) -> Result<pb::DefragmentResponse, Status> {
    let started = Instant::now();
    let metrics = &services.member.metrics.disk;
    metrics.defrag_inflight.inc();
    let _done = Decrement(&metrics.defrag_inflight);
    tracing::info!(by = %actor, "starting defragment");
    let done = services.member.node.defragment().await;
    done.map_err(|fault| match fault {
        // As in etcd, the operator gets the cause.
        Fault::DiskFull(_) => Status::unknown(fault.to_string()),
        _ => ApiError::from(fault).into(),
    })?;
    metrics
        .backend_defrag
        .observe(started.elapsed().as_secs_f64());
    let db_bytes = services.member.node.reads().sizes().db_bytes;
    tracing::info!(took = ?started.elapsed(), db_bytes, "finished defragment");
    Ok(pb::DefragmentResponse::default())
}

async fn hash(
    services: Arc<Services>,
    _: Actor,
    _: pb::HashRequest,
) -> Result<pb::HashResponse, Status> {
    let started = Instant::now();
    let reader = services.reader.clone();
    let hashed = move || -> Result<_, ApiError> {
        let mut throttle = Throttle::new(&reader);
        let view = reader.member.node.reads().view();
        let hash = view.hash_all(HASH_STEP_ROWS, &mut || throttle.pause())?;
        Ok((hash, view.revision()))
    };
    let (hash, revision) = services
        .reader
        .pool
        .run(ReadClass::Hashes, hashed)
        .await??;
    services
        .member
        .metrics
        .mvcc
        .hash_duration
        .observe(started.elapsed().as_secs_f64());
    Ok(pb::HashResponse {
        header: Some(services.member.header(revision)),
        hash,
    })
}

async fn hash_kv(
    services: Arc<Services>,
    _: Actor,
    request: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    let hash = services.reader.hash_kv(request.revision).await?;
    Ok(pb::HashKvResponse {
        header: Some(services.member.header(hash.current_revision)),
        hash: hash.hash,
        compact_revision: hash.compact_revision,
        hash_revision: hash.hash_revision,
    })
}

/// Streams the state of this member as a snapshot in etcd's format. Learners serve it too.
async fn snapshot(
    services: Arc<Services>,
    actor: Actor,
    _: pb::SnapshotRequest,
) -> Result<ReplyStream<pb::SnapshotResponse>, Status> {
    Ok(Box::pin(
        services.snapshots.start(&actor)?.map_ok(Reply::Message),
    ))
}

/// Transfers leadership to another voter and waits until that member leads.
async fn move_leader(
    services: Arc<Services>,
    actor: Actor,
    request: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderResponse, Status> {
    let target = request.target_id;
    let own = services.member.identity.member_id;
    if services.member.leadership.now().leader != Some(own) {
        return Err(ApiError::NotLeader.into());
    }
    let view = services.member.node.reads().view();
    let member = view
        .members()
        .iter()
        .find(|(id, _)| *id == MemberId(target));
    if member.is_none_or(|(_, record)| record.is_learner) {
        return Err(ApiError::BadLeaderTransferee.into());
    }
    drop(view);
    tracing::info!(by = %actor, to = format!("{target:x}"), "leadership transfer starting");
    match services.member.node.transfer_leader(target).await {
        Ok(()) => {
            tracing::info!(to = format!("{target:x}"), "leadership transfer finished");
            Ok(pb::MoveLeaderResponse::default())
        }
        Err(TransferError::NotLeader) => Err(ApiError::NotLeader.into()),
        Err(TransferError::NotVoter) => Err(ApiError::BadLeaderTransferee.into()),
        Err(TransferError::NoSuccessor | TransferError::TimedOut) => {
            Err(ApiError::TimeoutLeaderTransfer.into())
        }
        Err(TransferError::Stopped) => Err(ApiError::Stopped.into()),
    }
}

/// Decrements a gauge when dropped, even if the client cancels the call.
struct Decrement<'a>(&'a prometheus::IntGauge);

impl Drop for Decrement<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_text_matches_protobuf_text_format() {
        let alarm = |member_id| pb::AlarmMember {
            member_id,
            alarm: AlarmType::Nospace.into(),
        };
        assert_eq!(alarm_text(&alarm(7)), "memberID:7 alarm:NOSPACE");
        assert_eq!(alarm_text(&alarm(0)), "alarm:NOSPACE");
    }
}
