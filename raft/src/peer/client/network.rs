//! Implements openraft's network on top of a [`Transport`].
//!
//! openraft waits for every call until it ends, and counts a late answer. So the limits here only
//! end the calls to a dead member, and openraft's own shorter ones are ignored.

mod append_stream;
mod commits;

use super::{ask::ask_until_answered, virtual_voter::VirtualVoter};
use crate::{
    guard::Guard,
    hold::LeaderHold,
    peer::{
        members::{
            candidacy::Candidacy,
            lag::LagRule,
            reports::{Report, Reports},
        },
        transport::{PeerChannel, PeerError, Purpose, Route, Transport},
        wire::{
            caller::Caller,
            codec::{Convert, transfer_from_message},
        },
    },
    state::SnapshotData,
    transfer::{SendError, SnapshotTransfer, export, send},
    types::{
        Identity, Node, Observer, Timing, TransferDirection, TypeConfig, Vote,
        codec::{vote_from_message, vote_to_message},
        etcd_change::VIRTUAL_VOTER,
    },
};
use append_stream::Answers;
use futures_util::Stream;
use openraft::{
    AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use parking_lot::Mutex;
use std::{future::Future, pin::Pin, sync::Arc, time::Duration};
use sternpost_proto::internal as pb;
use sternpost_storage::{ReadHandle, failpoint};
use tokio::time::Instant;

type Failure = RPCError<TypeConfig>;

/// The pause before replication to an unreachable member is tried again. It doesn't grow, so that
/// a restarted member catches up at once.
const REPLICATION_RETRY: Duration = Duration::from_millis(100);

/// Connects to other members, for openraft and for this crate's own calls.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) identity: Identity,
    pub(crate) transport: Arc<dyn Transport>,
    /// Provides the members' applied URLs. openraft would switch to new URLs before their entry is
    /// committed, which may need the answer of a member that still listens at the old ones.
    pub(crate) reads: ReadHandle,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) hold: Arc<LeaderHold>,
    pub(crate) guard: Arc<Guard>,
    /// How far members may lag behind.
    pub(crate) lag: LagRule,
    pub(crate) timing: Timing,
}

impl Peers {
    /// Creates a channel to a member. `urls` are those in openraft's membership.
    pub(crate) fn channel(
        &self,
        id: u64,
        urls: &[String],
        purpose: Purpose,
    ) -> Arc<dyn PeerChannel> {
        if id == VIRTUAL_VOTER {
            let (urls, reads) = (urls.to_vec(), self.reads.clone());
            return Arc::new(VirtualVoter { urls, reads });
        }
        self.transport.channel(Route {
            caller: self.caller(id),
            urls: self.urls(id, urls),
            purpose,
        })
    }

    pub(crate) fn caller(&self, to: u64) -> Caller {
        Caller::new(self.identity.cluster_id, self.identity.member_id, to)
    }

    /// A member's applied URLs, or `logged` if the entry that adds it is not applied yet.
    pub(crate) fn urls(&self, id: u64, logged: &[String]) -> Vec<String> {
        let view = self.reads.view();
        let known = view.members().iter().find(|(known, _)| known.0 == id);
        known.map_or(logged, |(_, it)| &it.peer_urls).to_vec()
    }

    fn peer(&self, id: u64, node: &Node, purpose: Purpose) -> Peer {
        Peer {
            id,
            purpose,
            channel: self.channel(id, &node.peer_urls, purpose),
            urls: node.peer_urls.clone(),
            peers: self.clone(),
            last_error: Mutex::default(),
            lagging_at: Mutex::default(),
            observer: self.observer.clone(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &Node) -> Peer {
        self.peer(id, node, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, id: u64, node: &Node) -> Peer {
        self.peer(id, node, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, id: u64, node: &Node) -> Peer {
        self.peer(id, node, Purpose::Snapshot)
    }
}

/// A connection to one member.
pub(crate) struct Peer {
    id: u64,
    purpose: Purpose,
    channel: Arc<dyn PeerChannel>,
    urls: Vec<String>,
    peers: Peers,
    /// The last error of this peer that was logged; empty while the peer is responding.
    last_error: Mutex<Option<PeerError>>,
    /// The entry that the peer needed when a stream was last ended for its lag.
    lagging_at: Mutex<Option<u64>>,
    observer: Arc<dyn Observer>,
}

impl Peer {
    /// The channel for votes and transfers, which openraft would queue behind entries.
    fn control(&self) -> Arc<dyn PeerChannel> {
        self.peers.channel(self.id, &self.urls, Purpose::Control)
    }

    /// Whether the member has published its client URLs, according to the local applied state. If
    /// so, the member has run before.
    fn has_run(&self) -> bool {
        let view = self.peers.reads.view();
        let mut members = view.members().iter();
        members.any(|(id, record)| id.0 == self.id && !record.client_urls.is_empty())
    }

    /// Logs an error and converts it for openraft. If the member can't be reached or refuses the
    /// call, the converted error makes openraft back off before it retries.
    fn failure(&self, error: &PeerError) -> Failure {
        self.log_status(Some(error));
        let text = || AnyError::error(format!("member {:x}: {error}", self.id));
        match error {
            PeerError::Removed => {
                self.observer.removed();
                Unreachable::new(&text()).into()
            }
            // The server decides what becomes of these writes, when its probe gets the same answer.
            PeerError::RemovedWithWrites
            | PeerError::Unreachable(_)
            | PeerError::Refused(_)
            | PeerError::OtherCluster(_)
            | PeerError::ForeignServer => Unreachable::new(&text()).into(),
            PeerError::Broken(_) | PeerError::TimedOut => NetworkError::new(&text()).into(),
        }
    }

    /// Logs the result of a call, and converts its error for openraft.
    fn outcome<T>(&self, result: Result<T, PeerError>) -> Result<T, Failure> {
        let answer = result.map_err(|error| self.failure(&error))?;
        self.log_status(None);
        Ok(answer)
    }

    /// Waits for a call, but not longer than `limit`.
    async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, Failure> {
        let result = tokio::time::timeout(limit, call).await;
        self.outcome(result.unwrap_or(Err(PeerError::TimedOut)))
    }

    /// Logs this peer's error if it differs from the last error logged. `None` means that the peer
    /// is responding.
    fn log_status(&self, error: Option<&PeerError>) {
        let mut last_error = self.last_error.lock();
        if last_error.as_ref() == error || self.id == VIRTUAL_VOTER {
            return;
        }
        let (member, purpose) = (format!("{:x}", self.id), self.purpose);
        let text = error.map(PeerError::to_string);
        if error.is_none() {
            tracing::info!(member, ?purpose, "peer is responding again");
        } else if matches!(error, Some(PeerError::OtherCluster(_))) {
            tracing::error!(
                member,
                error = text,
                "peer belongs to another cluster: start all members with the same --initial-cluster and \
                 --initial-cluster-token, restore them all from the same snapshot if you use one, and move the \
                 data of the misconfigured member away"
            );
        } else {
            tracing::warn!(member, ?purpose, error = text, "peer does not respond");
        }
        *last_error = error.cloned();
    }

    fn read<M, T: Convert<M>>(&self, message: M) -> Result<T, Failure> {
        T::from_message(message)
            .map_err(|error| self.failure(&PeerError::Broken(error.to_string())))
    }

    async fn ask_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        let guard = &self.peers.guard;
        if !guard.may_ask_for_votes(request.last_log_id) {
            let why = AnyError::error("this member lacks a committed entry");
            return Err(Unreachable::new(&why).into());
        }
        let is_transfer = request.leadership_transfer_from.is_some();
        let is_early = is_transfer
            && self
                .peers
                .candidacy
                .campaigns_early(request.vote.leader_id.term);
        let message = pb::VoteRequest {
            pre_vote,
            is_early,
            // Voters would obey it without waiting for their holds.
            leadership_transfer: is_transfer && !is_early,
            etcd_term: guard.etcd_term(),
            addressee_has_run: self.has_run(),
            ..request.to_message()
        };
        let channel = self.control();
        let call = async {
            let answer = channel.vote(message).await?;
            guard.vote_answer(&answer)?;
            Ok(answer)
        };
        let answer = self.within(self.peers.timing.request(), call).await?;
        self.read(answer)
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    fn backoff(&self) -> Option<Backoff> {
        matches!(self.purpose, Purpose::Replication)
            .then(|| Backoff::new(std::iter::repeat(REPLICATION_RETRY)))
    }

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, Failure> {
        failpoint!("raftBeforeLeaderSend");
        let mut message = request.to_message();
        self.peers.guard.describe_leader(&mut message);
        let offer = self.peers.hold.offer(self.id);
        // etcd members keep the leader's lease, which is longer, and know no early elections.
        message.hold = (!self.peers.transport.is_mixed()).then_some(pb::Hold {
            micros: offer.micros,
            leader_started_unix_nanos: self.peers.guard.started_unix_nanos,
        });
        let asked_at = Instant::now();
        let term = request.vote.leader_id.term;
        let call = || {
            if self.peers.candidacy.has_stepped_down(term) {
                Box::pin(std::future::ready(Err(PeerError::TimedOut)))
            } else {
                self.channel.append_one(message.clone())
            }
        };
        let answer = self.outcome(ask_until_answered(self.peers.timing, call).await)?;
        let report = Report {
            asked_at,
            is_stuck: answer.is_stuck,
            status: answer.status,
        };
        self.peers.reports.note(self.id, report);
        let result: AppendResult<TypeConfig> = self.read(answer)?;
        if matches!(result, Err(AppendError::Conflict { .. })) && request.prev_log_id.is_none() {
            let text = "the peer reported a conflict before the first log entry";
            return Err(self.failure(&PeerError::Broken(text.into())));
        }
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.peers.hold.note_promise(self.id, term, offer);
        }
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> Pin<Box<dyn Future<Output = Result<Answers<'s>, Failure>> + Send + 's>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        match self.purpose {
            Purpose::Control => stream_append_sequential(self, input, option),
            _ => Box::pin(self.open_stream(input)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        self.ask_vote(&request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        self.ask_vote(&request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let failed = |error: SendError| -> StreamingError<TypeConfig> {
            let text = AnyError::error(format!("member {:x}: snapshot: {error}", self.id));
            match error {
                // `Unreachable` makes openraft back off before it retries the snapshot.
                SendError::Failed(_) => Unreachable::new(&text).into(),
                SendError::Outdated(_) => NetworkError::new(&text).into(),
            }
        };
        let SnapshotData::Own(own) = snapshot.snapshot else {
            return Err(failed("not a local snapshot".to_owned().into()));
        };
        let transfer =
            SnapshotTransfer::begin(own.snapshots.observer(), TransferDirection::To(self.id));
        let call = |upload| self.channel.snapshot(upload);
        let vote = vote_to_message(&vote);
        let sent = async {
            match self.channel.export(vote, &self.peers.reads) {
                Some(exported) => export(own, exported).await,
                None => send(own, vote, call).await,
            }
        };
        let vote = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            vote = sent => vote.map_err(failed)?,
        };
        transfer.succeeded();
        Ok(SnapshotResponse::new(vote_from_message(&vote)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failure> {
        // Every transfer passes here, also the one that openraft begins for a removed leader.
        self.peers
            .hold
            .give_up(request.from_leader().leader_id.term);
        // openraft tells all voters about a transfer, but members accept the request only if they
        // are its target.
        if *request.to_node_id() != self.id {
            return Ok(Ok(()));
        }
        let channel = self.control();
        let call = channel.transfer_leader(pb::TransferLeaderRequest {
            is_automatic: !self.peers.candidacy.is_moving(),
            ..request.to_message()
        });
        let answer = self
            .within(self.peers.timing.round(), call)
            .await
            .inspect_err(|_| self.peers.reports.forget(self.id))?;
        Ok(transfer_from_message(&request, answer))
    }
}
