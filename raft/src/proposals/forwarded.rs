//! Tracks proposals that were forwarded to the leader, until this member applies them.

use super::queues::refuse;
use crate::{
    status::NodeCounters,
    types::{Data, ProposeError, Reply},
};
use bytes::{BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message as _;
use std::{
    collections::{HashMap, hash_map::Entry},
    sync::atomic::{AtomicUsize, Ordering},
};
use sternpost_proto::internal::{Command, CommandHeader};
use sternpost_storage::{Applied, Rejection};
use tokio::sync::Notify;

/// A command stays for this many sweeps even if its caller has gone. It then keeps its slot, so a
/// slow leader gets no more commands from clients that cancel.
const SWEEPS_MIN: u8 = 10;

/// Forwarded proposals, by the ID in their command's header.
pub(crate) struct Forwarded {
    member: u64,
    /// The number of forwarded proposals. On a leader it is 0, so the table is never locked there.
    count: AtomicUsize,
    table: Mutex<Table>,
    released: Notify,
}

#[derive(Default)]
struct Table {
    sent: HashMap<u64, Sent>,
    /// Proposals that are safe to resend. The copy that was sent is fenced: it is valid only in the
    /// term of an earlier leader, so it can no longer be applied.
    released: Vec<Data>,
}

struct Sent {
    /// The original proposal, without a fence (the term in `proposed_in_term`).
    data: Data,
    term: u64,
    /// How many sweeps it has seen.
    sweeps: u8,
}

impl Forwarded {
    /// An empty table.
    pub(crate) fn new(member: u64) -> Self {
        Self {
            member,
            count: AtomicUsize::new(0),
            table: Mutex::default(),
            released: Notify::new(),
        }
    }

    /// Whether there are no forwarded proposals.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    fn count(&self, table: &Table) {
        self.count.store(table.sent.len(), Ordering::Release);
    }

    /// Adds a command before it is sent to the leader of `term`, and returns its ID. Fails if a
    /// command with the same ID is in flight. Also fails if the command is already fenced (valid in
    /// one term only): such a command dates from a term in which this member was the leader, and
    /// that term has ended.
    pub(crate) fn register(&self, data: &Data, term: u64) -> Result<u64, ProposeError> {
        let command = data.command().map_err(|_| ProposeError::TooDeep)?;
        let header = command.header.as_ref();
        let (id, fence) = header.map_or((0, 0), |header| (header.id, header.proposed_in_term));
        if fence != 0 {
            return Err(Rejection::StaleProposal.into());
        }
        let mut table = self.table.lock();
        let Entry::Vacant(vacant) = table.sent.entry(id) else {
            return Err(ProposeError::Overloaded);
        };
        vacant.insert(Sent {
            data: data.clone(),
            term,
            sweeps: 0,
        });
        self.count(&table);
        Ok(id)
    }

    /// Encodes a command for the leader of `term`. The fence is appended as a second header, which
    /// protobuf decoding merges into the first.
    pub(crate) fn fenced(&self, data: &Data, term: u64) -> Bytes {
        let fence = Command {
            header: Some(CommandHeader {
                member_id: self.member,
                proposed_in_term: term,
                ..CommandHeader::default()
            }),
            verb: None,
        };
        let encoded = data.encoded();
        let mut bytes = BytesMut::with_capacity(encoded.len() + fence.encoded_len());
        bytes.put_slice(encoded);
        fence.encode_raw(&mut bytes);
        bytes.freeze()
    }

    /// Removes a command that the leader of `term` has refused, and returns it.
    pub(crate) fn take_back(&self, id: u64, term: u64) -> Option<Data> {
        let mut table = self.table.lock();
        let Entry::Occupied(entry) = table.sent.entry(id) else {
            return None;
        };
        let data = (entry.get().term == term).then(|| entry.remove().data);
        self.count(&table);
        data
    }

    /// Whether a request may be waiting for this entry.
    pub(crate) fn is_awaited(&self, entry: &Data) -> bool {
        let command = entry.command().ok();
        let header = command.as_ref().and_then(|it| it.header.as_ref());
        let Some(header) = header.filter(|it| it.member_id == self.member && !self.is_empty())
        else {
            return false;
        };
        let table = self.table.lock();
        let sent = table.sent.get(&header.id);
        sent.is_some_and(|sent| !sent.data.is_abandoned())
    }

    /// Finds the request that is waiting for this entry. Returns the request's reply channel and
    /// the size of its proposal. Called by the apply thread.
    pub(crate) fn answered(&self, entry: &Data, outcome: &Applied) -> Option<(Reply, usize)> {
        if self.is_empty() || matches!(outcome.response, Err(Rejection::StaleProposal)) {
            return None;
        }
        let command = entry.command().ok()?;
        let header = command.header.as_ref()?;
        if header.member_id != self.member || header.proposed_in_term != outcome.mark.term {
            return None;
        }
        let data = self.take_back(header.id, outcome.mark.term)?;
        let reply = data.take_reply()?;
        Some((reply, data.encoded().len()))
    }

    /// Records that entries up to this term have been applied and answered. Commands that were sent
    /// to an earlier leader will not be applied any more, so they are released for resending.
    pub(crate) fn applied(&self, term: u64) {
        if self.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        let Table { sent, released } = &mut *table;
        let before = released.len();
        released.extend(
            sent.extract_if(|_, sent| sent.term < term)
                .map(|(_, sent)| sent.data),
        );
        let more = released.len() > before;
        self.count(&table);
        drop(table);
        if more {
            self.released.notify_one();
        }
    }

    /// Waits until commands may have been released.
    pub(crate) async fn released(&self) {
        self.released.notified().await;
    }

    pub(crate) fn take_released(&self) -> Vec<Data> {
        std::mem::take(&mut self.table.lock().released)
    }

    /// Answers all commands with `OutcomeUnknown`. Called when the node stops. Also called after a
    /// snapshot is installed, because the commands may be among the entries that the snapshot
    /// skips.
    pub(crate) fn fail_all(&self, counters: &NodeCounters) {
        self.remove(counters, |_| true);
    }

    /// Removes the commands whose callers have stopped waiting.
    pub(crate) fn sweep(&self, counters: &NodeCounters) {
        self.remove(counters, |sent| {
            sent.sweeps = sent.sweeps.saturating_add(1);
            sent.sweeps > SWEEPS_MIN && sent.data.is_abandoned()
        });
    }

    fn remove(&self, counters: &NodeCounters, which: impl Fn(&mut Sent) -> bool) {
        let mut table = self.table.lock();
        let gone: Vec<Data> = table
            .sent
            .extract_if(|_, sent| which(sent))
            .map(|(_, sent)| sent.data)
            .collect();
        self.count(&table);
        drop(table);
        refuse(counters, gone, ProposeError::OutcomeUnknown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::{etcdserverpb::PutRequest, internal::command::Verb};
    use sternpost_storage::{LogMark, Response};
    use tokio::sync::oneshot;

    type Outcome = oneshot::Receiver<Result<Applied, ProposeError>>;

    fn proposal(id: u64) -> (Data, Outcome) {
        let (sender, outcome) = oneshot::channel();
        let command = Command {
            header: Some(CommandHeader {
                id,
                member_id: 5,
                feature_level: 1,
                ..CommandHeader::default()
            }),
            verb: Some(Verb::Put(PutRequest::default())),
        };
        let reply = Reply {
            thread: 0,
            sender,
            _guard: None,
        };
        let data = Data::propose(command).unwrap();
        data.answer_to(reply);
        (data, outcome)
    }

    fn applied(term: u64, response: Result<Response, Rejection>) -> Applied {
        Applied {
            mark: LogMark { term, index: 1 },
            revision: 1,
            response,
            events: None,
            omitted_events: 0,
            changes: Vec::new(),
        }
    }

    #[test]
    fn a_fence_is_a_part_of_the_header() {
        let (data, _outcome) = proposal(9);
        let fenced = Forwarded::new(5).fenced(&data, u64::MAX);
        let command = Data::forwarded(fenced.clone(), u64::MAX).unwrap();
        let command = command.command().unwrap();
        let mut expected = Command::clone(&data.command().unwrap());
        expected.header.as_mut().unwrap().proposed_in_term = u64::MAX;
        assert_eq!(*command, expected);
        assert!(Data::forwarded(fenced, 3).is_none(), "another term");
        assert!(
            Data::forwarded(data.encoded().clone(), 0).is_none(),
            "no fence"
        );
        assert!(Data::forwarded(Bytes::from_static(&[255; 9]), 3).is_none());
    }

    #[test]
    fn only_an_entry_with_matching_member_and_term_answers_a_proposal() {
        let pending = Forwarded::new(5);
        let (data, _outcome) = proposal(9);
        assert_eq!(pending.register(&data, 3), Ok(9));
        let again = pending.register(&proposal(9).0, 3);
        assert_eq!(again, Err(ProposeError::Overloaded), "duplicate ID");
        let entry = |term| Data::from_encoded(pending.fenced(&data, term));
        let stale = applied(4, Err(Rejection::StaleProposal));
        assert!(pending.answered(&entry(3), &stale).is_none());
        let other = Forwarded::new(6).fenced(&data, 3);
        let empty = || applied(3, Ok(Response::Empty));
        assert!(
            pending
                .answered(&Data::from_encoded(other), &empty())
                .is_none()
        );
        let answered = pending.answered(&entry(3), &empty());
        assert_eq!(answered.unwrap().1, data.encoded().len());
        assert!(pending.is_empty());
        assert!(pending.answered(&entry(3), &empty()).is_none());
    }

    #[test]
    fn a_later_term_releases_proposals_of_earlier_terms() {
        let pending = Forwarded::new(5);
        let outcomes: Vec<Outcome> = (1..4)
            .map(|term| {
                let (data, outcome) = proposal(term);
                pending.register(&data, term).unwrap();
                outcome
            })
            .collect();
        pending.applied(1);
        assert!(pending.take_released().is_empty());
        pending.applied(3);
        let mut released: Vec<u64> = pending
            .take_released()
            .iter()
            .map(|data| data.command().unwrap().header.as_ref().unwrap().id)
            .collect();
        released.sort_unstable();
        assert_eq!(released, [1, 2]);
        assert!(
            pending.take_back(3, 2).is_none(),
            "refused by another leader"
        );
        assert!(!pending.is_empty());
        let counters = NodeCounters::default();
        counters.add_in_flight(1, proposal(3).0.encoded().len());
        drop(outcomes);
        for _ in 0..=SWEEPS_MIN {
            assert!(!pending.is_empty());
            pending.sweep(&counters);
        }
        assert!(pending.is_empty());
        assert_eq!(counters.admit(), Ok(()));
    }
}
