//! Tests of `Delivery` on an in-memory state machine. The test controls in which order the hub (the
//! task that drives `Delivery` in the server) and the clients proceed.

mod backpressure;
mod catch_up;
mod golden;
mod interleavings;
mod large;
mod read_ahead;

use super::{
    backlog::Backlog,
    delivery::{CreateRequest, Delivery, SessionKey},
    limits::Limits,
    memory::QueueMemory,
    permission::Permission,
    previous::PreviousLimits,
    response::Head,
    session::End,
    turn::{HistoryTurn, TurnLimits},
};
use crate::memory::{MemoryPool, MemoryReservation, Use};
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    task::Waker,
};
use sternpost_proto::etcdserverpb as pb;
use sternpost_raft::{FeedItem, Published};
use sternpost_storage::{
    Entry, EntryPayload, LogMark, ReadHandle, RevisionEvents, StateMachine, StorageOptions,
    testing::script::{Step, parse},
};

/// A store, a feed of its applied changes, and the `Delivery` that consumes the feed.
struct World {
    machine: StateMachine,
    reads: ReadHandle,
    index: u64,
    feed: VecDeque<Published>,
    /// The batches that the hub has taken from the feed, and has not delivered yet.
    backlog: Backlog,
    delivery: Delivery,
    /// Responses that have left the queue of a stream, and that its client has not read yet.
    in_transit: HashMap<SessionKey, VecDeque<pb::WatchResponse>>,
    previous_limits: PreviousLimits,
    memory: QueueMemory,
    /// The memory that other requests take from the pool.
    other_requests: MemoryReservation,
}

impl World {
    fn new(limits: Limits) -> Self {
        Self::with_budget(limits, 1 << 30)
    }

    fn with_budget(limits: Limits, bytes: u64) -> Self {
        let pool = MemoryPool::new(bytes);
        let memory = QueueMemory::new(&pool);
        let machine = StateMachine::in_memory();
        let reads = machine.read_handle();
        let mut delivery = Delivery::new(limits, memory.clone());
        delivery.skip_to(reads.view().revision());
        Self {
            machine,
            reads,
            index: 0,
            memory,
            other_requests: pool.account().charge(Use::Request, 0),
            feed: VecDeque::new(),
            backlog: Backlog::default(),
            delivery,
            in_transit: HashMap::new(),
            previous_limits: PreviousLimits {
                bytes: usize::MAX,
                threads: 1,
            },
        }
    }

    fn revision(&self) -> i64 {
        self.reads.view().revision()
    }

    /// Applies a batch of commands and appends it to the feed. The hub receives the batch only when
    /// the test calls `publish`.
    fn apply(&mut self, payloads: Vec<EntryPayload>) -> Vec<Arc<RevisionEvents>> {
        let entries: Vec<Entry> = payloads
            .into_iter()
            .map(|payload| {
                self.index += 1;
                Entry {
                    is_awaited: true,
                    mark: LogMark {
                        term: 1,
                        index: self.index,
                    },
                    payload,
                }
            })
            .collect();
        let batch = self
            .machine
            .apply_batch(&entries)
            .expect("the store in memory has no faults");
        let changes = batch
            .outcomes
            .iter()
            .flat_map(|applied| applied.changes.clone())
            .collect();
        let revisions: Vec<_> = batch
            .outcomes
            .into_iter()
            .filter_map(|applied| applied.events)
            .collect();
        self.feed.push_back(Published {
            sequence: self.index,
            revisions: revisions.clone(),
            changes,
            view: batch.view,
        });
        revisions
    }

    /// Applies a statement in the script language of `storage`.
    fn write(&mut self, statement: &str) -> Vec<Arc<RevisionEvents>> {
        let steps = parse(statement).unwrap_or_else(|error| panic!("{statement}: {error}"));
        let apply = |step| match step {
            Step::Apply(payloads) => self.apply(payloads),
            other => panic!("{statement}: {other:?} is not supported here"),
        };
        steps.into_iter().flat_map(apply).collect()
    }

    /// Moves batches from the feed to the backlog, and reads the previous values that watchers need.
    fn read_ahead(&mut self) {
        let next = || Some(FeedItem::Next(Arc::new(self.feed.pop_front()?)));
        self.backlog.fill(next);
        self.read_previous();
    }

    fn read_previous(&mut self) {
        let wanted = self.delivery.read_ahead_wanted(&self.backlog);
        self.backlog.read_previous(&wanted, self.previous_limits);
    }

    /// Delivers the next batch from the backlog or the feed. Returns false if there is none.
    fn publish(&mut self) -> bool {
        if self.backlog.is_empty() {
            match self.feed.pop_front() {
                Some(published) if self.delivery.try_pass(&published) => return true,
                Some(published) => self.backlog.push(FeedItem::Next(Arc::new(published))),
                None => return false,
            }
        }
        while !self.try_publish() {
            self.read_previous();
        }
        true
    }

    /// Delivers the first batch of the backlog, as far as its previous values are read.
    fn try_publish(&mut self) -> bool {
        self.backlog.deliver(|item, read_ahead| match item {
            FeedItem::Next(published) => self.delivery.publish(published, read_ahead),
            FeedItem::Lagged(_) => unreachable!("`lag` bypasses the backlog"),
        })
    }

    /// Drops everything in the feed that the hub has not received.
    fn lag(&mut self) {
        self.feed.clear();
        while self.publish() {}
        let revision = self.revision();
        self.delivery.skip_to(revision);
    }

    /// Replaces the store with a copy. This simulates a member that has missed changes and installs
    /// a snapshot.
    fn install(&mut self) {
        if self.machine.applied().is_none() {
            return;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let copy = dir.path().join("copy");
        let flusher = self.machine.flusher();
        flusher.checkpoint(&copy).expect("no faults");
        let other = StateMachine::open(&StorageOptions::at(&copy));
        self.machine.switch_to(other.expect("a whole copy"));
        self.lag();
    }

    fn create(&mut self, key: SessionKey, request: CreateRequest) -> bool {
        let revision = self.revision();
        let permission = Ok(Permission::system());
        self.delivery.create(key, permission, request, revision)
    }

    /// Reads a part of the history for the next watcher.
    fn read_history(&mut self, revisions_max: usize) -> Option<HistoryTurn> {
        if self.delivery.is_memory_exhausted() {
            return None;
        }
        let view = self.reads.view();
        self.delivery.cancel_compacted(view.compact_revision());
        let from = self.delivery.next_turn()?;
        // In production, only long stretches are skipped.
        if from % 3 == 0
            && let Some(selector) = self.delivery.may_skip(from)
        {
            let (key, range_end) = selector.span();
            let until = view.quiet_until(key, range_end, from).unwrap();
            self.delivery.skip(&selector, from..until);
        }
        let limits = TurnLimits {
            revisions: revisions_max,
            bytes: usize::MAX,
            previous: self.previous_limits,
        };
        let mut turn = HistoryTurn::read(view, from, limits).expect("not compacted");
        turn.read_previous(&self.delivery.previous_wanted(&turn));
        Some(turn)
    }

    fn serve(&mut self, turn: &HistoryTurn) {
        self.delivery
            .cancel_compacted(self.reads.view().compact_revision());
        self.delivery.catch_up(turn);
    }

    /// The next response of a stream, as a client would decode it.
    fn receive(&mut self, key: SessionKey) -> Option<Result<pb::WatchResponse, End>> {
        let in_transit = self.in_transit.entry(key).or_default();
        if in_transit.is_empty() {
            let response = match self.delivery.poll(key, Waker::noop())? {
                Ok((response, _)) => response,
                Err(end) => return Some(Err(end)),
            };
            let head = Head {
                cluster_id: 1,
                member_id: 2,
                raft_term: 3,
            };
            in_transit.extend(response.into_messages(head).expect("valid events"));
        }
        in_transit.pop_front().map(Ok)
    }

    /// Closes a stream. Its key may then be reused.
    fn close(&mut self, key: SessionKey) {
        self.in_transit.remove(&key);
        self.delivery.close(key);
    }
}
