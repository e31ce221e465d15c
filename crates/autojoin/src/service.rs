//! The gRPC service `Join`, which reports the status of this process to other processes.

use crate::{
    scope::Scope,
    secrets::{Secrets, root_salt},
    sole_voter,
    tls_rollout::{self, Plaintext},
};
use anyhow::anyhow;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use sternpost_config::Config;
use sternpost_proto::internal::{
    self as pb, PeerStatus,
    join_server::{Join, JoinServer},
};
use sternpost_raft::{RaftNode, peer::Caller};
use sternpost_storage::{MemberId, terms};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, service::Routes};

/// After another process has called this service, this process includes the caller's URL in its
/// surveys (status polls) for this long, even if `--sternpost-join` doesn't list the URL.
const CALLER_TTL: Duration = Duration::from_secs(10);
/// The maximum number of URLs to track; far above the size of any cluster.
pub const URLS_MAX: usize = 64;
/// The maximum message size; far above the size of a status.
pub const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// Why the process has to restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// The member was removed, or its data is an older copy. It rejoins under a new ID.
    Rejoin,
    /// An operator has chosen this member to recover the cluster at its current revision.
    ForceNewCluster,
    /// Like `ForceNewCluster`, but the cluster continues at a revision that no client has seen.
    RaiseRevision {
        /// The highest revision that any member or backup has.
        known: i64,
    },
}

/// A member's backup location, from which `cluster recover` may restore the cluster.
#[tonic::async_trait]
pub trait Archive: Send + Sync {
    /// Looks for the newest state of the member's cluster.
    async fn find_end(&self) -> anyhow::Result<pb::FindArchiveEndResponse>;

    /// Restores a state next to the member's data, and then awaits `confirm`. Only if both succeed,
    /// the state is kept, and replaces the member's data once that is retired.
    async fn restore(
        &self,
        request: &pb::RestoreClusterRequest,
        confirm: BoxFuture<'_, anyhow::Result<()>>,
    ) -> anyhow::Result<()>;
}

/// Serves status and recovery requests from other processes.
pub struct JoinService {
    /// Whether the TLS peer listeners must also accept plaintext.
    pub plaintext: Plaintext,
    /// Set by the server once the member's data is open.
    pub archive: OnceLock<Box<dyn Archive>>,
    /// The parts of the status that don't come from the raft node.
    pub(crate) own: Mutex<PeerStatus>,
    /// Wakes the supervisor when a process is waiting to join or to leave, or has conflicting data.
    pub(crate) called: Notify,
    pub(crate) restart: watch::Sender<Option<Restart>>,
    /// Cancelled when a signal stops the process, which then can't restart itself.
    pub(crate) stopping: CancellationToken,
    pub(crate) scope: Scope,
    pub(crate) secrets: Secrets,
    /// `None` while the process is a candidate, which has no data and is not a member yet.
    node: Option<RaftNode>,
    callers: Mutex<BTreeMap<String, Instant>>,
}

impl JoinService {
    pub(crate) fn new(config: &Config, node: Option<RaftNode>) -> Arc<Self> {
        let identity = node.as_ref().map(RaftNode::identity);
        let urls = config.initial_advertise_peer_urls.iter();
        let mut peer_urls: Vec<String> = urls.map(ToString::to_string).collect();
        peer_urls.sort_unstable();
        let mut own = PeerStatus {
            name: config.name.clone(),
            peer_urls,
            member_id: identity.map_or_else(random_id, |it| it.member_id),
            cluster_id: identity.map_or(0, |it| it.cluster_id),
            size: config.sternpost_cluster_size,
            wants_restore: !config.sternpost_restore_url.is_empty(),
            ..PeerStatus::default()
        };
        let members = node.as_ref().map(RaftNode::members).unwrap_or_default();
        let plaintext = Plaintext::default();
        if !(config.sternpost_peer_tls_rollout && tls_rollout::begin(&mut own, &members)) {
            plaintext.ended.cancel();
        }
        Arc::new(Self {
            plaintext,
            secrets: Secrets::new(config),
            archive: OnceLock::new(),
            own: Mutex::new(own),
            called: Notify::new(),
            restart: watch::Sender::new(None),
            stopping: CancellationToken::new(),
            scope: Scope::of(config),
            node,
            callers: Mutex::default(),
        })
    }

    /// Adds this service to the routes of the peer listener.
    pub fn add_to(self: &Arc<Self>, routes: Routes) -> Routes {
        let server = JoinServer::from_arc(self.clone());
        routes.add_service(server.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Whether this member is the only voter and has no record of the member `id`. Its data may
    /// then be an older copy, so the two must not exchange log entries.
    pub fn is_stranger(&self, id: u64) -> bool {
        self.node
            .as_ref()
            .is_some_and(|node| sole_voter::is_stranger(node, id))
    }

    pub(crate) fn status(&self) -> PeerStatus {
        let mut status = self.own.lock().clone();
        if let Some(node) = &self.node {
            status.leads = node.status().leadership.leads;
            status.revision = node.reads().view().revision();
            let members = node.members().into_iter().map(|member| pb::ClusterMember {
                is_learner: !member.is_voter,
                node: Some(pb::Node {
                    id: member.id,
                    name: member.name,
                    peer_urls: member.peer_urls,
                    ..pb::Node::default()
                }),
            });
            status.members = members.collect();
        }
        status
    }

    /// The status for a request to another process.
    pub(crate) fn introduction(&self) -> PeerStatus {
        let mut status = self.status();
        status.token = self.secrets.public_token();
        self.secrets.sign(&mut status);
        status
    }

    /// The peer URLs of recent callers.
    pub(crate) fn callers(&self) -> Vec<String> {
        let mut callers = self.callers.lock();
        callers.retain(|_, at| at.elapsed() < CALLER_TTL);
        callers.keys().cloned().collect()
    }

    /// Fails unless this process is the member `id`, has no quorum, and can restart.
    async fn check_recoverable(&self, id: u64) -> Result<(), Status> {
        let refuse = |why| Err(Status::failed_precondition(why));
        let Some(node) = self
            .node
            .as_ref()
            .filter(|it| it.identity().member_id == id)
        else {
            return refuse("another process answers at this URL now");
        };
        let read = tokio::time::timeout(crate::survey::RESPONSE_TIMEOUT, node.read_index()).await;
        if matches!(read, Ok(Ok(()))) {
            return refuse("the cluster has a quorum again");
        }
        if self.stopping.is_cancelled() {
            refuse("the member is stopping: repeat the command once it runs again")
        } else {
            Ok(())
        }
    }

    fn archive(&self) -> Result<&dyn Archive, Status> {
        let archive = self.archive.get().map(Box::as_ref);
        archive.ok_or_else(|| Status::failed_precondition("the process has no data"))
    }

    fn remember(&self, caller: PeerStatus) {
        let mut callers = self.callers.lock();
        let free = URLS_MAX.saturating_sub(callers.len());
        callers.extend(
            caller
                .peer_urls
                .into_iter()
                .take(free)
                .map(|url| (url, Instant::now())),
        );
        if caller.cluster_id == 0 || caller.is_leaving {
            self.called.notify_one();
        }
    }
}

/// A random member or cluster ID. Never 0, which means "no ID".
pub fn random_id() -> u64 {
    rand::random::<u64>().max(1)
}

#[tonic::async_trait]
impl Join for JoinService {
    async fn exchange(
        &self,
        request: Request<pb::ExchangeRequest>,
    ) -> Result<Response<pb::ExchangeResponse>, Status> {
        let mut status = self.status();
        let mut response = pb::ExchangeResponse::default();
        if let Some(caller) = request.into_inner().caller {
            if !self.secrets.shares_token(&caller) {
                return Err(Status::failed_precondition(
                    "it has a different --initial-cluster-token",
                ));
            }
            self.scope
                .check(&caller)
                .map_err(|_| Status::failed_precondition("it belongs to another release"))?;
            self.secrets.sign(&mut status);
            let is_foreign =
                self.node.is_some() && ![0, status.cluster_id].contains(&caller.cluster_id);
            if is_foreign || self.is_stranger(caller.member_id) {
                self.called.notify_one();
            }
            if !is_foreign {
                if let Some(node) = &self.node {
                    let (view, id) = (node.reads().view(), MemberId(caller.member_id));
                    if self.secrets.are_needed(view.auth()) && !self.secrets.has_secret_token() {
                        status.password_salt = root_salt(view.auth());
                    }
                    response.caller_is_member =
                        view.members().iter().any(|(known, _)| *known == id);
                    let guard = node.endpoint().guard();
                    response.caller_is_removed = view.is_removed_member(id);
                    if response.caller_is_removed && !guard.tells_removals() {
                        return Err(Status::unavailable("it is still starting"));
                    }
                    response.history = response.caller_is_removed.then(|| guard.history());
                }
                // A copy in another place must not draw this cluster's surveys to itself.
                if !caller.is_isolated {
                    self.remember(caller);
                }
            }
        } else if let Some(node) = &self.node {
            let anonymous = Caller::new(0, 0, 0);
            status.last = node
                .endpoint()
                .members(&anonymous, pb::MembersRequest::default())
                .await?
                .last;
            let view = node.reads().view();
            let history = pb::History {
                inherited: view.term_history().inherited,
                ..node.endpoint().guard().history()
            };
            status.history = status.last.map(|it| terms::with_log_end(history, it.index));
            status.is_diverged = view.is_diverged(status.member_id);
            status.timeline = view.lineage().first().map_or(0, |it| it.id);
        }
        response.status = Some(status);
        Ok(Response::new(response))
    }

    async fn force_new_cluster(
        &self,
        request: Request<pb::ForceNewClusterRequest>,
    ) -> Result<Response<pb::ForceNewClusterResponse>, Status> {
        let request = request.into_inner();
        self.check_recoverable(request.member_id).await?;
        self.restart
            .send_replace(Some(match request.known_revision {
                Some(known) => Restart::RaiseRevision { known },
                None => Restart::ForceNewCluster,
            }));
        Ok(Response::new(pb::ForceNewClusterResponse {}))
    }

    async fn find_archive_end(
        &self,
        _: Request<pb::FindArchiveEndRequest>,
    ) -> Result<Response<pb::FindArchiveEndResponse>, Status> {
        let found = self.archive()?.find_end().await;
        found
            .map(Response::new)
            .map_err(|error| Status::failed_precondition(error.to_string()))
    }

    async fn restore_cluster(
        &self,
        request: Request<pb::RestoreClusterRequest>,
    ) -> Result<Response<pb::RestoreClusterResponse>, Status> {
        let (request, archive) = (request.into_inner(), self.archive()?);
        self.check_recoverable(request.member_id).await?;
        // The restore may take so long that the cluster has a quorum again.
        let confirm = self.check_recoverable(request.member_id);
        let confirm = confirm.map_err(|status| anyhow!("{}", status.message()));
        let restored = archive.restore(&request, Box::pin(confirm)).await;
        restored.map_err(|error| Status::failed_precondition(error.to_string()))?;
        self.restart.send_replace(Some(Restart::Rejoin));
        Ok(Response::new(pb::RestoreClusterResponse {}))
    }

    async fn retire(
        &self,
        request: Request<pb::RetireRequest>,
    ) -> Result<Response<pb::RetireResponse>, Status> {
        self.check_recoverable(request.into_inner().member_id)
            .await?;
        self.restart.send_replace(Some(Restart::Rejoin));
        Ok(Response::new(pb::RetireResponse {}))
    }
}
