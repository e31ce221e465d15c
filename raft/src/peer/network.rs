//! Implements openraft's network on top of a [`Transport`].
//!
//! openraft waits for every call until it ends, so each call here has its own timeout.

mod append_stream;

use super::{
    caller::Caller,
    candidacy::Candidacy,
    codec::{Convert, transfer_from_message},
    lag::LagRule,
    reports::{Report, Reports},
    takeover::TakeoverCheck,
    transport::{PeerChannel, PeerError, Purpose, Route, Transport},
    virtual_voter::VirtualVoter,
};
use crate::{
    state::SnapshotData,
    transfer::{SendError, SnapshotTransfer, export, send},
    types::{
        Identity, Node, Observer, TransferDirection, TypeConfig, Vote,
        codec::{vote_from_message, vote_to_message},
        etcd_change::VIRTUAL_VOTER,
    },
};
use append_stream::Answers;
use futures_util::Stream;
use openraft::{
    AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, future::Future, pin::Pin, sync::Arc, time::Duration};
use sternpost_proto::internal as pb;
use sternpost_storage::{MemberId, ReadHandle, failpoint};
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
    pub(crate) takeover: TakeoverCheck,
    /// How far members may lag behind.
    pub(crate) lag: LagRule,
    /// openraft creates a new client for each vote. Connecting can take longer than a vote may, so the
    /// connection is kept for the next attempt.
    pub(crate) vote_channels: Arc<Mutex<ChannelsByAddress>>,
}

/// Channels by the ID and the peer URLs of their member.
type ChannelsByAddress = BTreeMap<(u64, Vec<String>), Arc<dyn PeerChannel>>;

impl Peers {
    /// Creates a channel to the member that listens at these peer URLs.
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
        let Identity {
            member_id,
            cluster_id,
        } = self.identity;
        self.transport.channel(Route {
            caller: Caller::new(cluster_id, member_id, id),
            urls: urls.to_vec(),
            purpose,
        })
    }

    fn vote_channel(&self, id: u64, urls: &[String]) -> Arc<dyn PeerChannel> {
        let (view, mut channels) = (self.reads.view(), self.vote_channels.lock());
        channels.retain(|(other, other_urls), _| match *other == id {
            true => other_urls == urls,
            false => !view.is_removed_member(MemberId(*other)),
        });
        let connect = || self.channel(id, urls, Purpose::Replication);
        channels
            .entry((id, urls.to_vec()))
            .or_insert_with(connect)
            .clone()
    }

    fn peer(&self, id: u64, node: &Node, purpose: Purpose) -> Peer {
        Peer {
            own: self.identity.member_id,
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
    own: u64,
    id: u64,
    purpose: Purpose,
    channel: Arc<dyn PeerChannel>,
    /// The URLs that the channel connects to.
    urls: Vec<String>,
    peers: Peers,
    /// The last error of this peer that was logged; empty while the peer is responding.
    last_error: Mutex<Option<PeerError>>,
    /// The entry that the peer needed when a stream was last ended for its lag.
    lagging_at: Mutex<Option<u64>>,
    observer: Arc<dyn Observer>,
}

impl Peer {
    /// Connects to the member's new URLs if they have changed.
    fn refresh_urls(&mut self) {
        let view = self.peers.reads.view();
        let known = view.members().iter().find(|(id, _)| id.0 == self.id);
        if let Some((_, record)) = known
            && record.peer_urls != self.urls
        {
            self.urls.clone_from(&record.peer_urls);
            self.channel = self.peers.channel(self.id, &self.urls, self.purpose);
        }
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
            PeerError::Unreachable(_)
            | PeerError::Refused(_)
            | PeerError::OtherCluster(_)
            | PeerError::ForeignServer => Unreachable::new(&text()).into(),
            PeerError::Broken(_) | PeerError::TimedOut => NetworkError::new(&text()).into(),
        }
    }

    /// Waits for a call, but not longer than `limit`.
    async fn within<T>(
        &self,
        limit: Duration,
        action: RPCTypes,
        call: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, Failure> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(answer)) => {
                self.log_status(None);
                Ok(answer)
            }
            Ok(Err(error)) => Err(self.failure(&error)),
            Err(_elapsed) => {
                self.log_status(Some(&PeerError::TimedOut));
                Err(Timeout {
                    action,
                    id: self.own,
                    target: self.id,
                    timeout: limit,
                }
                .into())
            }
        }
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
                 --initial-cluster-token, restore them all from the same snapshot if you use one, and restart the \
                 misconfigured member with an empty data directory"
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
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        let takeover = &self.peers.takeover;
        let message = pb::VoteRequest {
            pre_vote,
            etcd_term: takeover.etcd_term(),
            addressee_has_run: self.has_run(),
            ..request.to_message()
        };
        let channel = self.peers.vote_channel(self.id, &self.urls);
        let call = async {
            let answer = channel.vote(message).await?;
            takeover.compare(answer.etcd_term).map(|()| answer)
        };
        let answer = self.within(option.soft_ttl(), RPCTypes::Vote, call).await?;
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
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, Failure> {
        self.refresh_urls();
        failpoint!("raftBeforeLeaderSend");
        let mut message = request.to_message();
        self.peers.takeover.name_terms(&mut message);
        let asked_at = Instant::now();
        let call = self.channel.append_one(message);
        // An answer that takes longer than the heartbeat interval still confirms the leadership.
        let answer = self
            .within(option.hard_ttl() * 2, RPCTypes::AppendEntries, call)
            .await?;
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
        self.refresh_urls();
        match self.purpose {
            Purpose::Control => stream_append_sequential(self, input, option),
            _ => Box::pin(self.open_stream(input)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        self.refresh_urls();
        self.ask_vote(&request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        self.refresh_urls();
        self.ask_vote(&request, true, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.refresh_urls();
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
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failure> {
        // openraft tells all voters about a transfer, but members accept the request only if they
        // are its target.
        if *request.to_node_id() != self.id {
            return Ok(Ok(()));
        }
        self.refresh_urls();
        let call = self.channel.transfer_leader(pb::TransferLeaderRequest {
            is_automatic: !self.peers.candidacy.is_moving(),
            ..request.to_message()
        });
        // The call opens a connection first, which takes several round trips with TLS.
        let answer = self
            .within(2 * option.hard_ttl(), RPCTypes::TransferLeader, call)
            .await
            .inspect_err(|_| self.peers.reports.forget(self.id))?;
        Ok(transfer_from_message(&request, answer))
    }
}
