//! The requests that inspect a member. None of them changes keys.

use super::{cause::RemoteError, endpoint::Endpoint};
use std::time::Duration;
use sternpost_proto::{
    etcdserverpb::{
        self as pb, cluster_client::ClusterClient, kv_client::KvClient, lease_client::LeaseClient,
        maintenance_client::MaintenanceClient,
    },
    internal::History,
    sternpostpb::{
        BackupsRequest, BackupsResponse, ChangeLimitsRequest, LimitsRequest, LimitsResponse,
        ReportRequest, ReportResponse, TermsRequest, TrafficRequest, TrafficResponse, UsageRequest,
        UsageResponse, inspect_client::InspectClient,
    },
};
use tonic::{Request, Response, Status, transport::Channel};

/// The time limit of requests that read the whole store.
const SCAN_TIMEOUT: Duration = Duration::from_secs(1800);
/// A member observes itself and probes the others for up to this long.
const DIAGNOSIS_TIME: Duration = Duration::from_secs(5);
pub const RESPONSE_BYTES_MAX: usize = 256 << 20;

impl Endpoint<'_> {
    /// Sternpost's usage by prefix and by client.
    pub async fn usage(&self, request: UsageRequest) -> Result<UsageResponse, RemoteError> {
        self.call(SCAN_TIMEOUT, request, async |channel, request| {
            InspectClient::new(channel).usage(request).await
        })
        .await
    }

    /// The calls on all members.
    pub async fn traffic(&self, request: TrafficRequest) -> Result<TrafficResponse, RemoteError> {
        let limit = self.cluster.command_timeout + Duration::from_millis(request.window_millis);
        self.call(limit, request, async |channel, request| {
            InspectClient::new(channel).traffic(request).await
        })
        .await
    }

    /// The rules, after the change if there is one. A new quota reads all keys of its prefix.
    pub async fn limits(
        &self,
        change: Option<ChangeLimitsRequest>,
    ) -> Result<LimitsResponse, RemoteError> {
        let Some(change) = change else {
            let list = async |channel, request| InspectClient::new(channel).limits(request).await;
            return self
                .call(self.cluster.command_timeout, LimitsRequest {}, list)
                .await;
        };
        let limit = match sternpost_storage::limits::quota_prefixes(&change.set).len() {
            0 => self.cluster.command_timeout,
            _ => SCAN_TIMEOUT,
        };
        self.call(limit, change, async |channel, request| {
            InspectClient::new(channel).change_limits(request).await
        })
        .await
    }

    /// The state and findings of a Sternpost member.
    pub async fn report(&self, request: ReportRequest) -> Result<ReportResponse, RemoteError> {
        let limit = if request.recount {
            SCAN_TIMEOUT
        } else {
            self.cluster.command_timeout + DIAGNOSIS_TIME
        };
        self.call(limit, request, async |channel, request| {
            InspectClient::new(channel).report(request).await
        })
        .await
    }

    /// The states that a Sternpost member finds in its backup location.
    pub async fn backups(&self) -> Result<BackupsResponse, RemoteError> {
        let limit = self.cluster.command_timeout;
        self.call(limit, BackupsRequest {}, async |channel, request| {
            InspectClient::new(channel).backups(request).await
        })
        .await
    }

    /// The terms of a Sternpost cluster, up to its last write.
    pub async fn terms(&self) -> Result<History, RemoteError> {
        let terms = async |channel, request| InspectClient::new(channel).terms(request).await;
        let answer = self.call(self.cluster.command_timeout, TermsRequest {}, terms);
        Ok(answer.await?.history.unwrap_or_default())
    }

    /// The member's status. Needs no quorum.
    pub async fn status(&self) -> Result<pb::StatusResponse, RemoteError> {
        self.etcd(
            self.cluster.command_timeout,
            pb::StatusRequest {},
            async |channel, request| MaintenanceClient::new(channel).status(request).await,
        )
        .await
    }

    /// The member's own list of members. Needs no quorum.
    pub async fn members(&self) -> Result<pb::MemberListResponse, RemoteError> {
        self.etcd(
            self.cluster.command_timeout,
            pb::MemberListRequest::default(),
            async |channel, request| ClusterClient::new(channel).member_list(request).await,
        )
        .await
    }

    /// The hash of the member's history up to a revision.
    pub async fn hash(&self, revision: i64) -> Result<pb::HashKvResponse, RemoteError> {
        self.etcd(
            SCAN_TIMEOUT,
            pb::HashKvRequest { revision },
            async |channel, request| MaintenanceClient::new(channel).hash_kv(request).await,
        )
        .await
    }

    /// A range of keys.
    pub async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, RemoteError> {
        self.etcd(
            self.cluster.command_timeout,
            request,
            async |channel, request| {
                KvClient::new(channel)
                    .max_decoding_message_size(RESPONSE_BYTES_MAX)
                    .range(request)
                    .await
            },
        )
        .await
    }

    /// The body of an HTTP page, if the server has it.
    pub async fn page(&self, path: &str) -> Option<String> {
        let page = self
            .cluster
            .dialer
            .get(self.url, path, self.cluster.command_timeout)
            .await
            .ok()?;
        page.status().is_success().then(|| page.into_body())
    }

    /// When the server's certificate expires, in seconds since 1970.
    pub async fn certificate_expires(&self) -> Option<i64> {
        self.cluster.dialer.certificate_expires(self.url).await
    }

    /// The IDs of all leases.
    pub async fn leases(&self) -> Result<pb::LeaseLeasesResponse, RemoteError> {
        self.etcd(
            self.cluster.command_timeout,
            pb::LeaseLeasesRequest {},
            async |channel, request| {
                LeaseClient::new(channel)
                    .max_decoding_message_size(RESPONSE_BYTES_MAX)
                    .lease_leases(request)
                    .await
            },
        )
        .await
    }

    /// The TTL of a lease.
    pub async fn lease(&self, id: i64) -> Result<pb::LeaseTimeToLiveResponse, RemoteError> {
        self.etcd(
            self.cluster.command_timeout,
            pb::LeaseTimeToLiveRequest { id, keys: false },
            async |channel, request| LeaseClient::new(channel).lease_time_to_live(request).await,
        )
        .await
    }

    /// Calls a method that every client URL has.
    async fn etcd<Q: Clone, A>(
        &self,
        limit: Duration,
        message: Q,
        method: impl AsyncFn(Channel, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, RemoteError> {
        match self.call(limit, message, method).await {
            Err(RemoteError::Unimplemented) => Err(self.explain("unknown method").await),
            other => other,
        }
    }
}
