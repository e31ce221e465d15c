//! Proposes validated requests and waits until they are applied. This module also checks the size
//! limit, assigns the request ID and enforces the deadline.
//!
//! The command is encoded once, in [`Prepared::new`]. Keys and values are not
//! copied here.

use crate::{actor::Actor, error::ApiError, member::Member};
use chrono::Utc;
use futures_util::future::BoxFuture;
use prost::{Message as _, encoding::encoded_len_varint};
use serde_json::{Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
};
use sternpost_backup::unused_revision;
use sternpost_metrics::{AdmissionEvent, RequestKind};
use sternpost_proto::internal::{Command, CommandHeader, DueJump, RaiseRevision, command::Verb};
use sternpost_raft::{Prepared, ProposalGuard, ProposeError};
use sternpost_storage::{Response, feature_level::JUMPS};
use sternpost_telemetry::traces;
use tokio::time::{Instant, timeout_at};

/// The result of a command.
#[derive(Debug)]
pub struct Outcome {
    /// The index of its log entry.
    pub index: u64,
    /// The store's revision after the command.
    pub revision: i64,
    /// Whether the command changed state other than keys, such as leases, alarms or members.
    pub changed: bool,
    /// The response for the client.
    pub response: Response,
    /// The number of keys that it changed.
    pub events: usize,
}

impl Outcome {
    /// The field `result` in the audit log. Only a write that has changed keys has a revision.
    pub fn describe(&self) -> Value {
        let mut result = json!({ "changed_keys": self.events });
        if self.events > 0 {
            result["revision"] = self.revision.into();
        }
        if let Response::Txn(answer) = &self.response {
            result["succeeded"] = answer.succeeded.into();
        }
        result
    }
}

/// Generates request IDs that are unique across members and restarts. As in etcd, the first 16 bits
/// are from the member ID. The other 48 bits are a counter. etcd starts that counter from its start
/// time; here it starts at a random number. With a start time, setting the clock back could repeat
/// old IDs, and a command from before the restart could be mistaken for a new one.
struct RequestIds(AtomicU64);

impl RequestIds {
    /// Starts a new counter for this member.
    fn new(member_id: u64) -> Self {
        // The highest of the counter's 48 bits starts at 0, so that the counter can't overflow into
        // the member ID.
        let first = rand::random_range(0..1u64 << 47);
        Self(AtomicU64::new((member_id << 48) | first))
    }

    fn next(&self) -> u64 {
        self.0.fetch_add(1, Relaxed)
    }
}

/// The size that etcd's log entry would have for this command. etcd's size limit applies to the
/// entry, and clients should hit the same limit here.
fn size_in_etcd(id: u64, verb: &Verb) -> usize {
    let body = match verb {
        Verb::Put(request) => request.encoded_len(),
        Verb::DeleteRange(request) => request.encoded_len(),
        Verb::Txn(request) => request.encoded_len(),
        Verb::Compaction(request) => request.encoded_len(),
        Verb::LeaseGrant(request) => request.encoded_len(),
        Verb::LeaseRevoke(request) => request.encoded_len(),
        Verb::LeaseCheckpoints(request) => request.encoded_len(),
        Verb::Alarm(request) => request.encoded_len(),
        Verb::MemberAttributes(request) => request.encoded_len(),
        Verb::ClusterVersion(request) => request.encoded_len(),
        Verb::Downgrade(request) => request.encoded_len(),
        Verb::Limits(request) => request.encoded_len(),
        Verb::Auth(request) => request.encoded_len(),
        Verb::Login(request) => request.encoded_len(),
        Verb::DigestBase(request) => request.encoded_len(),
        Verb::RaiseRevision(request) => request.encoded_len(),
    };
    // In etcd's entry, the header is protobuf field 100, so its tag takes two bytes. The header
    // contains only the request ID. The tag of the request's field has one byte.
    let header = 2 + 1 + 1 + encoded_len_varint(id);
    header + 1 + encoded_len_varint(body as u64) + body
}

/// A command, paired with the request kind under which the metrics count it.
pub type Counted<C> = (RequestKind, C);

/// Records the metrics of a proposal. The proposal counts as pending until this guard is dropped.
/// It then counts as failed, unless `applied` is set. So a proposal also counts as failed if the
/// client disconnects and the future is dropped.
struct Pending<'a> {
    member: &'a Member,
    kind: RequestKind,
    started: Instant,
    applied: bool,
}

impl<'a> Pending<'a> {
    fn new(member: &'a Member, kind: RequestKind) -> Self {
        member.metrics.server.proposals_pending.inc();
        Self {
            member,
            kind,
            started: Instant::now(),
            applied: false,
        }
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let server = &self.member.metrics.server;
        server.proposals_pending.dec();
        if !self.applied {
            server.proposals_failed.inc();
        }
        // An applied command counts as successful here, even if the state machine rejected it.
        let took = self.started.elapsed();
        server
            .request_duration
            .observe(self.kind, self.applied, took);
    }
}

/// Proposes commands to the raft log.
pub struct Proposer {
    /// State that all parts of the server share.
    pub member: Arc<Member>,
    request_ids: RequestIds,
    /// The feature level that new commands carry. `cluster::feature_level` keeps it up to date.
    pub feature_level: AtomicU32,
    /// Set once the store is known to have no due jump. Only a restore makes one due.
    has_no_due_jump: AtomicBool,
}

impl Proposer {
    /// A proposer with a new range of request IDs.
    pub fn new(member: Arc<Member>) -> Self {
        let level = member.node.reads().view().feature_level();
        Self {
            feature_level: AtomicU32::new(level),
            has_no_due_jump: AtomicBool::new(false),
            request_ids: RequestIds::new(member.identity.member_id),
            member,
        }
    }

    /// Proposes a command immediately. The returned future waits until the command is applied on
    /// this member, at most for the request timeout. Thousands of these futures wait at the same
    /// time, so they are kept small: they don't contain the command.
    pub fn propose<'a>(
        &'a self,
        actor: &Actor,
        verb: Verb,
    ) -> impl Future<Output = Result<Outcome, ApiError>> + use<'a> {
        self.propose_prepared(self.prepare(actor, verb), None)
    }

    /// Proposes a command that is only valid while this member leads in `term`. In another term,
    /// the command has no effect and the result is `TimeoutDueToLeaderFail`.
    pub fn propose_in_term(
        &self,
        verb: Verb,
        term: u64,
    ) -> impl Future<Output = Result<Outcome, ApiError>> + use<'_> {
        self.propose_prepared(self.encode(&Actor::System, verb, term), None)
    }

    /// Encodes a command on the calling thread.
    pub fn prepare(&self, actor: &Actor, verb: Verb) -> Result<Counted<Prepared>, ApiError> {
        self.encode(actor, verb, 0)
    }

    /// Proposes a command that [`Proposer::prepare`] has encoded.
    pub fn propose_prepared(
        &self,
        command: Result<Counted<Prepared>, ApiError>,
        guard: Option<ProposalGuard>,
    ) -> impl Future<Output = Result<Outcome, ApiError>> + use<'_> {
        let span = traces::enter("propose");
        // A command that is rejected before this point doesn't count as a proposal.
        let proposed = command.map(|(kind, command)| {
            let pending = Pending::new(&self.member, kind);
            let proposal = if self.member.leadership.has_leader() && !self.must_jump(kind) {
                Ok(self.member.node.propose_prepared(command, guard))
            } else {
                // Boxed, so that this rare case doesn't enlarge the future of every request.
                Err(Box::new((command, guard)))
            };
            (pending, proposal)
        });
        async move {
            let _span = span;
            let (mut pending, proposal) = proposed?;
            let deadline = pending.started + self.member.config.request_timeout();
            let proposal = match proposal {
                Ok(proposal) => proposal,
                Err(command) => {
                    let elected = Box::pin(self.member.leadership.wait_for_leader(deadline)).await;
                    // etcd returns its own deadline error here.
                    elected.map_err(|_| ApiError::ContextDeadlineExceeded)?;
                    if self.must_jump(pending.kind) {
                        self.make_due_jump().await?;
                    }
                    self.member.node.propose_prepared(command.0, command.1)
                }
            };
            let applied = match timeout_at(deadline, proposal).await {
                Ok(Ok(applied)) => applied,
                Ok(Err(ProposeError::Rejected(rejection))) => {
                    pending.applied = true;
                    return Err(rejection.into());
                }
                Ok(Err(ProposeError::OutcomeUnknown)) => {
                    return Err(self.unknown_cause(pending.started));
                }
                Ok(Err(error)) => {
                    if error == ProposeError::Overloaded {
                        AdmissionEvent::BacklogRefused.count();
                    }
                    return Err(error.into());
                }
                Err(_elapsed) => return Err(self.timeout_cause(pending.started)),
            };
            pending.applied = true;
            traces::entry_applied(applied.mark.index);
            Ok(Outcome {
                index: applied.mark.index,
                revision: applied.revision,
                changed: !applied.changes.is_empty(),
                events: applied.event_count(),
                response: applied.response?,
            })
        }
    }

    /// Whether a command may create the first revision of a restored store.
    fn must_jump(&self, kind: RequestKind) -> bool {
        use RequestKind::{DeleteRange, LeaseRevoke, Put, Txn};
        if self.has_no_due_jump.load(Relaxed)
            || !matches!(kind, Put | DeleteRange | Txn | LeaseRevoke)
        {
            return false;
        }
        let view = self.member.node.reads().view();
        let is_due = view.due_jump().is_some();
        // A new member gets the restored store with its first snapshot.
        self.has_no_due_jump
            .store(!is_due && view.applied().is_some(), Relaxed);
        is_due
    }

    /// Makes the jump of a restored store, unless another request or member has made it.
    pub fn make_due_jump(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        let view = self.member.node.reads().view();
        let (from, due) = (view.revision(), view.due_jump());
        Box::pin(async move {
            match due {
                Some(due) => self.jump(from, due).await,
                None => Ok(()),
            }
        })
    }

    /// Jumps to a revision that no client has seen, if the store has the revision `from`, or that is
    /// 0. The cluster must have the feature level for it.
    pub async fn jump(&self, from: i64, jump: DueJump) -> Result<(), ApiError> {
        let before = self.member.node.reads().view().revision();
        let (to, compacts) = (
            unused_revision(jump.known_revision.max(before), Utc::now()),
            jump.compacts,
        );
        self.feature_level.fetch_max(JUMPS, Relaxed);
        let raise = Verb::RaiseRevision(RaiseRevision { from, to, compacts });
        if self.propose(&Actor::System, raise).await?.changed {
            tracing::warn!(
                before,
                revision = to,
                compacts,
                "raised the revision after a break in the history"
            );
        }
        Ok(())
    }

    fn encode(
        &self,
        actor: &Actor,
        verb: Verb,
        proposed_in_term: u64,
    ) -> Result<Counted<Prepared>, ApiError> {
        let (user, auth_revision) = actor.proposal_identity(|| self.member.node.reads().view())?;
        if self.member.mixed().is_some() {
            super::mixed::check(actor, &user, &verb, &self.member.node.reads().view())?;
        }
        let id = self.request_ids.next();
        if size_in_etcd(id, &verb) > self.member.config.max_request_bytes {
            return Err(ApiError::RequestTooLarge);
        }
        let header = CommandHeader {
            id,
            user,
            auth_revision,
            member_id: self.member.identity.member_id,
            feature_level: self.feature_level.load(Relaxed),
            proposed_in_term,
        };
        let kind = RequestKind::of(&verb);
        let command = Command {
            header: Some(header),
            verb: Some(verb),
        };
        Ok((kind, Prepared::new(command)))
    }

    /// The error for a proposal that was interrupted with an unknown outcome.
    fn unknown_cause(&self, started: Instant) -> ApiError {
        if self.member.stopping.is_cancelled() {
            ApiError::Stopped
        } else {
            self.timeout_cause(started)
        }
    }

    /// Chooses between etcd's timeout errors. If a new leader was elected shortly after the start
    /// of the request, the request may have been lost with the old leader.
    fn timeout_cause(&self, started: Instant) -> ApiError {
        let window = 2 * self.member.config.election_timeout;
        match self.member.leadership.elected_at() {
            Some(elected) if started < elected && started + window > elected => {
                ApiError::TimeoutDueToLeaderFail
            }
            _ => ApiError::Timeout,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::etcdserverpb::PutRequest;

    #[test]
    fn request_size_matches_etcd_log_entry() {
        // Measured with etcd 3.7.1 and a member ID that ends in 0xa040: with
        // --max-request-bytes=1572864 and a one-byte key, the largest accepted value has 1,572,839
        // bytes.
        let id = 0xa040_u64 << 48;
        let put = |value| {
            Verb::Put(PutRequest {
                key: "k".into(),
                value: vec![0; value].into(),
                ..Default::default()
            })
        };
        assert_eq!(size_in_etcd(id, &put(1_572_839)), 1_572_864);
        assert_eq!(size_in_etcd(id, &put(1_572_840)), 1_572_865);
    }

    #[test]
    fn request_ids_have_the_member_prefix_and_increase() {
        let ids = RequestIds::new(0x2e12_59d4_15f2_a040);
        let (first, second) = (ids.next(), ids.next());
        assert_eq!(first >> 48, 0xa040);
        assert_eq!(second, first + 1);
    }

    /// The IDs must be unique even if the clock is the same at each start. Otherwise a command that
    /// was proposed before a restart and applied after it could be mistaken for a new request.
    #[test]
    fn request_ids_never_repeat() {
        let mut seen = std::collections::HashSet::new();
        for _start in 0..10 {
            let ids = RequestIds::new(1);
            assert!((0..1000).all(|_| seen.insert(ids.next())));
        }
    }
}
