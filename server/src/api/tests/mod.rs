//! Tests the gRPC services on a real node, through generated clients and without a network.

mod abandoned;
mod advisories;
mod auth;
mod cluster;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod memory;
mod read;
mod secrets;
mod stream;
mod watch;

use super::router;
use crate::{
    actor::Connection,
    error::ApiError,
    member::Member,
    rpc::{ResponseBody, RpcServer, SlowCallLog},
    services::Services,
};
use abandoned::ApplyGate;
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{
    convert::Infallible,
    path::Path,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use sternpost_auth::Tokens;
use sternpost_config::Config;
use sternpost_metrics::Metrics;
use sternpost_proto::{
    etcdserverpb::{
        self as pb, auth_client::AuthClient, cluster_client::ClusterClient, kv_client::KvClient,
        lease_client::LeaseClient, maintenance_client::MaintenanceClient,
    },
    internal::{self, Node, log_entry::Payload},
    v3electionpb::election_client::ElectionClient,
    v3lockpb::lock_client::LockClient,
};
use sternpost_raft::{
    Bootstrap, Identity, NodeOptions, Observer, RaftNode,
    peer::{Caller, GrpcTransport, NoTransport},
};
use sternpost_storage::{Applied, Entry, StorageOptions};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tonic::{Status, codec::CompressionEncoding::Gzip};

/// How long a test waits for an expected event before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);
const MEMBER_ID: u64 = 0x2e12_59d4_15f2_a040;
const CLUSTER_ID: u64 = 0x0482_7530_5ad8_3d27;
const IDENTITY: Identity = Identity {
    member_id: MEMBER_ID,
    cluster_id: CLUSTER_ID,
};

/// A member with a temporary data directory, and clients for its services.
pub(crate) struct TestServer {
    pub(crate) services: Arc<Services>,
    pub(crate) member: Arc<Member>,
    kv: KvClient<Port>,
    lease: LeaseClient<Port>,
    maintenance: MaintenanceClient<Port>,
    cluster: ClusterClient<Port>,
    auth: AuthClient<Port>,
    lock: LockClient<Port>,
    election: ElectionClient<Port>,
    /// Cancelled to stop the client port.
    stopping: CancellationToken,
    apply_gate: Arc<ApplyGate>,
    _directory: Arc<TempDir>,
}

/// The client port without a network. Calls go through the same pipeline as on a real port.
#[derive(Clone)]
pub(crate) struct Port(Arc<RpcServer>, Connection);

impl Port {
    fn new(services: &Arc<Services>, stopping: &CancellationToken) -> Self {
        let member = &services.member;
        Self(
            Arc::new(RpcServer {
                router: router(services),
                metrics: member.metrics.clone(),
                receive_max: member.config.grpc_receive_max(),
                member: member.clone(),
                slow: SlowCallLog::NEVER,
                audit: None,
                stopping: stopping.clone(),
            }),
            Connection {
                account: member.memory.account(),
                ..Connection::default()
            },
        )
    }
}

impl tower::Service<http::Request<tonic::body::Body>> for Port {
    type Response = http::Response<ResponseBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let answer = self.0.answer(request, &self.1);
        Box::pin(answer.map(Ok))
    }
}

/// Observer that records metrics, waits at the gate, and fails the test if the node fails.
#[derive(Default)]
struct Panics(Metrics, Arc<ApplyGate>);

impl Observer for Panics {
    fn chunk_applied(&self, entries: &[Entry], outcomes: &[Applied], took: Duration) {
        self.0.chunk_applied(entries, outcomes, took);
        self.1.pass();
    }

    fn fatal(&self, text: &str) {
        panic!("the node has failed: {text}");
    }
}

/// A configuration with short timeouts, so that a single member elects itself at once.
pub(crate) fn config() -> Config {
    Config {
        name: "bench".to_owned(),
        heartbeat_interval: Duration::from_millis(10),
        election_timeout: Duration::from_millis(100),
        ..Config::default()
    }
}

/// An initial member that has not published its name and client URLs yet.
fn founder(id: u64) -> Node {
    Node {
        id,
        name: String::new(),
        peer_urls: vec!["http://127.0.0.1:2380".to_owned()],
        ..Node::default()
    }
}

/// Options for opening an initial member.
fn options(directory: &Path, config: &Config, members: Vec<Node>, observer: Panics) -> NodeOptions {
    NodeOptions {
        wal_dir: directory.join("wal"),
        storage: StorageOptions::at(directory.join("state")),
        force_new_cluster: false,
        bootstrap: Bootstrap::New {
            identity: IDENTITY,
            members,
        },
        heartbeat_interval: config.heartbeat_interval,
        election_timeout: config.election_timeout,
        leader_preference: Default::default(),
        snapshot_entries: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        unsafe_no_fsync: true,
        compaction_batch: config.compaction_batch(),
        compaction_sleep: Duration::ZERO,
        append_guard: None,
        transport: Arc::new(NoTransport),
        observer: Arc::new(observer),
    }
}

impl TestServer {
    async fn start() -> Self {
        Self::with(config()).await
    }

    async fn with(config: Config) -> Self {
        let directory = Arc::new(tempfile::tempdir().unwrap());
        Self::on(directory, config).await
    }

    pub(crate) async fn on(directory: Arc<TempDir>, config: Config) -> Self {
        let server = Self::founded(directory, config, vec![founder(MEMBER_ID)]);
        server.services.wait_published().await;
        server
    }

    /// Starts one member of a three-member cluster. The other two members are never reachable.
    pub(crate) fn without_quorum() -> Self {
        Self::without_quorum_by(config())
    }

    fn without_quorum_by(config: Config) -> Self {
        let directory = Arc::new(tempfile::tempdir().unwrap());
        let members = (0..3).map(|number| founder(MEMBER_ID + number)).collect();
        Self::founded(directory, config, members)
    }

    /// Starts a learner. The test acts as the leader and sends the membership entry.
    pub(crate) async fn learner() -> Self {
        let server = Self::without_quorum();
        let leader = MEMBER_ID + 1;
        let id = |term, index| Some(internal::LogId { term, index });
        let membership = internal::Membership {
            configs: vec![internal::VoterSet { ids: vec![leader] }],
            nodes: vec![founder(MEMBER_ID), founder(leader)],
        };
        let append = internal::AppendRequest {
            vote: Some(internal::Vote {
                term: 5,
                node_id: leader,
                committed: true,
            }),
            previous: id(0, 0),
            committed: id(5, 1),
            entries: vec![internal::LogEntry {
                log_id: id(5, 1),
                payload: Some(Payload::Membership(membership)),
            }],
            ..Default::default()
        };
        let caller = Caller::new(CLUSTER_ID, leader, MEMBER_ID);
        let endpoint = server.member.node.endpoint();
        endpoint.append_one(&caller, append).await.unwrap();
        let became_learner = async {
            while !server.member.role.is_learner() {
                tokio::task::yield_now().await;
            }
        };
        let became_learner = tokio::time::timeout(TIMEOUT, became_learner).await;
        became_learner.expect("the member becomes a learner");
        server
    }

    fn founded(directory: Arc<TempDir>, config: Config, members: Vec<Node>) -> Self {
        let (metrics, standing) = (Metrics::default(), Arc::default());
        let apply_gate = Arc::<ApplyGate>::default();
        let observer = Panics(metrics.clone(), apply_gate.clone());
        let options = options(directory.path(), &config, members, observer);
        let node = RaftNode::open(options).unwrap();
        let members = GrpcTransport::plain(config.election_timeout);
        let tokens = Tokens::load(&config).unwrap();
        let members = (members, Arc::default());
        let services = Services::start(config, (node, None), metrics, standing, tokens, members);
        let stopping = CancellationToken::new();
        let port = Port::new(&services, &stopping);
        Self {
            kv: KvClient::new(port.clone()),
            lease: LeaseClient::new(port.clone()),
            maintenance: MaintenanceClient::new(port.clone()),
            cluster: ClusterClient::new(port.clone()),
            auth: AuthClient::new(port.clone()),
            lock: LockClient::new(port.clone()),
            election: ElectionClient::new(port),
            member: services.member.clone(),
            services,
            stopping,
            apply_gate,
            _directory: directory,
        }
    }

    /// Waits until calls that require a leader fail.
    async fn leaderless(&self) {
        let leader_loss = self.member.leadership.leader_loss();
        let result = tokio::time::timeout(TIMEOUT, leader_loss.cancelled()).await;
        result.expect("three election timeouts are over");
    }

    pub(crate) async fn stop(self) {
        self.services.stop().await;
        self.member.node.shutdown().await;
    }

    async fn put(&mut self, key: &str, value: &str) -> Result<pb::PutResponse, Status> {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let request = pb::PutRequest {
            key,
            value,
            ..Default::default()
        };
        self.kv.put(request).await.map(tonic::Response::into_inner)
    }

    async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        self.kv
            .range(request)
            .await
            .map(tonic::Response::into_inner)
    }
}

/// A request for `key` and all keys after it.
fn from(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: "\0".into(),
        ..Default::default()
    }
}

fn point(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

fn revision(header: &Option<pb::ResponseHeader>) -> i64 {
    header.as_ref().unwrap().revision
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, error: ApiError) {
    let status = result.expect_err("it must be refused");
    assert_eq!(
        (status.code(), status.message()),
        (error.code(), error.text())
    );
}

#[tokio::test]
async fn every_method_has_a_service() {
    let server = TestServer::start().await;
    let port = Port::new(&server.services, &server.stopping);
    let known = &server.member.metrics.grpc;
    assert_eq!(known.paths().count(), 63);
    for path in known.paths() {
        let request = http::Request::post(path).body(ResponseBody::empty());
        let response = port.0.answer(request.unwrap(), &port.1).await;
        let code = Status::from_header_map(response.headers()).map(|it| it.code());
        assert_ne!(code, Some(tonic::Code::Unimplemented), "{path}");
    }
    server.stop().await;
}

#[tokio::test]
async fn compressed_calls_have_the_same_answers() {
    let mut server = TestServer::start().await;
    server.kv = server.kv.clone().send_compressed(Gzip);
    server.lease = server.lease.clone().send_compressed(Gzip);
    server.put("k", &"x".repeat(5000)).await.unwrap();
    let found = server.range(point("k")).await.unwrap();
    assert_eq!(found.kvs[0].value.len(), 5000);
    assert_refused(server.put("", "").await, ApiError::EmptyKey);
    let read = pb::TxnRequest::default();
    assert!(server.kv.txn(read).await.unwrap().into_inner().succeeded);
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    server.lease.lease_grant(grant).await.unwrap();
    let renewals = [7, 8].map(|id| pb::LeaseKeepAliveRequest { id });
    let renewed = server.lease.lease_keep_alive(tokio_stream::iter(renewals));
    let mut renewed = renewed.await.unwrap().into_inner();
    for ttl in [60, 0] {
        assert_eq!(renewed.message().await.unwrap().unwrap().ttl, ttl);
    }
    server.stop().await;
}
