//! Applies a chunk (a batch of committed entries) and publishes the result.
//!
//! Each chunk goes through these steps in order: the store writes it and publishes a new view for
//! readers, the change feed gets the watch events, the applied position advances, and the proposals
//! are answered. So an entry's changes are readable by the time any component reports the entry as
//! applied.

use super::{feed::Feed, housekeeper_signal::HousekeeperSignal, views::Views};
use crate::{
    proposals::{Answer, CompletionChannels, Forwarded, Wakeups},
    state::{Position, Positions, Snapshots},
    status::{FaultReporter, NodeCounters, PanicGuard},
    types::{
        Entry, EntryPayload, Observer as _, ProposeError, StoredMembership, codec,
        etcd_change::settled,
    },
};
use prost::Message as _;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_proto::internal::command::Verb;
use sternpost_storage::{
    Applied, AppliedBatch, CompactionPlan, CompactionProgress, Entry as StoredEntry,
    EntryPayload as StoredPayload, Fault, LogMark, ROWS_PER_VERSION, ReadHandle, StateChange,
    StateMachine, StorageOptions, failpoint,
};

/// The result of a compaction step.
pub(crate) struct CompactionResult {
    pub(crate) progress: CompactionProgress,
    /// How long the step took.
    pub(crate) took: Duration,
    /// Once `progress` reports that the compaction is done, all rows that a compaction at this
    /// revision makes obsolete have been removed.
    pub(crate) compact_revision: i64,
}

/// The state machine, and the components that receive its changes. Only the thread that has locked
/// the worker writes to the store.
pub(crate) struct ApplyWorker {
    pub(crate) machine: StateMachine,
    pub(crate) reads: ReadHandle,
    pub(crate) feed: Feed,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) positions: Arc<Positions>,
    pub(crate) completions: Arc<CompletionChannels>,
    pub(crate) pending: Arc<Forwarded>,
    pub(crate) housekeeper_signal: HousekeeperSignal,
    pub(crate) faults: FaultReporter,
    pub(crate) views: Views,
    pub(crate) snapshots: Arc<Snapshots>,
    /// The options and the path of the store. An installed snapshot is opened with the same
    /// options.
    pub(crate) storage: StorageOptions,
}

impl ApplyWorker {
    /// Applies a chunk and publishes the result. Returns false, and acknowledges nothing, if this
    /// call or any other part of the node has raised a fault.
    pub(super) fn apply(&mut self, entries: &[Entry], bytes: usize) -> bool {
        let done = self.run(entries, bytes, |machine, stored| {
            machine.apply_batch(stored).map(Some)
        });
        done.unwrap_or(false)
    }

    /// Like `ApplyWorker::apply`, but uses the given function to apply the chunk. Returns `None` if
    /// that function leaves the chunk unapplied, which it signals with `Ok(None)`.
    pub(super) fn run(
        &mut self,
        entries: &[Entry],
        bytes: usize,
        apply: impl FnOnce(&mut StateMachine, &[StoredEntry]) -> Result<Option<AppliedBatch>, Fault>,
    ) -> Option<bool> {
        let (started, faults) = (Instant::now(), self.faults.clone());
        let _guard = PanicGuard(&faults, "state machine");
        assert!(
            entries.is_sorted_by(|one, next| one.log_id.index + 1 == next.log_id.index),
            "a chunk has no gaps"
        );
        if let (Some(applied), Some(first)) = (self.machine.applied(), entries.first()) {
            assert!(
                first.log_id.index <= applied.index + 1,
                "no entry is skipped between chunks: {} follows {applied:?}",
                first.log_id
            );
        }
        let stored: Result<Vec<_>, _> = entries
            .iter()
            .map(|it| stored_entry(it, &self.pending))
            .collect();
        let applied = stored.and_then(|stored| Ok((apply(&mut self.machine, &stored)?, stored)));
        let (batch, stored) = match applied {
            Ok((batch, stored)) => (batch?, stored),
            Err(fault) => {
                self.faults.raise(&fault.to_string());
                return Some(false);
            }
        };
        if self.counters.has_failed() {
            return Some(false);
        }
        assert!(
            batch.view.applied().map(|mark| mark.index) >= entries.last().map(|it| it.log_id.index),
            "the view contains the entries that are about to be answered"
        );
        let readers = self.announce(&stored, &batch);
        let took = started.elapsed();
        self.faults.chunk_applied(&stored, &batch.outcomes, took);
        failpoint!("applyBeforeAnswer");
        self.answer(entries, batch.outcomes, readers);
        for entry in entries {
            if let EntryPayload::Normal(data) = &entry.payload {
                data.drop_decoded();
            }
        }
        self.housekeeper_signal
            .applied(entries.len() as u64, bytes as u64);
        Some(true)
    }

    /// Publishes the events first, and then the applied position. So once a read has waited for a
    /// position, the watch events up to that position are already on the feed. Returns the feed's
    /// readers, which still have to be woken.
    fn announce(&mut self, entries: &[StoredEntry], batch: &AppliedBatch) -> Wakeups {
        let revisions: Vec<_> = batch
            .outcomes
            .iter()
            .filter_map(|outcome| outcome.events.clone())
            .collect();
        assert!(
            revisions.is_sorted_by(|one, next| one.revision < next.revision),
            "events are published in order, and once"
        );
        assert!(
            revisions
                .last()
                .is_none_or(|it| it.revision <= batch.view.revision()),
            "the view contains the events"
        );
        let changes: Vec<StateChange> = batch
            .outcomes
            .iter()
            .flat_map(|outcome| outcome.changes.iter().copied())
            .collect();
        if changes
            .iter()
            .any(|change| matches!(change, StateChange::Compacted(_)))
        {
            self.housekeeper_signal.compacted();
        }
        self.views.note(&batch.view);
        for change in &changes {
            if let StateChange::LoggedIn(index) = change {
                self.notify_login(entries, *index);
            }
        }
        // After a jump, watchers continue from the history, and so learn whether that is compacted.
        let has_all_events = batch.outcomes.iter().all(|it| it.omitted_events == 0)
            && !changes
                .iter()
                .any(|it| matches!(it, StateChange::Raised(_)));
        let revisions = has_all_events.then_some(revisions);
        let readers = self.feed.publish(revisions, changes, batch.view.clone());
        let Some(last) = entries.last() else {
            return readers;
        };
        let mut applied = self.positions.applied.lock();
        if applied.mark < Some(last.mark) {
            let membership = entries.iter().rev().find_map(|entry| match &entry.payload {
                StoredPayload::Membership(bytes) => Some(bytes.clone()),
                _ => None,
            });
            let membership = membership.or_else(|| applied.membership.take());
            *applied = Position {
                mark: Some(last.mark),
                membership,
            };
        }
        drop(applied);
        self.counters.set_applied(last.mark.index);
        readers
    }

    fn notify_login(&self, entries: &[StoredEntry], index: u64) {
        let at = entries.binary_search_by_key(&index, |entry| entry.mark.index);
        if let Ok(at) = at
            && let StoredPayload::Command(command) = &entries[at].payload
            && let Some(Verb::Login(login)) = &command.verb
        {
            self.feed.logged_in(index, login);
        }
    }

    /// Answers the requests that wait for these entries, with one message for each request thread.
    /// That message also wakes the thread's reader of the feed.
    fn answer(&self, entries: &[Entry], outcomes: Vec<Applied>, mut readers: Wakeups) {
        let mut threads: Vec<(usize, Vec<Answer>)> = Vec::new();
        let (mut answered, mut bytes) = (0, 0);
        let mut outcomes = outcomes.into_iter().peekable();
        for entry in entries {
            // Entries that had been applied before have no outcome, and no request waits for them.
            let Some(outcome) =
                outcomes.next_if(|outcome| outcome.mark.index == entry.log_id.index)
            else {
                continue;
            };
            let EntryPayload::Normal(data) = &entry.payload else {
                continue;
            };
            let own = data.take_reply().map(|reply| (reply, data.encoded().len()));
            let Some((reply, size)) = own.or_else(|| self.pending.answered(data, &outcome)) else {
                continue;
            };
            answered += 1;
            bytes += size;
            let answer = match outcome.response {
                Ok(_) => Ok(outcome),
                Err(rejection) => Err(ProposeError::Rejected(rejection)),
            };
            let of_thread = match threads
                .iter()
                .position(|(thread, _)| *thread == reply.thread)
            {
                Some(position) => position,
                None => {
                    threads.push((reply.thread, Vec::with_capacity(entries.len())));
                    threads.len() - 1
                }
            };
            threads[of_thread].1.push((reply.sender, answer));
        }
        if let Some(last) = entries.last() {
            self.pending.applied(last.log_id.leader_id.term);
        }
        self.counters.remove_in_flight(answered, bytes);
        for (thread, answers) in threads {
            self.completions.answer(thread, answers, &mut readers);
        }
    }

    /// Runs one compaction step, which removes the rows of `plan`; `None` after a fault.
    pub(super) fn compaction_step(&mut self, plan: CompactionPlan) -> Option<CompactionResult> {
        let started = Instant::now();
        let progress = match self.machine.execute_compaction(plan) {
            Ok(progress) => progress,
            Err(fault) => {
                self.faults.raise(&fault.to_string());
                return None;
            }
        };
        let view = self.reads.view();
        let compact_revision = view.compact_revision();
        self.views.note(&view);
        self.feed.refresh(view);
        let took = started.elapsed();
        if progress.rows_deleted > 0 {
            let versions = progress.rows_deleted / ROWS_PER_VERSION as u64;
            self.faults.versions_removed(versions, took);
        }
        Some(CompactionResult {
            progress,
            took,
            compact_revision,
        })
    }
}

/// Converts an entry for the store, which builds a response only if a caller waits for it.
fn stored_entry(entry: &Entry, pending: &Forwarded) -> Result<StoredEntry, Fault> {
    let mut stored = unawaited_entry(entry)?;
    // A caller that has left has released the memory for its response, so none may be built.
    stored.is_awaited = match &entry.payload {
        EntryPayload::Normal(data) if data.is_awaited() => !data.is_abandoned(),
        EntryPayload::Normal(data) => pending.is_awaited(data),
        _ => false,
    };
    Ok(stored)
}

/// Converts an entry to the type that the store applies.
pub(crate) fn unawaited_entry(entry: &Entry) -> Result<StoredEntry, Fault> {
    let mark = LogMark {
        term: entry.log_id.committed_leader_id().term,
        index: entry.log_id.index,
    };
    let stored = |membership| {
        let stored = StoredMembership::new(Some(entry.log_id), membership);
        let message = codec::stored_membership_to_message(&stored);
        StoredPayload::Membership(message.encode_to_vec().into())
    };
    let payload = match &entry.payload {
        EntryPayload::Blank => StoredPayload::Blank,
        EntryPayload::TermStart(id) => StoredPayload::TermStart(*id),
        EntryPayload::Normal(data) => match data.command() {
            Ok(command) => StoredPayload::Command(command),
            Err(error) => {
                return Err(Fault::Entry {
                    index: mark.index,
                    detail: error.to_string(),
                });
            }
        },
        EntryPayload::Membership(membership) => stored(membership.clone()),
        EntryPayload::EtcdChange(change) => stored(settled(&change.membership)),
    };
    Ok(StoredEntry {
        mark,
        payload,
        is_awaited: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Data, Reply, log_id};
    use sternpost_proto::internal::Command;
    use tokio::sync::oneshot;

    #[test]
    fn no_values_are_loaded_for_a_caller_that_has_left() {
        let (sender, caller) = oneshot::channel();
        let own = Data::propose(Command::default()).unwrap();
        own.answer_to(Reply {
            thread: 0,
            sender,
            _guard: None,
        });
        let pending = Forwarded::new(5);
        pending.register(&own, 1).unwrap();
        let forwarded = Data::from_encoded(pending.fenced(&own, 1));
        let is_awaited = |data: &Data| {
            let entry = Entry {
                log_id: log_id(1, 1),
                payload: EntryPayload::Normal(data.clone()),
            };
            stored_entry(&entry, &pending).unwrap().is_awaited
        };
        assert_eq!([&own, &forwarded].map(is_awaited), [true; 2]);
        drop(caller);
        assert_eq!([&own, &forwarded].map(is_awaited), [false; 2]);
    }
}
