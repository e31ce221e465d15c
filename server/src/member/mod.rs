//! The state that all parts of a running member share. It includes the flags, the raft node, the
//! current leader, the member's role in the cluster, and the authentication tokens.

mod leadership;
mod observe;
mod peer_table;
pub mod restart;
mod role;
mod shedding;
pub mod stop_signal;

pub use leadership::LeadershipView;
pub use observe::{NodeObserver, exit_fatally};
pub use peer_table::{Fitness, PeerState, PeerTable};
pub use role::MemberRole;
pub use shedding::{Shedding, Unfit};

use crate::{
    actor::{Actor, Connection},
    admission::Rates,
    error::ApiError,
    memory::MemoryPool,
    rpc::{LocalMember, MethodPolicy},
};
use futures_util::future::BoxFuture;
use http::HeaderMap;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use sternpost_auth::{Credentials, Tokens, extract_credential};
use sternpost_config::{Config, ConsoleMode, MemoryShares};
use sternpost_inspect::{
    Usage,
    doctor::{Counters, History},
    traffic::Traffic,
};
use sternpost_metrics::Metrics;
use sternpost_mixed::{EtcdMember, Mixed};
use sternpost_proto::{etcdserverpb as pb, sternpostpb::Timed};
use sternpost_raft::{Identity, RaftNode};
use sternpost_storage::{MemberId, Rights};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often to check whether an entry is applied.
const APPLIED_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A running member. A process has exactly one.
pub struct Member {
    /// The flags.
    pub config: Config,
    /// The raft node with the state machine.
    pub node: RaftNode,
    /// Present if the member was started in mixed mode, which may have ended since.
    mixed: Option<Arc<Mixed>>,
    /// All metrics.
    pub metrics: Metrics,
    /// The memory budget of connections and watches.
    pub memory: Arc<MemoryPool>,
    /// The current memory limit, which may differ from that in `config`.
    memory_limit: AtomicU64,
    /// The member and cluster ID.
    pub identity: Identity,
    /// The current leader. Async code can read it without holding a lock across an `await`.
    pub leadership: LeadershipView,
    /// The role of this member in the cluster.
    pub role: Arc<MemberRole>,
    /// Whether clients are sent to other members.
    pub shedding: Shedding,
    /// Whether the other voters can serve.
    pub peers: PeerTable,
    /// The tokens of authenticated users.
    pub tokens: Arc<Tokens>,
    /// Cancelled when this member stops.
    pub stopping: CancellationToken,
    /// Usage statistics by prefix and by client, if enabled.
    pub usage: Option<Arc<Usage>>,
    /// The rates of `sternpost limit`.
    pub rates: Rates,
    /// The observations of `sternpost top` and the doctor.
    pub traffic: Arc<Traffic>,
    /// When this member started.
    pub started: Instant,
    /// The counters of the last hour, for the doctor's checks.
    pub history: History,
}

impl Member {
    /// Creates the shared state for a node that is open.
    pub fn new(
        config: Config,
        (node, mixed): (RaftNode, Option<Arc<Mixed>>),
        metrics: Metrics,
        member_role: Arc<MemberRole>,
        tokens: Tokens,
    ) -> Self {
        let identity = node.identity();
        let tokens = Arc::new(tokens);
        let known = tokens.clone();
        node.feed()
            .on_login(move |index, login| known.record_login(index, login));
        let counts = config.sternpost_usage || config.sternpost_console != ConsoleMode::Off;
        Self {
            usage: counts.then(Arc::default),
            rates: Rates::default(),
            traffic: Arc::default(),
            started: Instant::now(),
            history: History::default(),
            identity,
            memory: MemoryPool::new(config.memory().pool),
            memory_limit: config.memory().limit.into(),
            role: member_role,
            shedding: Shedding::default(),
            peers: PeerTable::default(),
            tokens,
            leadership: LeadershipView::new(identity.member_id, node.leadership()),
            stopping: CancellationToken::new(),
            config,
            node,
            mixed,
            metrics,
        }
    }

    /// The shares of the current memory limit.
    pub fn memory_shares(&self) -> MemoryShares {
        MemoryShares::of(self.memory_limit.load(Relaxed))
    }

    /// Gives each consumer its share of a memory limit. The lasting state takes `lasting_bytes` now.
    pub fn resize_memory(&self, shares: MemoryShares, lasting_bytes: u64) {
        self.memory_limit.store(shares.limit, Relaxed);
        self.memory.resize(shares.pool_beside(lasting_bytes));
        self.tokens.limit(shares.tokens as usize);
        (self.node.reads().journal()).limit(shares.backlog as usize);
        (self.node).resize_caches(shares.cache as usize, shares.values as usize);
    }

    /// The newest feature level to which this member lets the cluster rise.
    pub fn offered_level(&self) -> u32 {
        if self.config.sternpost_keep_feature_level {
            self.node.reads().view().feature_level()
        } else {
            sternpost_storage::feature_level::supported()
        }
    }

    /// The IDs of the other voters.
    pub fn other_voters(&self) -> Vec<u64> {
        let voters = self.node.members().into_iter().filter(|it| it.is_voter);
        let others = voters.filter(|it| it.id != self.identity.member_id);
        others.map(|it| it.id).collect()
    }

    /// Whether this member was added as a voter, but has no vote yet.
    pub fn is_joining(&self) -> bool {
        let view = self.node.reads().view();
        let mut members = view.members().iter();
        members.any(|(id, record)| id.0 == self.identity.member_id && record.is_joining)
    }

    /// Has the other voters probed. Returns the first answers that meet a condition, if they are a
    /// quorum.
    pub async fn other_quorum(
        &self,
        condition: impl Fn(&PeerState) -> bool,
    ) -> Option<Vec<PeerState>> {
        let voters = self.node.members().iter().filter(|it| it.is_voter).count();
        let (quorum, others) = (voters / 2 + 1, self.other_voters());
        if others.len() < quorum {
            return None;
        }
        let limit = self.config.request_timeout() / 2;
        let found = self.peers.select(&others, quorum, limit, condition).await;
        (found.len() >= quorum).then(|| found.into_iter().map(|(_, it)| it).collect())
    }

    /// Whether the cluster has a quorum with this much room, without this member.
    pub async fn others_have_room(&self, bytes: u64) -> bool {
        let quorum = self.other_quorum(|it| it.fitness.has_room(bytes));
        quorum.await.is_some()
    }

    /// Mixed mode, while other members may run etcd.
    pub fn mixed(&self) -> Option<&Arc<Mixed>> {
        self.mixed.as_ref().filter(|_| self.node.is_mixed())
    }

    /// In mixed mode, the member with this ID unless it is known to run Sternpost.
    pub fn etcd_member(&self, id: u64) -> Option<EtcdMember> {
        self.mixed()?.etcd_member(id)
    }

    /// Waits until this member knows whether other members may run etcd.
    pub async fn mode_decided(&self) {
        if let Some(mixed) = self.mixed() {
            mixed.decided().await;
        }
    }

    /// Waits until no member can run etcd.
    pub async fn mixed_ended(&self) {
        if let Some(mixed) = self.mixed() {
            mixed.ended().await;
        }
    }

    /// A response header with `revision`; pass 0 for responses in which etcd omits the revision.
    /// The header has the current raft term, not the term of the request's log entry.
    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.identity.cluster_id,
            member_id: self.identity.member_id,
            revision,
            raft_term: self.node.term(),
        }
    }

    /// A response header with the revision of the newest view.
    pub fn current_header(&self) -> pb::ResponseHeader {
        self.header(self.node.reads().view().revision())
    }

    /// Checks a permission against the newest state, for requests that read no data. Requests that
    /// read data use [`Actor::check_permission`] with the view that they read from.
    pub fn check_permission<E>(
        &self,
        actor: &Actor,
        check: impl FnOnce(&Rights<'_>) -> Result<(), E>,
    ) -> Result<(), ApiError>
    where
        ApiError: From<E>,
    {
        actor.check_permission(&self.node.reads().view(), check)
    }

    /// Records a range request in the per-prefix usage statistics.
    pub fn count_read(&self, request: &pb::RangeRequest) {
        if let Some(usage) = &self.usage {
            usage.read(&request.key);
        }
    }

    /// Adds samples to [`Self::history`]. Never returns.
    pub async fn record_history(&self) {
        let syncs = &self.metrics.disk.wal_fsync;
        loop {
            let now = Counters {
                uptime_millis: self.started.elapsed().as_millis() as u64,
                elections: self.metrics.server.leader_changes_seen.get(),
                log_syncs: Timed {
                    count: syncs.get_sample_count(),
                    micros: (syncs.get_sample_sum() * 1e6) as u64,
                },
                db_bytes: self.node.reads().sizes().db_bytes,
            };
            let clients = self.usage.as_deref().map(Usage::clients);
            self.history.record(now, clients.unwrap_or_default());
            tokio::time::sleep(History::INTERVAL).await;
        }
    }

    /// Updates this member's role after the state has changed.
    pub fn update_role(&self) {
        let own = MemberId(self.identity.member_id);
        self.role.update(own, &self.node.reads().view());
    }

    /// Waits until the entry with this index is applied on this member.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), ApiError> {
        self.role.has_waited.store(true, Relaxed);
        let is_applied = || {
            let applied = self.node.reads().view().applied();
            applied.is_some_and(|mark| mark.index >= index)
        };
        self.wait_until(is_applied, deadline).await
    }

    /// Waits until the applied state meets a condition.
    pub async fn wait_until(
        &self,
        is_met: impl Fn() -> bool,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        while !is_met() {
            if Instant::now() >= deadline {
                return Err(ApiError::Timeout);
            }
            if self.stopping.is_cancelled() {
                return Err(ApiError::Stopped);
            }
            tokio::time::sleep(APPLIED_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl LocalMember for Member {
    fn usage(&self) -> Option<&Usage> {
        self.usage.as_deref()
    }

    fn traffic(&self) -> Option<&Arc<Traffic>> {
        Some(&self.traffic)
    }

    fn is_learner(&self) -> bool {
        self.role.is_learner()
    }

    fn unfit(&self) -> Option<Unfit> {
        self.shedding.reason()
    }

    fn shedding_begun(&self) -> Option<CancellationToken> {
        Some(self.shedding.begun())
    }

    fn has_leader(&self) -> bool {
        self.leadership.has_leader()
    }

    fn leader_loss(&self) -> CancellationToken {
        self.leadership.leader_loss()
    }

    fn credentials(
        &self,
        headers: &HeaderMap,
        connection: &Connection,
        by_gateway: bool,
        streams: bool,
    ) -> Option<Arc<Credentials>> {
        if !streams && !self.role.requires_authentication() {
            return None;
        }
        let certificates_count = self.config.client_cert_auth;
        let name = connection.certificate.as_ref();
        let credential = extract_credential(headers, name, by_gateway, certificates_count)?;
        Some(Arc::new(Credentials::new(credential, self.tokens.clone())))
    }

    fn catch_up(&self, credentials: &Credentials) -> Option<BoxFuture<'_, Result<(), ApiError>>> {
        let token = credentials.token()?;
        let auth_revision = || self.node.reads().view().auth().revision();
        let applied = self.node.status().applied_index;
        let is_ahead = self.tokens.needs_catch_up(token, applied, auth_revision);
        is_ahead.then(|| {
            // Once `read_index` returns, this member has applied everything that was committed when
            // the token was issued.
            Box::pin(async { Ok(self.node.read_index().await?) }) as BoxFuture<'_, _>
        })
    }

    fn check(&self, actor: &Actor, policy: MethodPolicy) -> Result<(), ApiError> {
        match policy {
            MethodPolicy::PerRequest => Ok(()),
            MethodPolicy::AnyUser => self.check_permission(actor, |rights| rights.login()),
            MethodPolicy::Root => self.check_permission(actor, |rights| rights.admin()),
        }
    }
}
