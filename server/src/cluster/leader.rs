//! Forwards requests to the leader.

use crate::{error::ApiError, member::Member};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use sternpost_proto::internal::{
    self as pb, change_members_request::Change as ChangeRequest, duties_client::DutiesClient,
};
use sternpost_raft::{
    Identity,
    peer::{Caller, GrpcTransport, MemberConnection, PeerChannel, Purpose, Route, Transport as _},
};
use tokio::{
    runtime::Handle,
    time::{Instant, timeout_at},
};
use tonic::{Code, Request, Response, Status};

/// The pause before a request to the leader is repeated, as in etcd.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The current leader.
pub enum CurrentLeader {
    /// This member.
    Own,
    /// Another member: its ID and its peer URLs.
    Other(u64, Vec<String>),
}

/// A client for the current leader. It shares the connections that the probes keep open.
pub struct LeaderLink {
    member: Arc<Member>,
    transport: GrpcTransport,
    /// The runtime on which the connections live.
    runtime: Handle,
}

impl LeaderLink {
    /// Creates the client without connecting. Its connections will run on the caller's runtime.
    pub fn new(member: Arc<Member>, transport: GrpcTransport) -> Self {
        Self {
            member,
            transport,
            runtime: Handle::current(),
        }
    }

    /// A client for the member with this ID and these peer URLs.
    pub fn to(&self, id: u64, urls: &[String]) -> DutiesClient<MemberConnection> {
        let _on = self.runtime.enter();
        DutiesClient::new(self.transport.member_connection(Route {
            caller: self.caller(id),
            urls: urls.to_vec(),
            purpose: Purpose::Duties,
        }))
    }

    /// A channel for raft's calls, on the connection that [`Self::to`] uses. An `id` of 0 stands for
    /// any member.
    pub fn channel(&self, id: u64, urls: Vec<String>) -> Arc<dyn PeerChannel> {
        let _on = self.runtime.enter();
        self.transport.channel(Route {
            caller: self.caller(id),
            urls,
            purpose: Purpose::Duties,
        })
    }

    /// The member list at the other end of a channel, if it answers in time.
    pub async fn members(&self, channel: &dyn PeerChannel) -> Option<pb::MembersResponse> {
        let call = channel.members(pb::MembersRequest::default());
        let deadline = Instant::now() + self.member.config.request_timeout();
        timeout_at(deadline, call).await.ok()?.ok()
    }

    /// Opens new connections to members.
    pub fn dial(&self) -> &dyn sternpost_raft::peer::Dial {
        self.transport.dial()
    }

    /// Records the addresses from which a member calls.
    pub fn note_addresses(&self, id: u64, addresses: Vec<SocketAddr>) {
        self.transport.note_addresses(self.caller(id), addresses);
    }

    fn caller(&self, to: u64) -> Caller {
        let Identity {
            member_id,
            cluster_id,
        } = self.member.identity;
        Caller::new(cluster_id, member_id, to)
    }

    /// Wraps a message in a request that identifies this member as the caller.
    pub fn request<T>(&self, to: u64, message: T) -> Request<T> {
        self.transport.request(self.caller(to), message)
    }

    /// Waits until there is a leader. Returns etcd's error if there is still none at `deadline`.
    pub async fn find_leader(&self, deadline: Instant) -> Result<CurrentLeader, ApiError> {
        loop {
            let waited = self.member.leadership.wait_for_leader(deadline).await;
            waited.map_err(|_| ApiError::NoLeader)?;
            let Some(leader) = self.member.leadership.now().leader else {
                continue;
            };
            if leader == self.member.identity.member_id {
                return Ok(CurrentLeader::Own);
            }
            let view = self.member.node.reads().view();
            let known = view.members().iter().find(|(id, _)| id.0 == leader);
            if let Some((_, record)) = known {
                return Ok(CurrentLeader::Other(leader, record.peer_urls.clone()));
            }
            // This member hasn't yet applied the entry that added the leader to the member list.
            drop(view);
            self.pause_before_retry(deadline).await?;
        }
    }

    /// Pauses between two attempts; fails if `deadline` is reached.
    pub async fn pause_before_retry(&self, deadline: Instant) -> Result<(), ApiError> {
        let until = (Instant::now() + RETRY_INTERVAL).min(deadline);
        tokio::time::sleep_until(until).await;
        if until < deadline {
            Ok(())
        } else {
            Err(ApiError::Timeout)
        }
    }

    /// Calls the leader. The call ends early if the leader is lost, because a new leader may be
    /// elected long before the connection to the old leader times out.
    async fn call<Q, A, F>(
        &self,
        leader: &(u64, Vec<String>),
        message: Q,
        deadline: Instant,
        call: impl FnOnce(DutiesClient<MemberConnection>, Request<Q>) -> F,
    ) -> Result<A, CallError>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let client = self.to(leader.0, &leader.1);
        let request = self
            .transport
            .request_to_leader(self.caller(leader.0), message);
        let answer = tokio::select! {
            biased;
            answer = timeout_at(deadline, call(client, request)) => answer,
            () = self.member.leadership.lost(leader.0) => return Err(CallError::OutcomeUnknown),
        };
        match answer {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(status.into()),
            Err(_elapsed) => Err(CallError::OutcomeUnknown),
        }
    }

    /// Like [`Self::call`], for a leader that runs etcd, and a request that is safe to repeat.
    async fn call_etcd<A>(
        &self,
        leader: u64,
        deadline: Instant,
        call: impl Future<Output = anyhow::Result<A>>,
    ) -> Option<A> {
        tokio::select! {
            biased;
            answer = timeout_at(deadline, call) => answer.ok()?.ok(),
            () = self.member.leadership.lost(leader) => None,
        }
    }

    /// Renews a lease at the leader. `None` means that the caller should retry.
    pub async fn renew_lease_at(
        &self,
        leader: &(u64, Vec<String>),
        id: i64,
        deadline: Instant,
    ) -> Option<i64> {
        if let Some(etcd) = self.member.etcd_member(leader.0) {
            return self
                .call_etcd(leader.0, deadline, etcd.renew_lease(id))
                .await;
        }
        let request = pb::RenewLeaseRequest { id };
        let answer = self
            .call(
                leader,
                request,
                deadline,
                |mut client, request| async move { client.renew_lease(request).await },
            )
            .await;
        match answer {
            Ok(answer) => Some(answer.ttl_secs),
            // A renewal is safe to retry.
            Err(CallError::NotExecuted | CallError::OutcomeUnknown) => None,
            Err(CallError::Rejected(error)) => {
                tracing::debug!(error = error.text(), "the leader did not renew a lease");
                None
            }
        }
    }

    /// Asks the leader for the remaining time of a lease. `None` means that the caller should
    /// retry.
    pub async fn lease_time_left_at(
        &self,
        leader: &(u64, Vec<String>),
        id: i64,
        deadline: Instant,
    ) -> Option<pb::LeaseTimeLeftResponse> {
        if let Some(etcd) = self.member.etcd_member(leader.0) {
            let lease = self
                .call_etcd(leader.0, deadline, etcd.lease_time_left(id))
                .await?;
            // etcd doesn't say which entry this member needs in order to know the lease's keys.
            timeout_at(deadline, self.member.node.read_index())
                .await
                .ok()?
                .ok()?;
            let applied_index = 0;
            return Some(pb::LeaseTimeLeftResponse {
                lease,
                applied_index,
            });
        }
        let request = pb::LeaseTimeLeftRequest { id };
        let answer = self
            .call(
                leader,
                request,
                deadline,
                |mut client, request| async move { client.lease_time_left(request).await },
            )
            .await;
        answer.ok()
    }

    /// Changes the membership at the leader. Returns the index of the log entry.
    pub async fn change_members_at(
        &self,
        leader: &(u64, Vec<String>),
        change: ChangeRequest,
        deadline: Instant,
    ) -> Result<u64, ForwardError> {
        let request = pb::ChangeMembersRequest {
            change: Some(change),
        };
        let answer = self
            .call(
                leader,
                request,
                deadline,
                |mut client, request| async move { client.change_members(request).await },
            )
            .await;
        match answer {
            Ok(answer) => Ok(answer.index),
            Err(CallError::NotExecuted) => Err(ForwardError::Retry),
            // A change that was in progress when the leader stopped or timed out may still be
            // committed.
            Err(
                CallError::OutcomeUnknown
                | CallError::Rejected(ApiError::Stopped | ApiError::Timeout),
            ) => Err(ForwardError::OutcomeUnknown),
            Err(CallError::Rejected(error)) => Err(ForwardError::Refused(error)),
        }
    }
}

/// Why a forwarded membership change was not confirmed.
pub enum ForwardError {
    /// The change was not made, because the target isn't the leader or refused the peer call. The
    /// caller should retry.
    Retry,
    /// The outcome is unknown.
    OutcomeUnknown,
    /// The leader rejected the change.
    Refused(ApiError),
}

/// Why a call to the leader failed.
#[derive(Debug)]
enum CallError {
    /// The request was not executed.
    NotExecuted,
    /// The request may have been executed.
    OutcomeUnknown,
    /// The leader returned this error, which is meant for the client.
    Rejected(ApiError),
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        match ApiError::from_status(&status) {
            Some(ApiError::NotLeader) => Self::NotExecuted,
            Some(error) => Self::Rejected(error),
            // The request didn't reach the handler: for example, the peer belongs to another
            // cluster, or this member was removed.
            None if [
                Code::FailedPrecondition,
                Code::PermissionDenied,
                Code::Unimplemented,
            ]
            .contains(&status.code()) =>
            {
                Self::NotExecuted
            }
            None => Self::OutcomeUnknown,
        }
    }
}
