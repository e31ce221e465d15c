//! A transport that records what other members acknowledge. Each vote request includes the
//! addressee's last acknowledgement, so that the addressee can detect data loss. The transport also
//! keeps openraft from flooding a member that has lost acknowledged data.
//!
//! A member that has lost entries refuses all later entries, and openraft would resend them at
//! once, without a pause. openraft pauses only after an error, so this transport converts the
//! refusal to an error. Each heartbeat names the last entry that the member acknowledged. No more
//! entries are sent until the member accepts such a heartbeat.

use crate::{
    guard::acknowledged::{Acknowledgements, durable},
    peer::{
        transport::{Call, Incoming, PeerChannel, PeerError, Route, Transport},
        wire::caller::Caller,
    },
    types::{
        Acknowledged,
        codec::{log_id_from_message, log_id_to_message},
    },
    wal::LogStore,
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use sternpost_proto::internal::{
    self as pb, append_response::Outcome, snapshot_progress::Step, snapshot_upload::Part,
};
use sternpost_storage::ReadHandle;

/// The term of a snapshot that is being sent, and its last entry.
type Offered = (u64, Option<pb::LogId>);

/// Wraps `transport`, and records the acknowledgements.
pub(crate) struct RecordingTransport {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) acknowledged: Arc<Acknowledgements>,
    /// This member's log.
    pub(crate) log: LogStore,
}

impl Transport for RecordingTransport {
    fn channel(&self, route: Route) -> Arc<dyn PeerChannel> {
        let record = Record {
            member: route.caller.to,
            acknowledged: self.acknowledged.clone(),
        };
        Arc::new(RecordingChannel {
            channel: self.transport.channel(route),
            record,
            log: self.log.clone(),
        })
    }

    fn keep(&self, caller: Caller, urls: &[String]) -> BoxFuture<'static, ()> {
        self.transport.keep(caller, urls)
    }

    fn is_mixed(&self) -> bool {
        self.transport.is_mixed()
    }
}

/// One member's acknowledgements.
#[derive(Clone)]
struct Record {
    member: u64,
    acknowledged: Arc<Acknowledgements>,
}

impl Record {
    fn note(&self, term: u64, last: Option<&pb::LogId>) {
        let last = last.map(log_id_from_message);
        self.acknowledged
            .note(self.member, Acknowledged { term, last });
    }

    /// The error for a member that has lost data that it had acknowledged.
    fn data_loss_error(&self, acknowledged: Acknowledged) -> PeerError {
        let member = self.member;
        PeerError::Refused(format!(
            "the member acknowledged {acknowledged} but no longer has it, so it is running on an older copy of its data. \
             Stop it, remove it (etcdctl member remove {member:x}), clear its data directory and add it again"
        ))
    }

    /// Records the response to an append. `known` is the member's last acknowledgement from before
    /// the entries were sent.
    fn on_append(
        &self,
        term: u64,
        known: Option<Acknowledged>,
        answer: pb::AppendResponse,
    ) -> Result<pb::AppendResponse, PeerError> {
        match &answer.outcome {
            Some(Outcome::Matched(matched)) => self.note(term, matched.log_id.as_ref()),
            Some(Outcome::Conflict(missing)) => {
                let known = known.filter(|known| {
                    known.term == term && known.last >= Some(log_id_from_message(missing))
                });
                if let Some(known) = known {
                    self.acknowledged.set_lost_data(self.member, true);
                    return Err(self.data_loss_error(known));
                }
            }
            _ => {}
        }
        Ok(answer)
    }

    /// Records the response to a heartbeat. `named` is the entry that the heartbeat referred to:
    /// the last entry that the member has acknowledged to this leader.
    fn on_heartbeat(
        &self,
        term: u64,
        named: Option<&pb::LogId>,
        answer: pb::AppendResponse,
    ) -> Result<pb::AppendResponse, PeerError> {
        let last = named.map(log_id_from_message);
        let known = Acknowledged { term, last };
        let answer = self.on_append(term, Some(known), answer)?;
        if matches!(answer.outcome, Some(Outcome::Matched(_))) {
            self.acknowledged.set_lost_data(self.member, false);
        }
        Ok(answer)
    }
}

/// A channel to one member, whose acknowledgements are recorded.
struct RecordingChannel {
    channel: Arc<dyn PeerChannel>,
    record: Record,
    log: LogStore,
}

fn term_of(vote: Option<&pb::Vote>) -> u64 {
    vote.map_or(0, |vote| vote.term)
}

impl PeerChannel for RecordingChannel {
    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        let record = self.record.clone();
        if let Some(acknowledged) = record.acknowledged.lost_by(record.member) {
            return Box::pin(std::future::ready(
                Err(record.data_loss_error(acknowledged)),
            ));
        }
        let known = record.acknowledged.of(record.member);
        // All requests of a stream come from the same leader.
        let term = Arc::new(AtomicU64::new(0));
        let sent = term.clone();
        let requests = requests.inspect(move |request| {
            sent.store(term_of(request.vote.as_ref()), Ordering::Relaxed);
        });
        Box::pin(async move {
            let answers = self.channel.append(requests.boxed()).await?;
            let answers = answers
                .map(move |answer| record.on_append(term.load(Ordering::Relaxed), known, answer?));
            Ok(answers.boxed())
        })
    }

    fn append_one(&self, mut request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        Box::pin(async move {
            let (term, named) = (term_of(request.vote.as_ref()), request.previous);
            let holds = durable(&self.log).await;
            request.leader_holds = holds.as_ref().map(log_id_to_message);
            let answer = self.channel.append_one(request).await?;
            self.record.on_heartbeat(term, named.as_ref(), answer)
        })
    }

    fn vote(&self, mut request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        let Record {
            member,
            acknowledged,
        } = &self.record;
        let known = acknowledged.of(*member);
        request.addressee_acknowledged = known.map(Acknowledged::to_message);
        let (term, is_real) = (term_of(request.vote.as_ref()), !request.pre_vote);
        let call = self.channel.vote(request);
        Box::pin(async move {
            let answer = call.await?;
            if answer.granted && is_real {
                self.record.note(term, None);
            }
            Ok(answer)
        })
    }

    fn leader_gone(&self, request: pb::LeaderGoneRequest) -> Call<'_, pb::LeaderGoneResponse> {
        self.channel.leader_gone(request)
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        self.channel.transfer_leader(request)
    }

    fn reach(&self, request: pb::ReachRequest) -> Call<'_, pb::ReachResponse> {
        self.channel.reach(request)
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        let offered: Arc<Mutex<Option<Offered>>> = Arc::default();
        let (sent, record) = (offered.clone(), self.record.clone());
        let upload = upload.inspect(move |upload| {
            if let Some(Part::Offer(offer)) = &upload.part {
                *sent.lock() = Some((term_of(offer.vote.as_ref()), offer.last));
            }
        });
        Box::pin(async move {
            let steps = self.channel.snapshot(upload.boxed()).await?;
            let steps = steps.inspect(move |step| {
                if let Ok(pb::SnapshotProgress {
                    step: Some(Step::Done(done)),
                }) = step
                    && let Some((term, last)) = offered.lock().take()
                    && term_of(done.vote.as_ref()) <= term
                {
                    record.note(term, last.as_ref());
                }
            });
            Ok(steps.boxed())
        })
    }

    fn export(&self, vote: pb::Vote, reads: &ReadHandle) -> Option<Call<'_, pb::Vote>> {
        self.channel.export(vote, reads)
    }

    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        self.channel.propose(proposals)
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        self.channel.read_index(request)
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        self.channel.members(request)
    }
}
