//! Answers what etcd members ask in mixed mode, apart from raft.

use crate::{
    actor::{Actor, Client, Connection},
    cluster::Change,
    error::ApiError,
    http::members_json,
    rpc::LocalMember as _,
    services::Services,
};
use http::HeaderMap;
use std::sync::Arc;
use sternpost_mixed::{Host, PromoteError};
use sternpost_proto::{etcdserverpb as pb, internal::HashKvResponse};
use tokio::time::Instant;
use tonic::Status;

/// The services, for etcd members.
pub struct EtcdHost(pub Arc<Services>);

impl EtcdHost {
    fn deadline(&self) -> Instant {
        Instant::now() + self.0.member.config.request_timeout()
    }
}

#[tonic::async_trait]
impl Host for EtcdHost {
    async fn renew_lease(&self, id: i64) -> Result<i64, Status> {
        Ok(self.0.leases.renew_here(id, self.deadline()).await?)
    }

    async fn lease(
        &self,
        id: i64,
        keys: bool,
    ) -> Result<Option<pb::LeaseTimeToLiveResponse>, Status> {
        let leases = &self.0.leases;
        let Some((left_us, granted_ttl)) = leases.remaining_here(id, self.deadline()).await? else {
            return Ok(None);
        };
        Ok(Some(pb::LeaseTimeToLiveResponse {
            header: Some(pb::ResponseHeader::default()),
            id,
            ttl: left_us / 1_000_000,
            granted_ttl,
            // The asking member checks the client's permissions.
            keys: if keys {
                leases.keys(id).await?
            } else {
                Vec::new()
            },
        }))
    }

    async fn promote(&self, id: u64, headers: &HeaderMap) -> Result<String, PromoteError> {
        let (member, connection) = (&self.0.member, Connection::default());
        let actor = Actor::Client(Client {
            credentials: member.credentials(headers, &connection, false, true),
            connection,
            by_gateway: false,
            audit: None,
            meter: None,
        });
        member
            .check_permission(&actor, |rights| rights.admin())
            .map_err(not_promoted)?;
        self.0
            .membership
            .change_as_leader(&Change::Promote { id })
            .await
            .map_err(not_promoted)?;
        Ok(members_json(&member.node.reads().view()))
    }

    async fn hash_kv(&self, revision: i64) -> Result<HashKvResponse, Status> {
        let found = self.0.reader.hash_kv(revision).await?;
        Ok(HashKvResponse {
            hash: found.hash,
            hash_revision: found.hash_revision,
            compact_revision: found.compact_revision,
        })
    }
}

fn not_promoted(error: ApiError) -> PromoteError {
    match error {
        ApiError::LearnerNotReady => PromoteError::NotReady(error.into()),
        ApiError::MemberNotLearner => PromoteError::NotLearner(error.into()),
        _ => PromoteError::Failed(error.into()),
    }
}
