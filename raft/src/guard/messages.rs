//! The checks for each kind of message.

use super::{
    Caller, Guard, PROTOCOL_MAX, PROTOCOL_MIN, Refusal, acknowledged, founding, history, takeover,
};
use crate::types::{
    Acknowledged, Identity, LogId,
    codec::{log_id_from_message, log_id_to_message},
    log_id,
    membership::is_removed,
};
use std::ops::ControlFlow;
use sternpost_proto::internal::{self as pb, History, log_entry::Payload};
use sternpost_storage::terms;

type Checked<T = ()> = Result<T, Refusal>;

/// The calls of other members.
impl Guard {
    /// Any message.
    pub(crate) fn caller(&self, caller: &Caller) -> Checked {
        let Identity {
            member_id,
            cluster_id,
        } = self.parts.identity;
        if !(PROTOCOL_MIN..=PROTOCOL_MAX).contains(&caller.protocol) {
            return Err(Refusal::Protocol(caller.protocol));
        }
        if caller.cluster_id != cluster_id {
            let (theirs, own) = (caller.cluster_id, cluster_id);
            return Err(Refusal::OtherCluster { theirs, own });
        }
        if caller.to != member_id {
            let (to, own) = (caller.to, member_id);
            return Err(Refusal::OtherAddressee { to, own });
        }
        if caller.from == member_id {
            return Err(Refusal::OwnId(member_id));
        }
        founding::admit(self, caller)?;
        if is_removed(&self.parts.reads, caller.from) {
            return Err(self.removal());
        }
        let (level, supported) = (
            self.parts.reads.view().feature_level(),
            caller.feature_level,
        );
        if supported < level {
            Err(Refusal::FeatureLevel { level, supported })
        } else {
            Ok(())
        }
    }

    /// Whether a removed member may learn of its removal. While this member may still give way to that
    /// one's cluster, the news would stop both sides.
    pub fn tells_removals(&self) -> bool {
        !*self.may_have_rival.borrow() || *self.stops_rival.borrow()
    }

    fn removal(&self) -> Refusal {
        if self.tells_removals() {
            Refusal::Removed
        } else {
            Refusal::Undecided
        }
    }

    /// The beginning of a call, which has the caller's history.
    pub(crate) fn call(&self, caller: &Caller, theirs: &History) -> Checked {
        let own = self.history();
        match self.caller(caller) {
            Err(Refusal::Removed) if history::has_writes_missing_from(theirs, &own) => {
                Err(Refusal::RemovedWithWrites)
            }
            Ok(()) if history::conflict(&own, theirs) => Err(self.other_history(caller.from)),
            checked => checked,
        }
    }

    /// The beginning of a leader's stream of entries, heartbeats or snapshot files.
    pub(crate) fn leaders_call(&self, caller: &Caller, theirs: &History) -> Checked {
        match self.call(caller, theirs) {
            Ok(()) => founding::admit_leader(self, caller),
            Err(Refusal::OtherHistory { .. }) => Err(self.refuse_leader(caller.from)),
            refused => refused,
        }
    }

    /// A message with entries. Returns the leader's term.
    pub(crate) fn append(&self, caller: &Caller, request: &pb::AppendRequest) -> Checked<u64> {
        let term = own_term(request.vote.as_ref(), caller)?;
        takeover::admit_leader(self, request)?;
        if (self.lacks_committed(term, request) || self.repeats_term(request))
            && !(self.parts.is_mixed)()
        {
            return Err(self.refuse_leader(caller.from));
        }
        let committed = request.committed.filter(|it| it.term <= term);
        self.hear_commit(committed.as_ref().map(log_id_from_message));
        Ok(term)
    }

    /// A heartbeat. Returns the leader's term once this member may take part in consensus.
    pub(crate) async fn heartbeat(
        &self,
        caller: &Caller,
        request: &pb::AppendRequest,
    ) -> Checked<u64> {
        let term = self.append(caller, request)?;
        self.permit.note_leader();
        self.note(caller, term, request.leader_holds.as_ref());
        self.permit.given().await?;
        Ok(term)
    }

    /// A request for a vote or a pre-vote. Returns its term once this member may vote.
    ///
    /// `has_heard_leader` says whether a leader has called since the start. The candidate may then
    /// have seen this member during the current run, which is no sign of lost data.
    pub(crate) async fn vote(
        &self,
        caller: &Caller,
        request: &pb::VoteRequest,
        has_heard_leader: bool,
    ) -> Checked<u64> {
        if self.predates_restore(request.last.as_ref()) {
            return Err(self.report(Refusal::PredatesRestore(caller.from)));
        }
        let term = own_term(request.vote.as_ref(), caller)?;
        takeover::compare(self, request.etcd_term)?;
        if request.addressee_has_run && self.parts.log.is_new() && !has_heard_leader {
            let (member, witness) = (self.parts.identity.member_id, caller.from);
            return Err(self.stop(Refusal::EmptyLog { member, witness }));
        }
        self.has_kept(request.addressee_acknowledged.as_ref())
            .await?;
        self.permit.given().await?;
        if !request.pre_vote {
            self.note(caller, term, None);
        }
        let last = request.last.as_ref().map(log_id_from_message);
        if self.permit.prefers_another(caller.from, last) {
            Err(Refusal::PrefersAnother)
        } else {
            Ok(term)
        }
    }

    /// The leader's request to take over.
    pub(crate) async fn transfer(
        &self,
        caller: &Caller,
        request: &pb::TransferLeaderRequest,
    ) -> Checked {
        own_term(request.from.as_ref(), caller)?;
        self.permit.given().await?;
        if request.to == self.parts.identity.member_id {
            Ok(())
        } else {
            Err(Refusal::OtherSuccessor)
        }
    }

    /// A request for `Members` from another process that runs as this member. Stops this one if the
    /// other's log continues its own, because the other may have acknowledged the further entries.
    pub(crate) async fn copy_calls(&self, copy: &pb::MemberCopy) {
        let own = self.parts.identity.member_id;
        let continues = |theirs| !history::conflict(&self.history(), theirs);
        let theirs = copy.last.as_ref().map(log_id_from_message);
        let position = acknowledged::own(&self.parts.log).await;
        if copy.member_id == own
            && copy.history.as_ref().is_some_and(continues)
            && position.is_ok_and(|it| it.last < theirs)
        {
            self.stop(Refusal::LongerCopyRuns(own));
        }
    }

    /// The beginning of a snapshot.
    pub(crate) fn snapshot(&self) -> Checked {
        if self.permit.is_granted() {
            Ok(())
        } else {
            Err(Refusal::Starting)
        }
    }
}

/// This member's own calls, and their answers.
impl Guard {
    /// Adds the evidence that [`Self::append`] needs to a heartbeat or the first request of a stream.
    pub(crate) fn describe_leader(&self, request: &mut pb::AppendRequest) {
        takeover::name_terms(&self.parts.reads.view(), request);
        request.leader_last = self.parts.log.marks().last.as_ref().map(log_id_to_message);
    }

    /// The etcd term up to which this member's data was taken over; 0 if it never was etcd's.
    pub(crate) fn etcd_term(&self) -> u64 {
        takeover::etcd_term(&self.parts.reads.view())
    }

    /// Whether a candidate whose log ends at `last` has every entry that it knows to be committed.
    /// Otherwise it can win only if a voter was reverted. It would pass that commit on, and its
    /// followers would skip its own entries up to there.
    pub(crate) fn may_ask_for_votes(&self, last: Option<LogId>) -> bool {
        *self.heard_commit.lock() <= last
    }

    /// A vote, granted or not.
    pub(crate) fn vote_answer(&self, answer: &pb::VoteResponse) -> Checked {
        takeover::compare(self, answer.etcd_term)
    }

    /// The answer of a voter to `Members`. Returns false if the voter has another history, or one
    /// without a leader from before this member's restore, so that nothing else in the answer counts.
    /// An error means that this member stops.
    pub(crate) fn members_answer(&self, answer: &pb::MembersResponse) -> Checked<bool> {
        if answer.leader == 0 && self.predates_restore(answer.last.as_ref()) {
            return Ok(false);
        }
        takeover::compare(self, answer.etcd_term)?;
        let conflicts = |theirs| history::conflict(&self.history(), theirs);
        Ok(!answer.history.as_ref().is_some_and(conflicts))
    }

    /// If the process at this member's listed URL is a rival with a shorter log, returns the request
    /// that makes it stop.
    pub async fn challenge(&self, answer: &pb::MembersResponse) -> Option<pb::MembersRequest> {
        let theirs = answer.last.as_ref().map(log_id_from_message);
        let last = acknowledged::own(&self.parts.log).await.ok()?.last;
        (self.is_rival(answer) && last > theirs).then(|| pb::MembersRequest {
            copy: Some(pb::MemberCopy {
                member_id: answer.member_id,
                last: last.as_ref().map(log_id_to_message),
                history: Some(self.history()),
            }),
        })
    }

    /// The answer to `Members` from this member's own listed URL. Stops this process if a rival runs
    /// there.
    ///
    /// Returns whether to ask again. If this process is ahead of one that takes no part in consensus,
    /// that one is stopping or about to, and the member needs one of the two.
    pub async fn answer_at_own_url(&self, answer: &pb::MembersResponse) -> ControlFlow<()> {
        let own = self.parts.identity.member_id;
        if answer.member_id == own && answer.started_unix_nanos == self.started_unix_nanos {
            return ControlFlow::Break(());
        }
        if !self.is_rival(answer) {
            return ControlFlow::Continue(());
        }
        let rival = Acknowledged {
            term: answer.vote.map_or(0, |vote| vote.term),
            last: answer.last.as_ref().map(log_id_from_message),
        };
        let position = acknowledged::own(&self.parts.log).await;
        if !answer.takes_part && position.is_ok_and(|own| own > rival || own.last > rival.last) {
            return ControlFlow::Continue(());
        }
        self.stop(Refusal::OriginalRuns(own));
        ControlFlow::Break(())
    }

    /// Whether another process answers as this member. A forced copy is no rival, because it has other
    /// peers.
    fn is_rival(&self, answer: &pb::MembersResponse) -> bool {
        let (own, view) = (self.parts.identity.member_id, self.parts.reads.view());
        let is_peer = |id| id != own && view.members().iter().any(|(known, _)| known.0 == id);
        let mut theirs = answer.members.iter().filter_map(|it| it.node.as_ref());
        answer.member_id == own
            && answer.started_unix_nanos != self.started_unix_nanos
            && theirs.any(|node| is_peer(node.id))
    }

    /// Stops this member if it lacks a term or an entry that another member says it has acknowledged.
    pub(crate) async fn has_kept(&self, acknowledged: Option<&pb::Acknowledged>) -> Checked {
        let Some(acknowledged) = acknowledged.map(Acknowledged::from_message) else {
            return Ok(());
        };
        let own = acknowledged::own(&self.parts.log).await;
        let own = own.map_err(|_closed| Refusal::Stopping)?;
        if own >= acknowledged || self.permit.is_settled() {
            Ok(())
        } else {
            Err(self.stop_older_copy(own, acknowledged))
        }
    }
}

impl Guard {
    /// Records that the caller takes part in `term` and that its log holds `last` durably. If the
    /// caller later loses that data, this record reveals the loss.
    pub(crate) fn note(&self, caller: &Caller, term: u64, last: Option<&pb::LogId>) {
        let last = last.map(log_id_from_message);
        self.acknowledged
            .note(caller.from, Acknowledged { term, last });
    }

    fn hear_commit(&self, committed: Option<LogId>) {
        let mut heard = self.heard_commit.lock();
        *heard = committed.max(*heard);
    }

    /// Refuses a leader that has another history. That alone never stops this member, because the
    /// leader may be a copy.
    pub(crate) fn refuse_leader(&self, leader: u64) -> Refusal {
        self.foreign_leader.send_replace(());
        self.other_history(leader)
    }

    fn other_history(&self, caller: u64) -> Refusal {
        let own = self.parts.identity.member_id;
        self.report(Refusal::OtherHistory { caller, own })
    }

    /// The last entry that is known to be committed, and this member's term.
    fn committed(&self) -> Option<(LogId, u64)> {
        let applied = self.parts.reads.view().applied();
        let applied = applied.map(|mark| log_id(mark.term, mark.index));
        let marks = self.parts.log.marks();
        let term = marks.vote.map_or(0, |vote| vote.leader_id.term);
        Some((applied.max(marks.committed)?, term))
    }

    /// Whether the leader of `term` lacks an entry that is committed here. openraft would take it as
    /// matching. A deposed leader may well lack it, but openraft rejects that leader.
    fn lacks_committed(&self, term: u64, request: &pb::AppendRequest) -> bool {
        let Some((committed, own_term)) = self.committed() else {
            return false;
        };
        let entries = request.entries.iter().filter_map(|entry| entry.log_id);
        let mut named = entries.chain(request.previous).chain(request.leader_last);
        let contradicts =
            named.any(|id| !history::fit_one_log(log_id_from_message(&id), committed));
        // In its own term, the leader may have sent later entries on another stream.
        let is_short = |last: pb::LogId| term > own_term && last.index < committed.index;
        term >= own_term && contradicts || request.leader_last.is_some_and(is_short)
    }

    /// Whether an entry begins a term that has had another ID here. The stream may have been opened
    /// before the leader wrote that entry.
    fn repeats_term(&self, request: &pb::AppendRequest) -> bool {
        let repeats = |entry: &pb::LogEntry| match (&entry.payload, entry.log_id) {
            (Some(Payload::Blank(blank)), Some(id)) if blank.term_id != 0 => {
                terms::has_other_id(&self.history(), id.term, blank.term_id)
            }
            _ => false,
        };
        request.entries.iter().any(repeats)
    }
}

/// Leaders and candidates only send votes for themselves.
fn own_term(vote: Option<&pb::Vote>, caller: &Caller) -> Checked<u64> {
    let own = vote.filter(|vote| vote.node_id == caller.from);
    own.map(|vote| vote.term).ok_or(Refusal::ForeignVote)
}
