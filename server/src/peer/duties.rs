//! The gRPC service `Duties`: the calls between members that are not part of raft.

use super::receipts::receipts;
use crate::{
    api::traffic, cluster::Change, error::ApiError, memory::ConnectionMemory, services::Services,
};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use std::sync::Arc;
use sternpost_proto::{
    internal::{self as pb, duties_server::Duties},
    sternpostpb::{TrafficRequest, TrafficResponse},
};
use sternpost_raft::peer::Caller;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// Serves probes, hash checks and the requests that other members forward to the leader.
pub struct DutiesService(pub Arc<Services>);

impl DutiesService {
    /// Rejects callers that aren't members of this cluster, and marks the calling member as active.
    fn open<T>(&self, request: Request<T>) -> Result<T, Status> {
        let endpoint = self.0.member.node.endpoint();
        let caller = endpoint.admit_metadata(request.metadata())?;
        self.0.prober.note_call(caller.from, &request);
        Ok(request.into_inner())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.0.member.config.request_timeout()
    }
}

#[tonic::async_trait]
impl Duties for DutiesService {
    type ReceiptsStream = BoxStream<'static, Result<pb::Receipt, Status>>;

    async fn receipts(
        &self,
        request: Request<Streaming<pb::Beat>>,
    ) -> Result<Response<Self::ReceiptsStream>, Status> {
        let caller = Caller::read(request.metadata())?;
        let callbacks = match self.0.member.node.endpoint().admit(&caller) {
            Ok(()) => self.0.callbacks.requests_to(caller.from),
            Err(_) => stream::empty().boxed(),
        };
        let connection: Option<ConnectionMemory> = request.extensions().get().cloned();
        let moved = move || connection.as_ref().map_or(0, ConnectionMemory::moved);
        Ok(Response::new(receipts(
            request.into_inner(),
            moved,
            callbacks,
        )))
    }

    async fn renew_lease(
        &self,
        request: Request<pb::RenewLeaseRequest>,
    ) -> Result<Response<pb::RenewLeaseResponse>, Status> {
        let id = self.open(request)?.id;
        let ttl_secs = self.0.leases.renew_here(id, self.deadline()).await?;
        Ok(Response::new(pb::RenewLeaseResponse { ttl_secs }))
    }

    async fn lease_time_left(
        &self,
        request: Request<pb::LeaseTimeLeftRequest>,
    ) -> Result<Response<pb::LeaseTimeLeftResponse>, Status> {
        let id = self.open(request)?.id;
        let left = self.0.leases.remaining_here(id, self.deadline()).await?;
        let applied = self.0.member.node.reads().view().applied();
        Ok(Response::new(pb::LeaseTimeLeftResponse {
            lease: left.map(|(left_us, ttl_secs)| pb::LeaseTimeLeft { left_us, ttl_secs }),
            applied_index: applied.map_or(0, |mark| mark.index),
        }))
    }

    async fn probe(
        &self,
        request: Request<pb::ProbeRequest>,
    ) -> Result<Response<pb::ProbeResponse>, Status> {
        let request = self.open(request)?;
        let duty = &self.0.backup_duty;
        let (can_take_backups, takes_backups) = duty.handle_probe(request.take_backups);
        let found = request
            .digest_at
            .and_then(|index| self.0.member.node.reads().digest_at(index));
        let state = found.map(|found| pb::StateDigest {
            index: found.index,
            digest: found.digest,
        });
        Ok(Response::new(pb::ProbeResponse {
            state,
            can_take_backups,
            takes_backups,
            backed_up_index: duty.backed_up(),
            feature_level: self.0.member.offered_level(),
            room_bytes: crate::cluster::own_fitness(&self.0.member).to_field(),
            backups_fail: duty.is_failing(),
            archivable_after: self
                .0
                .member
                .node
                .reads()
                .journal()
                .base()
                .map(|it| it.index),
            version: sternpost_config::version::build(),
            unix_millis: sternpost_inspect::unix_millis(),
            applied_index: self.0.member.node.status().applied_index,
            last_backup_unix_secs: self.0.member.metrics.backup.last_saved.get(),
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        let revision = self.open(request)?.revision;
        let found = self.0.reader.hash_kv(revision).await?;
        Ok(Response::new(pb::HashKvResponse {
            hash: found.hash,
            hash_revision: found.hash_revision,
            compact_revision: found.compact_revision,
        }))
    }

    async fn traffic(
        &self,
        request: Request<TrafficRequest>,
    ) -> Result<Response<TrafficResponse>, Status> {
        let observed = traffic::of_member(&self.0, self.open(request)?).await;
        observed.map(Response::new)
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersResponse>, Status> {
        let change = self.open(request)?.change;
        let change: Change = change.ok_or(ApiError::UnexpectedAnswer)?.into();
        let index = self.0.membership.change_as_leader(&change).await?;
        Ok(Response::new(pb::ChangeMembersResponse { index }))
    }
}
