//! The server side of the peer port, without the transport: shows each request to the guard, and
//! passes it to openraft. `elections` has the calls that choose a leader.

mod elections;

use super::{
    backing::Backing,
    deferred_acks::{self, DeferrableAcks},
    propose::{ProposalContext, Proposals},
    read_index::{position_confirmed_by, read_position},
};
use crate::{
    apply::Raft,
    guard::{Guard, acknowledged},
    hold::FollowerHold,
    housekeeping::Disks,
    peer::{
        members::{
            candidacy::Candidacy,
            leader_contact::LeaderContact,
            reach::reachable,
            reports::Reports,
            suspicion::{LeaderCall, Suspicion},
        },
        transport::{Incoming, PeerError, Transport},
        wire::{
            caller::{Caller, read_history},
            codec::Convert,
        },
    },
    state::Snapshots,
    status::{FaultReporter, NodeCounters},
    transfer::Receiver,
    types::{
        Acknowledged, Identity, Leadership, LogId, Observer as _, ReadIndexError, Timing,
        TypeConfig,
        codec::{log_id_to_message, vote_from_message, vote_to_message},
    },
    wal::{AppendWindow, LogStore},
};
use futures_util::{StreamExt as _, stream};
use openraft::{
    RaftLogReader as _,
    raft::{AppendEntriesRequest, AppendError},
};
use std::{io, path::Path, sync::Arc};
use sternpost_proto::internal as pb;
use sternpost_storage::{ReadHandle, failpoint};
use tokio::sync::{Notify, watch};
use tonic::{Status, metadata::MetadataMap};

/// Answers the calls of other members. Cheap to clone.
#[derive(Clone)]
pub struct Endpoint {
    parts: Arc<EndpointParts>,
    /// Notified on each heartbeat, so that append responses that were held back (see
    /// `deferred_acks`) are sent.
    heartbeat: Arc<Notify>,
    backing: Arc<Backing>,
}

/// The parts of the node that an endpoint uses.
pub(crate) struct EndpointParts {
    pub(crate) identity: Identity,
    pub(crate) raft: Raft,
    pub(crate) reads: ReadHandle,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) log: LogStore,
    pub(crate) window: AppendWindow,
    pub(crate) faults: FaultReporter,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) hold: Arc<FollowerHold>,
    pub(crate) suspicion: Arc<Suspicion>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) disks: Disks,
    pub(crate) guard: Arc<Guard>,
    pub(crate) transport: Arc<dyn Transport>,
}

impl EndpointParts {
    fn has_capacity(&self) -> Result<(), PeerError> {
        let refused = |why| {
            Err(PeerError::Unreachable(format!(
                "the member can't write: {why}"
            )))
        };
        self.disks.backlog_error().map_or(Ok(()), refused)
    }

    /// Asks no other member if the caller's vote confirms this member's leadership. etcd members
    /// change their membership by other rules, so a mixed cluster always asks.
    async fn read_position(
        &self,
        caller: &Caller,
        request: pb::ReadIndexRequest,
    ) -> Result<Option<LogId>, ReadIndexError> {
        if let Some(vote) = request.vote.as_ref().map(vote_from_message)
            && !self.transport.is_mixed()
            && let Some(read) = position_confirmed_by(&self.raft, caller.from, vote).await
        {
            return Ok(Some(read));
        }
        read_position(&self.raft).await
    }

    /// The newest term and entry that this member could have acknowledged.
    async fn own(&self) -> Result<Acknowledged, PeerError> {
        acknowledged::own(&self.log).await.map_err(fatal)
    }
}

fn invalid(error: io::Error) -> PeerError {
    PeerError::Refused(format!("not a valid message: {error}"))
}

fn fatal(error: impl std::fmt::Display) -> PeerError {
    PeerError::Broken(format!("this member is stopping: {error}"))
}

fn electing() -> PeerError {
    PeerError::Unreachable("the member is electing another leader".into())
}

impl Endpoint {
    pub(crate) fn new(parts: EndpointParts) -> Self {
        Self {
            backing: Arc::new(Backing::new(Timing::new(parts.disks.election_timeout))),
            parts: Arc::new(parts),
            heartbeat: Arc::default(),
        }
    }

    /// The guard that checks the calls.
    pub fn guard(&self) -> &Guard {
        &self.parts.guard
    }

    /// Whether `caller` may send this member a message.
    pub fn admit(&self, caller: &Caller) -> Result<(), PeerError> {
        Ok(self.parts.guard.caller(caller)?)
    }

    /// Like `admit`, for the beginning of a call. Only then is the caller's history current.
    pub fn admit_call(&self, caller: &Caller, history: &pb::History) -> Result<(), PeerError> {
        Ok(self.parts.guard.call(caller, history)?)
    }

    /// Like `admit_call`, for a gRPC call.
    pub fn admit_metadata(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let caller = Caller::read(metadata)?;
        self.admit_call(&caller, &read_history(metadata)?)?;
        Ok(caller)
    }

    /// Like `admit_call`, for a call that only a leader makes.
    pub fn admit_leader(&self, caller: &Caller, history: &pb::History) -> Result<(), PeerError> {
        Ok(self.parts.guard.leaders_call(caller, history)?)
    }

    /// Like `admit`, for requests that openraft keeps in memory until they are written. Refuses
    /// them if this member's disk writes have been stalled for a long time.
    fn admit_to_log(&self, caller: &Caller) -> Result<(), PeerError> {
        self.admit(caller)?;
        self.parts.has_capacity()
    }

    /// Begins a leader's stream of entries or heartbeats. Its end may mean that the leader has crashed.
    pub(super) fn open_leaders_call(&self, caller: &Caller) -> Result<LeaderCall, PeerError> {
        // Even a refused call shows that the leader runs.
        let call = self.parts.suspicion.open_call(caller.from);
        if self.parts.hold.is_closed_to(caller.from) {
            return Err(electing());
        }
        Ok(call)
    }

    /// Replicates entries. The stream ends at the first invalid request, or at the first response
    /// that reports anything other than a successful append.
    pub fn append(
        &self,
        caller: &Caller,
        requests: Incoming<'static, pb::AppendRequest>,
    ) -> Result<Incoming<'static, pb::AppendResponse>, PeerError> {
        self.admit_to_log(caller)?;
        let (caller, call) = (*caller, self.open_leaders_call(caller)?);
        let requests = self.once_cleared(requests);
        let may_wait = DeferrableAcks::default();
        let (asked, parts) = (may_wait.clone(), self.parts.clone());
        let requests = requests.scan(0, move |term, request| {
            let _open = &call;
            let request = request.and_then(|request| {
                let named = parts.guard.append(&caller, &request)?;
                if std::mem::replace(term, named) != named {
                    parts.guard.note(&caller, named, None);
                }
                parts.has_capacity()?;
                asked.push(request.answer_may_wait);
                AppendEntriesRequest::<TypeConfig>::from_message(request).map_err(invalid)
            });
            std::future::ready(
                request
                    .inspect_err(|error| tracing::debug!(?caller, %error, "replication ends"))
                    .ok(),
            )
        });
        let answers = self.parts.raft.stream_append(requests);
        let parts = self.parts.clone();
        let answers = answers.map(move |answer| match answer {
            Ok(result) => {
                parts.leader_contact.note(&result);
                failpoint!("raftBeforeFollowerSend");
                Ok(result.to_message())
            }
            Err(error) => Err(fatal(error)),
        });
        Ok(deferred_acks::defer_acks(
            answers,
            may_wait,
            self.heartbeat.clone(),
        ))
    }

    /// Holds back the requests until the startup check for older data lets this member take part in
    /// consensus.
    fn once_cleared(
        &self,
        requests: Incoming<'static, pb::AppendRequest>,
    ) -> Incoming<'static, pb::AppendRequest> {
        let permit = self.parts.guard.permit.clone();
        if permit.is_granted() {
            return requests;
        }
        let refusal = stream::once(async move { permit.given().await.err() });
        let refusal =
            refusal.filter_map(|refusal| std::future::ready(refusal.map(|it| Err(it.into()))));
        refusal.chain(requests).boxed()
    }

    /// Handles one heartbeat. The heartbeat names the last entry that this member has acknowledged
    /// to the leader. If the log lacks that entry, this member's data is an older copy.
    pub async fn append_one(
        &self,
        caller: &Caller,
        request: pb::AppendRequest,
    ) -> Result<pb::AppendResponse, PeerError> {
        self.admit_to_log(caller)?;
        let term = self.parts.guard.heartbeat(caller, &request).await?;
        self.heartbeat.notify_waiters();
        let hold = request.hold;
        let request = AppendEntriesRequest::<TypeConfig>::from_message(request).map_err(invalid)?;
        if !self.parts.hold.promise(request.vote, hold) {
            return Err(electing());
        }
        let first = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(first);
        let answer = self.parts.raft.append_entries(request).await;
        let result = answer.map_err(fatal)?;
        if let Err(AppendError::Conflict { .. }) = result
            && first == last
        {
            let own = self.parts.own().await?;
            let acknowledged = Acknowledged { term, last: first };
            return Err(self.parts.guard.stop_older_copy(own, acknowledged).into());
        }
        self.parts.leader_contact.note(&result);
        failpoint!("raftBeforeFollowerSend");
        let (applied, room) = (self.parts.counters.applied(), self.parts.disks.space.room());
        let has_no_waiters = !self.parts.faults.take_has_waiters();
        Ok(pb::AppendResponse {
            is_stuck: self.parts.disks.may_get_stuck(),
            status: Some(self.parts.candidacy.status(applied, room, has_no_waiters)),
            ..result.to_message()
        })
    }

    /// Calls the given members, and reports which of them have responded.
    pub async fn reach(
        &self,
        caller: &Caller,
        request: pb::ReachRequest,
    ) -> Result<pb::ReachResponse, PeerError> {
        self.admit(caller)?;
        let reached = reachable(&self.parts, &request.members).await;
        Ok(pb::ReachResponse { reached })
    }

    /// Receives a snapshot.
    pub fn snapshot(
        &self,
        caller: &Caller,
        upload: Incoming<'static, pb::SnapshotUpload>,
    ) -> Result<Incoming<'static, pb::SnapshotProgress>, PeerError> {
        let steps = self.receiver(caller)?.receive(upload);
        Ok(Box::pin(steps.map(|step| step.map_err(PeerError::Refused))))
    }

    /// Installs a snapshot of another format. `build` converts it to a store in the directory that
    /// it is given, and may block. Returns this member's vote.
    pub async fn import(
        &self,
        caller: &Caller,
        vote: pb::Vote,
        build: impl FnOnce(&Path) -> Result<(), String> + Send + 'static,
    ) -> Result<pb::Vote, PeerError> {
        let imported = self.receiver(caller)?.import(vote, build);
        imported.await.map_err(PeerError::Refused)
    }

    fn receiver(&self, caller: &Caller) -> Result<Receiver, PeerError> {
        self.admit_to_log(caller)?;
        self.parts.guard.snapshot()?;
        let (guard, from) = (self.parts.guard.clone(), caller.from);
        Ok(Receiver {
            raft: self.parts.raft.clone(),
            snapshots: self.parts.snapshots.clone(),
            durable: self.parts.log.durable(),
            from,
            on_fork: Box::new(move || drop(guard.refuse_leader(from))),
        })
    }

    /// Accepts proposals from a follower.
    pub fn propose(
        &self,
        caller: &Caller,
        proposals: Incoming<'static, pb::ForwardedProposals>,
    ) -> Result<Incoming<'static, pb::ForwardedRefusals>, PeerError> {
        self.admit(caller)?;
        let context = ProposalContext {
            raft: self.parts.raft.clone(),
            log: self.parts.log.clone(),
            space: self.parts.disks.space.clone(),
            window: self.parts.window.clone(),
            counters: self.parts.counters.clone(),
            leadership: self.parts.leadership.clone(),
        };
        let (reports, from) = (self.parts.reports.clone(), caller.from);
        let proposals = proposals.inspect(move |_| reports.note_call(from));
        Ok(Proposals::new(context, proposals.boxed()).answers())
    }

    /// Returns the read index, for a linearizable read on a follower.
    pub async fn read_index(
        &self,
        caller: &Caller,
        request: pb::ReadIndexRequest,
    ) -> Result<pb::ReadIndexResponse, PeerError> {
        self.admit(caller)?;
        self.parts.reports.note_call(caller.from);
        let (read, refusal) = match self.parts.read_position(caller, request).await {
            Ok(read) => (
                read.as_ref().map(log_id_to_message),
                pb::ReadIndexRefusal::None,
            ),
            Err(ReadIndexError::NoLeader | ReadIndexError::LeaderChanged) => {
                (None, pb::ReadIndexRefusal::NotLeader)
            }
            Err(ReadIndexError::TimedOut) => (None, pb::ReadIndexRefusal::TimedOut),
            Err(ReadIndexError::Stopped) => (None, pb::ReadIndexRefusal::Stopped),
        };
        Ok(pb::ReadIndexResponse {
            read,
            refusal: refusal.into(),
        })
    }

    /// Returns the members of the cluster, as applied on this member. The caller need not be a
    /// member, but must use a supported protocol version and must not name another cluster.
    pub async fn members(
        &self,
        caller: &Caller,
        request: pb::MembersRequest,
    ) -> Result<pb::MembersResponse, PeerError> {
        let Identity {
            member_id,
            cluster_id,
        } = self.parts.identity;
        let own = |given, own| if given == 0 { own } else { given };
        self.admit(&Caller {
            cluster_id: own(caller.cluster_id, cluster_id),
            to: own(caller.to, member_id),
            from: 0,
            ..*caller
        })?;
        if let Some(copy) = &request.copy {
            self.parts.guard.copy_calls(copy).await;
        }
        let (vote, last) = self.raft_status().await?;
        let acknowledged = self.parts.guard.acknowledged.of(caller.from);
        let leadership = *self.parts.leadership.borrow();
        let view = self.parts.reads.view();
        let members = view.members().iter().map(|(id, record)| pb::ClusterMember {
            node: Some(pb::Node {
                id: id.0,
                name: record.name.clone(),
                peer_urls: record.peer_urls.clone(),
                client_urls: record.client_urls.clone(),
                joining: record.is_joining,
            }),
            is_learner: record.is_learner,
        });
        Ok(pb::MembersResponse {
            cluster_id,
            members: members.collect(),
            leader: leadership.leader.unwrap_or(0),
            term: leadership.term,
            caller_acknowledged: acknowledged.map(Acknowledged::to_message),
            vote,
            last,
            etcd_term: self.parts.guard.etcd_term(),
            history: Some(self.parts.guard.history()),
            is_mixed: self.parts.transport.is_mixed(),
            member_id,
            started_unix_nanos: self.parts.guard.started_unix_nanos,
            takes_part: self.parts.guard.permit.is_granted(),
            undecided: (*self.parts.guard.may_have_rival.borrow())
                .then(|| view.lineage().first().copied().unwrap_or_default()),
        })
    }

    /// This member's vote and last entry. Both are `None` if a stalled disk keeps this member from
    /// becoming the leader.
    async fn raft_status(&self) -> Result<(Option<pb::Vote>, Option<pb::LogId>), PeerError> {
        let parts = &self.parts;
        if parts.has_capacity().is_err() || parts.disks.may_get_stuck() {
            return Ok((None, None));
        }
        let last = parts.own().await?.last;
        let vote = parts.log.clone().read_vote().await.map_err(fatal)?;
        Ok((
            vote.as_ref().map(vote_to_message),
            last.as_ref().map(log_id_to_message),
        ))
    }
}

#[cfg(test)]
mod tests;
