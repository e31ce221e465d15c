//! [`RaftNode`], through which the server proposes, reads, changes the membership and shuts the
//! node down.

use super::{assembly::Callers, scrubber::Scrubber, threads::Threads};
use crate::{
    apply::{Feed, Raft},
    consensus::{
        ChangeRequest, Context, LeaderOps, MembershipChange, Opened, Progress,
        roster::ListedMember, term,
    },
    housekeeping::{ReclaimRequest, Waiter},
    peer::{Endpoint, EndpointParts, PeerService},
    space::Space,
    status::disk_stays_full,
    types::{
        Data, Identity, Leadership, MembershipError, ProposalGuard, ProposeError, ReadIndexError,
        Reply, TransferError, etcd_change::VIRTUAL_VOTER,
    },
};
use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use prost::DecodeError;
use std::{ops::Range, sync::Arc};
use sternpost_proto::internal::Command;
use sternpost_storage::{Applied, Fault, ReadHandle};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
};
use tonic::service::Routes;

/// One member's consensus, log and state machine. Cheap to clone. [`RaftNode::shutdown`] stops its
/// threads.
#[derive(Clone)]
pub struct RaftNode {
    inner: Arc<Inner>,
}

/// The state that all clones share.
struct Inner {
    context: Context,
    callers: Callers,
    raft: Raft,
    lead: LeaderOps,
    runtime: Handle,
    endpoint: Endpoint,
    /// Taken by the first call that stops the node.
    threads: Mutex<Option<Threads>>,
    stopped: watch::Sender<bool>,
}

/// Receives a proposal's outcome.
type Outcome = oneshot::Receiver<Result<Applied, ProposeError>>;

async fn answered(made: Result<Outcome, ProposeError>) -> Result<Applied, ProposeError> {
    // The sender is only dropped without an answer when the whole node is dropped.
    made?.await.unwrap_or(Err(ProposeError::OutcomeUnknown))
}

/// A command encoded for the log. Encoding takes a while for a transaction with very many
/// operations, so it can be done in advance on any thread.
pub struct Prepared(Result<Data, DecodeError>);

impl Prepared {
    /// Encodes a command.
    pub fn new(command: Command) -> Self {
        Self(Data::propose(command))
    }

    /// Takes a command that is already encoded. The log keeps its unknown fields.
    pub fn from_encoded(encoded: Bytes) -> Self {
        let data = Data::from_encoded(encoded);
        Self(data.command().map(drop).map(|()| data))
    }
}

/// Leadership, indexes and role of a member. Indexes follow etcd's convention: the first entry is
/// 1, and 0 means none. (openraft's first index is 0.)
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Term and leader.
    pub leadership: Leadership,
    /// The committed index.
    pub committed_index: u64,
    /// The applied index.
    pub applied_index: u64,
    /// This member is a learner.
    pub is_learner: bool,
}

impl RaftNode {
    /// Creates the handle of a running node.
    pub(crate) fn new(
        context: Context,
        callers: Callers,
        opened: Opened,
        threads: Option<Threads>,
    ) -> Self {
        let endpoint = Endpoint::new(EndpointParts {
            identity: context.identity,
            raft: opened.raft.clone(),
            reads: context.reads.clone(),
            counters: context.counters.clone(),
            leadership: callers.leadership.clone(),
            snapshots: context.snapshots.clone(),
            log: context.log.clone(),
            window: context.window.clone(),
            faults: context.faults.clone(),
            leader_contact: context.leader_contact.clone(),
            hold: context.follower_hold.clone(),
            suspicion: context.suspicion.clone(),
            candidacy: context.candidacy.clone(),
            reports: context.reports.clone(),
            disks: context.disks.clone(),
            guard: context.guard.clone(),
            transport: context.transport.clone(),
        });
        let lead = LeaderOps {
            context: context.clone(),
            raft: opened.raft.clone(),
            leadership: callers.leadership.clone(),
        };
        let inner = Inner {
            lead,
            context,
            callers,
            raft: opened.raft,
            runtime: opened.runtime,
            endpoint,
            threads: Mutex::new(threads),
            stopped: watch::Sender::new(false),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The IDs of this member and its cluster, as recorded in the log.
    pub fn identity(&self) -> Identity {
        self.inner.context.identity
    }

    /// Proposes a command. The call itself submits the proposal; the future waits until the command
    /// is applied on this member. Proposals and outcomes cross threads in batches, so the caller
    /// must be a task on a current-thread runtime. The caller sets the deadline. If the future is
    /// dropped, the outcome is unknown.
    ///
    /// The future does not hold the command. This saves memory, since thousands of futures may wait
    /// at a time.
    pub fn propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Applied, ProposeError>> + use<> {
        self.propose_prepared(Prepared::new(command), None)
    }

    /// Like [`RaftNode::propose`], for a command that is already encoded.
    pub fn propose_prepared(
        &self,
        prepared: Prepared,
        guard: Option<ProposalGuard>,
    ) -> impl Future<Output = Result<Applied, ProposeError>> + use<> {
        answered(self.make_proposal(prepared, guard))
    }

    fn make_proposal(
        &self,
        prepared: Prepared,
        guard: Option<ProposalGuard>,
    ) -> Result<Outcome, ProposeError> {
        self.inner.context.counters.admit()?;
        let proposal = prepared.0.map_err(|_| ProposeError::TooDeep)?;
        let (sender, outcome) = oneshot::channel();
        let proposal_queue = self.inner.callers.proposal_queues.local();
        proposal.answer_to(Reply {
            thread: proposal_queue.thread(),
            sender,
            _guard: guard,
        });
        proposal_queue.propose(proposal);
        Ok(outcome)
    }

    /// Waits until this member has applied everything that any member had acknowledged before the
    /// call. This is the barrier of a linearizable read.
    pub async fn read_index(&self) -> Result<(), ReadIndexError> {
        if !self.inner.context.counters.is_running() {
            return Err(ReadIndexError::Stopped);
        }
        // If this leader is the only member, there is nothing to wait for: it has applied
        // everything that it has acknowledged.
        if self.inner.context.counters.is_sole_leader() {
            return Ok(());
        }
        let (sender, outcome) = oneshot::channel();
        self.inner.callers.proposal_queues.local().read(sender);
        outcome.await.unwrap_or(Err(ReadIndexError::Stopped))
    }

    /// Whether this member was elected in `term`, and a quorum has promised to elect no other one for
    /// now. It may then answer a lease call from memory. This call is cheap.
    pub fn is_within_hold(&self, term: u64) -> bool {
        self.inner.context.leader_hold.is_valid(term)
    }

    /// Waits until a quorum confirms that no other member led when this call began. Returns false once
    /// this member has lost or given up `term`. The caller sets the deadline.
    pub async fn confirm_hold(&self, term: u64) -> bool {
        self.inner.context.leader_hold.confirm(term).await
    }

    /// Whether the cluster may have etcd members.
    pub fn is_mixed(&self) -> bool {
        self.inner.context.transport.is_mixed()
    }

    /// Delays the proposals that this member would append as the leader, until the result is
    /// dropped. Each of them waits for a fraction of a second at most.
    pub fn hold_proposals(&self) -> impl Send + use<> {
        self.inner.context.window.hold()
    }

    /// Whether this member is the leader and the only member. Then no other member can have
    /// acknowledged a write that is not applied here.
    pub fn is_alone(&self) -> bool {
        self.inner.context.counters.is_sole_leader()
    }

    /// On a leader, no unapplied entry after this one of openraft's indexes grants or revokes the
    /// lease. The entry itself may never be committed. This call is cheap.
    pub fn last_lease_entry(&self, id: i64) -> u64 {
        self.inner.context.counters.lease_entries().last(id)
    }

    /// The reason why this member can't write, if writes to its log or its store are stalled.
    /// During the stall, this member serves only serializable reads, unless it is the cluster's
    /// only member.
    pub fn stuck(&self) -> Option<String> {
        self.inner.context.disks.stuck().map(|stuck| stuck.why)
    }

    /// Whether writes to the log or the store wait for disk space, or are about to.
    pub fn is_out_of_space(&self) -> bool {
        self.inner.context.disks.is_out_of_space()
    }

    /// The replication progress of the other members. Empty if this member is not the leader.
    pub fn progress(&self) -> Progress {
        self.inner.lead.progress()
    }

    /// The last membership in the log, which is the one that raft uses. Its entry may not be
    /// committed or applied yet.
    pub fn members(&self) -> Vec<ListedMember> {
        let metrics = self.inner.raft.server_metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let view = self.reads().view();
        let nodes = membership.nodes().filter(|(id, _)| **id != VIRTUAL_VOTER);
        let members = nodes.map(|(id, node)| {
            let published = view.members().iter().find(|(known, _)| known.0 == *id);
            ListedMember {
                id: *id,
                name: published
                    .map_or(&node.name, |(_, record)| &record.name)
                    .clone(),
                peer_urls: node.peer_urls.clone(),
                is_voter: membership.voter_ids().any(|voter| voter == *id),
            }
        });
        members.collect()
    }

    /// The peer URLs of the other members in the last membership of the log.
    pub async fn other_peer_urls(&self) -> Vec<String> {
        let own = self.identity().member_id;
        let urls = self.inner.raft.with_raft_state(move |state| {
            let nodes = state.membership_state.effective().membership().nodes();
            let others = nodes.filter(|(id, _)| **id != own);
            others.flat_map(|(_, it)| it.peer_urls.clone()).collect()
        });
        urls.await.unwrap_or_default()
    }

    /// Transfers leadership to the voter that a client has chosen, which then ignores priorities
    /// for a while. Waits until there is a new leader, but not longer than etcd's request timeout.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), TransferError> {
        self.inner.lead.transfer(to).await
    }

    /// Transfers leadership to the best healthy voter among `candidates`. Waits until there is a
    /// new leader, but not longer than two election timeouts.
    pub async fn hand_over(&self, candidates: &[u64]) -> Result<(), TransferError> {
        let accepts = |id| candidates.contains(&id);
        self.inner.lead.hand_over(accepts).await
    }

    /// Continues in a term above all that clients have seen. That takes an election, whose term is
    /// returned. The node's status may still show the previous leadership.
    pub async fn raise_term(&self) -> u64 {
        // It fails only while the node stops.
        term::raise(&self.inner.raft, &self.inner.context.follower_hold)
            .await
            .unwrap_or(0)
    }

    /// The half-open range of entries in the log, in openraft's indexes.
    pub fn log_range(&self) -> Range<u64> {
        self.inner.context.log.range()
    }

    /// The endpoint that handles calls from other members.
    pub fn endpoint(&self) -> &Endpoint {
        &self.inner.endpoint
    }

    /// The gRPC service for the peer listener. Its connections should be served on
    /// [`RaftNode::peer_runtime`].
    pub fn peer_service(&self) -> Routes {
        Routes::new(PeerService::new(self.inner.endpoint.clone()))
    }

    /// The runtime of the raft thread. A peer message that is read on it reaches openraft without a
    /// thread switch. The runtime ends with the node.
    pub fn peer_runtime(&self) -> &Handle {
        &self.inner.runtime
    }

    /// Provides views of the applied state.
    pub fn reads(&self) -> &ReadHandle {
        &self.inner.context.reads
    }

    /// Creates a scrubber, which reads the log and the store again to detect corruption.
    pub fn scrubber(&self) -> Scrubber {
        Scrubber::new(
            self.inner.context.log.clone(),
            self.inner.context.reads.clone(),
        )
    }

    /// The bytes that each cache and buffer of the node holds, by name.
    pub fn memory_use(&self) -> [(&'static str, u64); 5] {
        let store = self.reads().cache_use();
        [
            ("block_cache", store.block_bytes),
            ("value_cache", store.value_bytes),
            ("memtables", store.memtable_bytes),
            ("log_cache", self.inner.context.log.cache_bytes() as u64),
            ("event_queue", self.feed().bytes() as u64),
        ]
    }

    /// Resizes the store's caches, and those that scale with its block cache. After a snapshot is
    /// installed, the store has its initial sizes until the next call.
    pub fn resize_caches(&self, block_bytes: usize, value_bytes: usize) {
        let recent_bytes = super::options::recent_bytes_max(block_bytes);
        self.reads().resize_caches(block_bytes, value_bytes);
        self.inner.context.log.limit_cache(recent_bytes);
        self.feed().limit(recent_bytes);
    }

    /// The feed of applied changes.
    pub fn feed(&self) -> &Feed {
        &self.inner.context.feed
    }

    /// The current term; cheap, for response headers.
    pub fn term(&self) -> u64 {
        self.inner.context.counters.term()
    }

    /// Leadership, indexes and role of this member.
    pub fn status(&self) -> NodeStatus {
        let raft_status = *self.inner.callers.raft_status.borrow();
        NodeStatus {
            leadership: raft_status.leadership,
            committed_index: self.inner.context.counters.committed(),
            applied_index: self.inner.context.counters.applied(),
            is_learner: raft_status.is_learner,
        }
    }

    /// Returns a receiver that is notified when leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.callers.leadership.clone()
    }

    /// Changes the membership, if this member is the leader. Returns the index of the log entry,
    /// which has been applied on this member by then. The caller sets the deadline. If the future
    /// is dropped, the outcome is unknown.
    pub async fn change_membership(
        &self,
        change: MembershipChange,
    ) -> Result<u64, MembershipError> {
        let request = |done| ChangeRequest {
            change,
            etcd: None,
            done,
        };
        self.request_change(request).await
    }

    pub(super) async fn request_change(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<u64, MembershipError>>) -> ChangeRequest,
    ) -> Result<u64, MembershipError> {
        let (done, outcome) = oneshot::channel();
        let sent = self.inner.callers.changes.send(request(done)).await;
        sent.map_err(|_| MembershipError::Stopped)?;
        outcome.await.unwrap_or(Err(MembershipError::Stopped))
    }

    /// Waits until the rows that the current compact revision makes obsolete have been removed, and
    /// no longer count in `dbSize`. Fails if a full disk prevents their removal. Returns early if
    /// the node stops, or if only their space can't be freed.
    pub async fn wait_compacted(&self) -> Result<(), Fault> {
        let reclaimed = self.reclaim(ReclaimRequest::Compaction);
        // The housekeeper logs a failed rewrite, and repeats it.
        self.unless_full(reclaimed).await.map(drop)
    }

    /// Like [`Self::wait_compacted`], but also fails if the space of these rows can't be freed.
    pub async fn wait_reclaimed(&self) -> Result<(), Fault> {
        let reclaimed = self.reclaim(ReclaimRequest::Compaction);
        self.unless_full(reclaimed).await?
    }

    /// Returns freed disk space to the file system while the node serves requests.
    pub async fn defragment(&self) -> Result<(), Fault> {
        let reclaimed = self.reclaim(ReclaimRequest::Defragmentation);
        self.unless_full(reclaimed).await?
    }

    async fn reclaim(&self, request: fn(Waiter) -> ReclaimRequest) -> Result<(), Fault> {
        let stopped = || Fault::Backend("the node has stopped".into());
        let (waiter, outcome) = oneshot::channel();
        let sent = self.inner.callers.reclaims.send(request(waiter)).await;
        sent.map_err(|_| stopped())?;
        self.inner.context.housekeeper_signal.wake();
        outcome.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// The housekeeper can't report a full disk itself, since it may be waiting for the apply thread.
    async fn unless_full<T>(&self, work: impl Future<Output = T>) -> Result<T, Fault> {
        tokio::select! {
            biased;
            result = work => Ok(result),
            full = disk_stays_full(&self.inner.context.counters) => Err(full),
        }
    }

    /// The space on the store's volume.
    pub fn space(&self) -> &Space {
        &self.inner.context.snapshots.space
    }

    /// Tells the leader that this member is about to stop, so that it isn't chosen as a successor.
    pub fn announce_shutdown(&self) {
        self.inner.context.candidacy.withdraw();
    }

    /// Transfers leadership to another member if one is ready, flushes the store and stops all
    /// threads. Proposals in flight fail with `OutcomeUnknown`.
    pub async fn shutdown(&self) {
        self.announce_shutdown();
        if self.inner.context.counters.is_running() {
            self.inner.lead.resign().await;
        }
        let mut stopped = self.inner.stopped.subscribe();
        self.inner.stop();
        let _ = stopped.wait_for(|stopped| *stopped).await;
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.inner.raft
    }
}

impl Inner {
    /// Stops the threads; later calls do nothing. Joining the threads blocks, so that is done on a
    /// new thread.
    fn stop(&self) {
        self.context.counters.stop();
        let Some(threads) = self.threads.lock().take() else {
            return;
        };
        let stopped = self.stopped.clone();
        let stopping = std::thread::Builder::new()
            .name("stop".into())
            .spawn(move || {
                threads.stop();
                stopped.send_replace(true);
            });
        if let Err(error) = stopping {
            // The failed spawn has dropped the closure, which owned the handles of the node's
            // threads. So those threads can no longer be joined, and may run until the process
            // exits.
            tracing::error!("can't start a thread to stop the node: {error}");
            self.stopped.send_replace(true);
        }
    }
}

/// Dropping the last handle also stops the node, but does not wait for it.
impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}
