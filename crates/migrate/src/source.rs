//! A client for the source cluster of a migration.
//!
//! After a transient error, a request is retried for a while, each time on the next endpoint.
//! Examples of such errors are a stopped member, a member without a leader, and an expired token.

use crate::dial::SourceDial;
use crate::errors::{self, MigrateError};
use parking_lot::Mutex;
use std::{
    future::Future,
    mem::take,
    sync::{Arc, OnceLock},
    time::Duration,
};
use sternpost_proto::etcdserverpb::{
    self as pb, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
    maintenance_client::MaintenanceClient, watch_client::WatchClient, watch_request::RequestUnion,
};
use sternpost_proto::sternpostpb::{LimitRule, LimitsRequest, inspect_client::InspectClient};
use sternpost_raft::peer::GrpcTransport;
use sternpost_tls::TlsDialer;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::{self as stream, StreamExt as _};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::{AsciiMetadataValue, MetadataMap},
    transport::Channel,
};

/// The keep-alive timeout of connections. A ping is sent after half of this time. The timeout can't
/// be much shorter, because etcd closes connections that ping more often than every five seconds.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(12);
/// The timeout of short requests.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of requests that read the whole history, such as a hash.
const SLOW_RPC_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long a failing request is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The size limit for responses. It is this high because a single revision may change any number of
/// keys, which makes for very large responses.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// Part of the error message that a login returns when authentication is disabled.
const NOT_ENABLED: &str = "authentication is not enabled";
/// Selects all keys when used as both the key and the range end.
pub const ALL: &[u8] = b"\0";

/// The credentials for the source.
#[derive(Clone)]
pub struct Login {
    /// The user's name.
    pub name: String,
    /// The user's password.
    pub password: String,
}

/// A client of the source cluster.
pub struct SourceCluster {
    transport: GrpcTransport,
    urls: Vec<String>,
    login: Option<Login>,
    active: Mutex<ActiveEndpoint>,
    /// The cluster ID, known after the first response.
    cluster: OnceLock<u64>,
}

struct ActiveEndpoint {
    channel: Channel,
    token: Option<AsciiMetadataValue>,
    /// The index of the endpoint that is tried first.
    index: usize,
}

impl SourceCluster {
    /// A client for these URLs. It must be created in the runtime that will use it.
    pub fn new(tls: TlsDialer, urls: Vec<String>, login: Option<Login>) -> Self {
        let transport = GrpcTransport::new(Arc::new(SourceDial(tls)), KEEPALIVE_TIMEOUT);
        let active = ActiveEndpoint {
            channel: transport.connection(&urls),
            token: None,
            index: 0,
        };
        Self {
            transport,
            urls,
            login,
            active: Mutex::new(active),
            cluster: OnceLock::new(),
        }
    }

    /// The newest revision, from a linearizable read.
    pub async fn revision(&self) -> Result<i64, MigrateError> {
        let range = pb::RangeRequest {
            key: ALL.into(),
            ..Default::default()
        };
        let reply = self.send(RPC_TIMEOUT, range, |channel, request| async move {
            KvClient::new(channel).range(request).await
        });
        let header = reply.await?.header.unwrap_or_default();
        self.check_cluster(&header)?;
        Ok(header.revision)
    }

    /// The ID of the cluster.
    pub async fn cluster_id(&self) -> Result<u64, MigrateError> {
        self.revision().await?;
        Ok(self.cluster.get().copied().unwrap_or_default())
    }

    /// Fails if a response comes from a different cluster than the first response did.
    pub fn check_cluster(&self, header: &pb::ResponseHeader) -> Result<(), MigrateError> {
        if *self.cluster.get_or_init(|| header.cluster_id) == header.cluster_id {
            Ok(())
        } else {
            Err(MigrateError::Fatal(format!(
                "the endpoints belong to several clusters, or the source was restored meanwhile: \
                 got cluster ID {:x}, expected {:x}",
                header.cluster_id,
                self.cluster.get().copied().unwrap_or_default()
            )))
        }
    }

    /// Downloads a snapshot file, in parts.
    pub async fn snapshot(&self) -> Result<Streaming<pb::SnapshotResponse>, MigrateError> {
        let request = pb::SnapshotRequest {};
        let reply = self.send(SLOW_RPC_TIMEOUT, request, |channel, request| async move {
            maintenance(channel).snapshot(request).await
        });
        Ok(reply.await?)
    }

    /// Watches all keys, starting at revision `from`.
    pub async fn watch(&self, from: i64) -> Result<Streaming<pb::WatchResponse>, MigrateError> {
        let create = pb::WatchCreateRequest {
            key: ALL.into(),
            range_end: ALL.into(),
            start_revision: from,
            fragment: true,
            ..Default::default()
        };
        Ok(self.watch_by(create).await?)
    }

    async fn watch_by(
        &self,
        create: pb::WatchCreateRequest,
    ) -> Result<Streaming<pb::WatchResponse>, Status> {
        self.send(RPC_TIMEOUT, create, |channel, request| async move {
            let (mut metadata, extensions, create) = request.into_parts();
            // With this header, a member that has lost its leader closes the watch instead of
            // leaving it open without events.
            metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
            let create = pb::WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(create)),
            };
            // The request stream stays open for as long as the response stream is read.
            let requests = stream::once(create).chain(stream::pending());
            let request = Request::from_parts(metadata, extensions, requests);
            let client = WatchClient::new(channel);
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            client.watch(request).await
        })
        .await
    }

    /// The HashKV of the source up to a revision.
    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Status> {
        let request = pb::HashKvRequest { revision };
        self.send(SLOW_RPC_TIMEOUT, request, |channel, request| async move {
            maintenance(channel).hash_kv(request).await
        })
        .await
    }

    /// The compact revision, if it is newer than `known`.
    pub async fn compacted_beyond(&self, known: i64) -> Result<Option<i64>, MigrateError> {
        let range = pb::RangeRequest {
            key: ALL.into(),
            revision: known.max(1),
            ..Default::default()
        };
        let reply = self.send(RPC_TIMEOUT, range, |channel, request| async move {
            KvClient::new(channel).range(request).await
        });
        match reply.await {
            Ok(_) => return Ok(None),
            Err(status) if status.code() == Code::OutOfRange => {}
            Err(status) => return Err(status.into()),
        }
        // Only a watch response contains the compact revision.
        let create = pb::WatchCreateRequest {
            key: ALL.into(),
            start_revision: known.max(1),
            ..Default::default()
        };
        let mut answers = self.watch_by(create).await?;
        loop {
            let answer = timeout(RPC_TIMEOUT, answers.message()).await;
            match answer {
                Ok(Ok(Some(response))) if response.compact_revision > 0 => {
                    return Ok(Some(response.compact_revision));
                }
                Ok(Ok(Some(_))) => {}
                // On a timeout or an error, report no compaction: the caller asks again soon.
                _ => return Ok(None),
            }
        }
    }

    /// A page of keys, starting with `key`, at a revision.
    pub async fn keys(
        &self,
        key: Vec<u8>,
        revision: i64,
        limit: i64,
    ) -> Result<pb::RangeResponse, MigrateError> {
        let range = pb::RangeRequest {
            key: key.into(),
            range_end: ALL.into(),
            revision,
            limit,
            ..Default::default()
        };
        let reply = self.send(SLOW_RPC_TIMEOUT, range, |channel, request| async move {
            let client = KvClient::new(channel);
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            client.range(request).await
        });
        Ok(reply.await?)
    }

    /// The IDs of all leases.
    pub async fn leases(&self) -> Result<Vec<i64>, MigrateError> {
        let request = pb::LeaseLeasesRequest {};
        let reply = self.send(RPC_TIMEOUT, request, |channel, request| async move {
            let client = LeaseClient::new(channel);
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            client.lease_leases(request).await
        });
        let leases = reply.await?.leases;
        Ok(leases.into_iter().map(|lease| lease.id).collect())
    }

    /// The granted TTL of a lease in seconds, or `None` if it doesn't exist.
    pub async fn granted_secs(&self, id: i64) -> Result<Option<i64>, MigrateError> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let reply = self.send(RPC_TIMEOUT, request, |channel, request| async move {
            LeaseClient::new(channel).lease_time_to_live(request).await
        });
        let lease = reply.await?;
        Ok((lease.granted_ttl > 0).then_some(lease.granted_ttl))
    }

    /// A string that changes whenever users or roles change, or authentication is turned on or off.
    /// etcd 3.4 doesn't report an auth revision, so for that version the string lists all users and
    /// roles. The list doesn't include passwords.
    pub async fn users(&self) -> Result<String, MigrateError> {
        let request = pb::AuthStatusRequest {};
        let reply = self.send(RPC_TIMEOUT, request, |channel, request| async move {
            AuthClient::new(channel).auth_status(request).await
        });
        match reply.await {
            Ok(status) => Ok(format!("{} {}", status.enabled, status.auth_revision)),
            Err(status) if status.code() == Code::Unimplemented => self.all_users().await,
            Err(status) => Err(status.into()),
        }
    }

    /// Whether authentication is on. This method tries to log in with an empty name, and infers the
    /// answer from the error.
    async fn has_authentication(&self) -> Result<bool, MigrateError> {
        let empty_login = pb::AuthenticateRequest::default();
        let reply = self.send(RPC_TIMEOUT, empty_login, |channel, request| async move {
            AuthClient::new(channel).authenticate(request).await
        });
        match reply.await {
            Err(status) if status.message().contains(NOT_ENABLED) => Ok(false),
            Err(status) if status.code() != Code::InvalidArgument => Err(status.into()),
            _ => Ok(true),
        }
    }

    async fn all_users(&self) -> Result<String, MigrateError> {
        let mut all = format!("{}\n", self.has_authentication().await?);
        let request = pb::AuthUserListRequest {};
        let users = self.send(RPC_TIMEOUT, request, |channel, request| async move {
            AuthClient::new(channel).user_list(request).await
        });
        for name in users.await?.users {
            let request = pb::AuthUserGetRequest { name: name.clone() };
            let user = self.send(RPC_TIMEOUT, request, |channel, request| async move {
                AuthClient::new(channel).user_get(request).await
            });
            all += &format!("{name:?} {:?}\n", user.await?.roles);
        }
        let request = pb::AuthRoleListRequest {};
        let roles = self.send(RPC_TIMEOUT, request, |channel, request| async move {
            AuthClient::new(channel).role_list(request).await
        });
        for role in roles.await?.roles {
            let request = pb::AuthRoleGetRequest { role: role.clone() };
            let permissions = self.send(RPC_TIMEOUT, request, |channel, request| async move {
                AuthClient::new(channel).role_get(request).await
            });
            all += &format!("{role:?} {:?}\n", permissions.await?.perm);
        }
        Ok(all)
    }

    /// The rules of `sternpost limit`. There are none if the server doesn't know the request.
    pub async fn limits(&self) -> Result<Vec<LimitRule>, MigrateError> {
        let reply = self.send(
            RPC_TIMEOUT,
            LimitsRequest {},
            |channel, request| async move {
                let client = InspectClient::new(channel);
                let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
                client.limits(request).await
            },
        );
        match reply.await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Vec::new()),
            reply => Ok(reply?.rules),
        }
    }

    /// Lists, activates or deactivates alarms.
    pub async fn alarm(&self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, Status> {
        self.send(RPC_TIMEOUT, request, |channel, request| async move {
            maintenance(channel).alarm(request).await
        })
        .await
    }

    /// Switches to the next endpoint.
    pub fn next_endpoint(&self) {
        let mut active = self.active.lock();
        active.index = (active.index + 1) % self.urls.len();
        let mut urls = self.urls.clone();
        urls.rotate_left(active.index);
        active.channel = self.transport.connection(&urls);
    }

    pub async fn send<Q, A, F>(
        &self,
        limit: Duration,
        message: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<A, Status>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let until = Instant::now() + RETRY_TIMEOUT;
        let mut is_first_login = true;
        loop {
            let status = match self.send_once(limit, message.clone(), &call).await {
                Ok(answer) => return Ok(answer),
                Err(status) if self.login_helps(&status) => match self.log_in().await {
                    // However long the login took, its token is tried.
                    Ok(()) if take(&mut is_first_login) || Instant::now() < until => continue,
                    Ok(()) => status,
                    Err(refused) => refused,
                },
                Err(status) => status,
            };
            if !errors::is_transient(&status) || Instant::now() >= until {
                return Err(status);
            }
            self.next_endpoint();
            sleep(RETRY_DELAY).await;
        }
    }

    /// Whether logging in may fix this error. That can include a permission error: without a token,
    /// etcd takes the user from the client certificate, and that user may have fewer permissions
    /// than the configured login.
    fn login_helps(&self, status: &Status) -> bool {
        let has_no_token = || self.active.lock().token.is_none();
        self.login.is_some()
            && (errors::needs_login(status)
                || status.code() == Code::PermissionDenied && has_no_token())
    }

    async fn send_once<Q, A, F>(
        &self,
        limit: Duration,
        message: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let (channel, mut metadata) = (self.active.lock().channel.clone(), MetadataMap::new());
        if let Some(token) = self.active.lock().token.clone() {
            metadata.insert("token", token);
        }
        let request = Request::from_parts(metadata, tonic::Extensions::default(), message);
        match timeout(limit, call(channel, request)).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_) => Err(Status::deadline_exceeded("no answer")),
        }
    }

    /// Requests a token for the name and password.
    async fn log_in(&self) -> Result<(), Status> {
        let Some(Login { name, password }) = self.login.clone() else {
            return Ok(());
        };
        self.active.lock().token = None;
        let request = pb::AuthenticateRequest { name, password };
        let reply = self.send_once(RPC_TIMEOUT, request, |channel, request| async move {
            AuthClient::new(channel).authenticate(request).await
        });
        let token = reply.await?.token.parse();
        let token = token.map_err(|_| Status::internal("the source's token is not valid text"))?;
        self.active.lock().token = Some(token);
        Ok(())
    }
}

fn maintenance(channel: Channel) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderMap, HeaderName, HeaderValue};
    use http_body_util::{BodyExt as _, Full};
    use std::{convert::Infallible, future, task};
    use sternpost_tls::ClientFiles;
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tokio_util::task::AbortOnDropHandle;
    use tonic::{body::Body, server::NamedService, transport::Server};
    use tower::Service;

    const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

    /// A mock of the `Auth` service of etcd 3.4. It has no users and doesn't support `AuthStatus`.
    #[derive(Clone)]
    struct OldAuthService {
        has_authentication: bool,
    }

    impl NamedService for OldAuthService {
        const NAME: &'static str = "etcdserverpb.Auth";
    }

    impl Service<http::Request<Body>> for OldAuthService {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = future::Ready<Result<Self::Response, Infallible>>;

        fn poll_ready(&mut self, _: &mut task::Context<'_>) -> task::Poll<Result<(), Infallible>> {
            task::Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            let method = request.uri().path().rsplit('/').next();
            let status = match (method, self.has_authentication) {
                (Some("Authenticate"), true) => Status::invalid_argument(
                    "etcdserver: authentication failed, invalid user ID or password",
                ),
                (Some("Authenticate"), false) => {
                    Status::failed_precondition("etcdserver: authentication is not enabled")
                }
                (Some("UserList" | "RoleList"), _) => {
                    // A response without fields.
                    let done = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(0))]);
                    let body = Full::new(bytes::Bytes::from_static(&[0; 5]));
                    let body = body.with_trailers(future::ready(Some(Ok(done))));
                    let answer = http::Response::builder()
                        .header("content-type", "application/grpc")
                        .body(Body::new(body));
                    return future::ready(Ok(answer.unwrap()));
                }
                _ => Status::unimplemented("unknown method"),
            };
            future::ready(Ok(status.into_http()))
        }
    }

    /// The result of `SourceCluster::users` for an etcd 3.4 with authentication turned on or off.
    async fn users(has_authentication: bool) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Server::builder().add_service(OldAuthService { has_authentication });
        let _serving = AbortOnDropHandle::new(tokio::spawn(
            server.serve_with_incoming(TcpListenerStream::new(listener)),
        ));
        let tls = TlsDialer::of_client(ClientFiles::default()).unwrap();
        SourceCluster::new(tls, vec![url], None)
            .users()
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn enabling_auth_is_detected_without_auth_status() {
        assert_ne!(users(false).await, users(true).await);
    }
}
