//! The Lease service: grant, revoke, renew, time to live, list.

use super::{generated::lease_server::Lease, keep_alive};
use crate::{
    actor::Actor,
    error::ApiError,
    rpc,
    services::Services,
    write::{demand::Demand, propose::Outcome, quota},
};
use prost::Message as _;
use serde_json::json;
use std::sync::Arc;
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::{
    etcdserverpb::{self as pb, AlarmType},
    internal::{LeaseGrant, LeaseRevoke, command::Verb},
};
use tonic::Status;

/// The memory for each lease while all of them are read, sorted and encoded.
const LISTED_LEASE_BYTES: usize = 112;

#[tonic::async_trait]
impl Lease for Services {
    type LeaseKeepAliveStream = rpc::Replies<pb::LeaseKeepAliveResponse>;

    async fn lease_grant(
        self: Arc<Self>,
        request: rpc::Request<pb::LeaseGrantRequest>,
    ) -> rpc::Response<pb::LeaseGrantResponse> {
        rpc::unary(self, request, grant).await
    }

    async fn lease_revoke(
        self: Arc<Self>,
        request: rpc::Request<pb::LeaseRevokeRequest>,
    ) -> rpc::Response<pb::LeaseRevokeResponse> {
        rpc::unary(self, request, revoke).await
    }

    async fn lease_keep_alive(
        self: Arc<Self>,
        request: rpc::StreamRequest<pb::LeaseKeepAliveRequest>,
    ) -> rpc::StreamResponse<pb::LeaseKeepAliveResponse> {
        rpc::bidi_stream(self, request, keep_alive::answers).await
    }

    async fn lease_time_to_live(
        self: Arc<Self>,
        request: rpc::Request<pb::LeaseTimeToLiveRequest>,
    ) -> rpc::Response<pb::LeaseTimeToLiveResponse> {
        rpc::unary(self, request, time_to_live).await
    }

    async fn lease_leases(
        self: Arc<Self>,
        request: rpc::Request<pb::LeaseLeasesRequest>,
    ) -> rpc::Response<pb::LeaseLeasesResponse> {
        rpc::unary(self, request, leases).await
    }
}

/// Grants a lease.
pub async fn grant(
    services: Arc<Services>,
    actor: Actor,
    request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    services.writes.quota.check(quota::LEASE_COST_BYTES).await?;
    grant_lease(&services, &actor, request).await
}

/// Applies a grant or a revocation, and waits until the countdown of the leases knows it.
async fn write(
    services: &Services,
    actor: &Actor,
    verb: Verb,
    growth: u64,
) -> Result<Outcome, Status> {
    let demand = Demand::of_lease(&services.member, actor, growth);
    let (_ticket, outcome) = services.writes.execute(actor, demand, verb).await?;
    services.leases.wait_followed(&outcome).await;
    Ok(outcome)
}

async fn revoke(
    services: Arc<Services>,
    actor: Actor,
    request: pb::LeaseRevokeRequest,
) -> Result<pb::LeaseRevokeResponse, Status> {
    let revoke = LeaseRevoke {
        id: request.id,
        expired_in_term: 0,
    };
    let outcome = write(&services, &actor, Verb::LeaseRevoke(revoke), 0).await?;
    Ok(pb::LeaseRevokeResponse {
        header: Some(services.member.header(outcome.revision)),
    })
}

async fn grant_lease(
    services: &Services,
    actor: &Actor,
    request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    services
        .member
        .check_permission(actor, |rights| rights.login())?;
    if request.ttl > sternpost_config::LEASE_TTL_MAX_SECS {
        return Err(alarm_or(services, ApiError::LeaseTTLTooLarge).into());
    }
    let id = if request.id == 0 {
        rand::random_range(1..=i64::MAX)
    } else {
        request.id
    };
    let ttl_secs = services.leases.granted_ttl_secs(request.ttl);
    actor.audit_result(|| json!({ "lease": id }));
    let grant = Verb::LeaseGrant(LeaseGrant { id, ttl_secs });
    let _memory = services.writes.admit_lease().await?;
    let outcome = write(services, actor, grant, quota::LEASE_COST_BYTES).await?;
    let header = Some(services.member.header(outcome.revision));
    Ok(pb::LeaseGrantResponse {
        header,
        id,
        ttl: ttl_secs,
        error: String::new(),
    })
}

/// Returns the error of an active alarm, or else `error`. Alarms take precedence because etcd
/// checks them first, and detects the cause of `error` only later, when it applies the request.
fn alarm_or(services: &Services, error: ApiError) -> ApiError {
    let view = services.member.node.reads().view();
    let has = |kind: AlarmType| view.alarms().iter().any(|alarm| alarm.alarm() == kind);
    if has(AlarmType::Corrupt) {
        ApiError::Corrupt
    } else if has(AlarmType::Nospace) {
        ApiError::NoSpace
    } else {
        error
    }
}

async fn time_to_live(
    services: Arc<Services>,
    actor: Actor,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<rpc::Reply<pb::LeaseTimeToLiveResponse>, Status> {
    let id = request.id;
    let mut answer = pb::LeaseTimeToLiveResponse {
        id,
        ttl: -1,
        ..Default::default()
    };
    if let Some((left_us, granted_secs)) = services.leases.remaining(&actor, id).await? {
        answer.ttl = left_us / 1_000_000;
        answer.granted_ttl = granted_secs;
        if request.keys {
            let buffers = services.reader.encoded_lease(&actor, answer).await?;
            return Ok(rpc::Reply::Encoded(buffers));
        }
    }
    answer.header = Some(services.member.current_header());
    Ok(answer.into())
}

async fn leases(
    services: Arc<Services>,
    actor: Actor,
    _: pb::LeaseLeasesRequest,
) -> Result<rpc::Reply<pb::LeaseLeasesResponse>, Status> {
    let (account, count) = (actor.account(), services.reader.lease_count().await?);
    // An operator needs the list to revoke leases, so it is never too large.
    let bytes = (count as usize * LISTED_LEASE_BYTES).min(account.response_max());
    let memory = (account.reserve(bytes, AdmissionEvent::MemoryAwaited)).await?;
    let ids = services.leases.list(&actor).await?;
    let answer = pb::LeaseLeasesResponse {
        header: Some(services.member.current_header()),
        leases: ids.into_iter().map(|id| pb::LeaseStatus { id }).collect(),
    };
    if !account.needs_reservation(answer.encoded_len()) {
        return Ok(answer.into());
    }
    let mut buffers = rpc::encode_in_buffers(&answer);
    memory.attach(&mut buffers);
    Ok(rpc::Reply::Encoded(buffers))
}
