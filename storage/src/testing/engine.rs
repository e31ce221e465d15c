//! An interface that both the model and the real store implement, so that a script can run on
//! either.

use super::{
    Model,
    audit::audit,
    auth::{self, Action, AuthSummary, Caller},
    pin::{Pin, hash_of},
    wire::{self, answer, no_fault},
};
use crate::{
    apply::{Applied, Entry},
    error::Rejection,
    event::{Event, RevisionEvents, StateChange},
    ids::{LeaseId, LogMark, MemberId},
    lease::LeaseInfo,
    read::{HashKv, RangeCursor, ReadView},
    state_machine::StateMachine,
};
use bytes::Bytes;
use std::path::PathBuf;
use std::{fmt, sync::Arc};
use sternpost_proto::{etcdserverpb as pb, internal::MemberRecord, mvccpb};

/// The revisions, the number of keys and the applied mark (the position of the last applied entry)
/// of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The current revision.
    pub revision: i64,
    /// The compact revision.
    pub compact_revision: i64,
    /// The number of live keys.
    pub keys_total: i64,
    /// The last applied entry.
    pub applied: Option<LogMark>,
}

/// A range that was read with a cursor.
#[derive(Clone, Debug, PartialEq)]
pub struct Streamed {
    /// The keys of all chunks.
    pub kvs: Vec<mvccpb::KeyValue>,
    /// Whether the limit has truncated the range.
    pub more: bool,
    /// The number of keys in the whole range.
    pub count: i64,
}

/// A store under test. A fault fails the test.
pub trait Engine {
    /// Applies entries, in one batch or in batches of the size that this engine is configured for.
    fn apply(&mut self, entries: &[Entry]) -> Vec<Applied>;
    /// Deletes at most `rows_max` obsolete rows. Returns true when none is left.
    fn compaction_step(&mut self, rows_max: usize) -> bool;
    /// Makes all applied entries durable.
    fn flush(&mut self);
    /// Simulates a crash, restarts, and applies the lost entries again.
    fn reopen(&mut self);
    /// Applies the whole log again, which must have no effect.
    fn replay(&mut self) -> Vec<Applied>;
    /// The state digest, if the engine computes one.
    fn digest(&self) -> Option<u32>;
    /// The revisions, the applied mark and the number of keys.
    fn summary(&self) -> Summary;
    /// Answers a range request, without a header.
    fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Rejection>;
    /// Reads a range with a cursor, in chunks of `keys_max`.
    fn stream(&self, request: &pb::RangeRequest, keys_max: usize) -> Result<Streamed, Rejection>;
    /// Answers a read-only transaction, without an outer header.
    fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Rejection>;
    /// The number of live keys in a range.
    fn count(&self, key: &[u8], range_end: &[u8]) -> i64;
    /// Returns up to `revisions_max` complete revisions, starting at `from`.
    fn history(&self, from: i64, revisions_max: usize) -> Result<Vec<RevisionEvents>, Rejection>;
    /// The version that an event has replaced.
    fn previous(&self, event: &Event) -> Option<mvccpb::KeyValue>;
    /// HashKV.
    fn hash_kv(&self, revision: i64) -> Result<HashKv, Rejection>;
    /// All leases.
    fn leases(&self) -> Vec<LeaseInfo>;
    /// One lease.
    fn lease(&self, id: LeaseId) -> Option<LeaseInfo>;
    /// The keys of a lease.
    fn lease_keys(&self, id: LeaseId) -> Vec<Bytes>;
    /// Active alarms.
    fn alarms(&self) -> Vec<pb::AlarmMember>;
    /// All members.
    fn members(&self) -> Vec<(MemberId, MemberRecord)>;
    /// The cluster version.
    fn cluster_version(&self) -> Option<String>;
    /// The target version of a downgrade.
    fn downgrade_target(&self) -> Option<String>;
    /// Users and roles.
    fn auth(&self) -> AuthSummary;
    /// Whether a user may perform an action.
    fn may(&self, caller: &Caller, right: &Action) -> Result<(), Rejection>;
}

impl Engine for Model {
    fn apply(&mut self, entries: &[Entry]) -> Vec<Applied> {
        entries
            .iter()
            .filter_map(|entry| Model::apply(self, entry))
            .collect()
    }
    fn compaction_step(&mut self, _rows_max: usize) -> bool {
        true
    }
    fn flush(&mut self) {}
    fn reopen(&mut self) {}
    fn replay(&mut self) -> Vec<Applied> {
        Vec::new()
    }
    fn digest(&self) -> Option<u32> {
        None
    }
    fn summary(&self) -> Summary {
        Summary {
            revision: self.revision(),
            compact_revision: self.compact_revision(),
            keys_total: self.keys_total(),
            applied: self.applied(),
        }
    }
    fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Rejection> {
        Ok(pb::RangeResponse {
            header: None,
            ..Model::range(self, request)?
        })
    }
    fn stream(&self, request: &pb::RangeRequest, _keys_max: usize) -> Result<Streamed, Rejection> {
        let pb::RangeResponse {
            kvs, more, count, ..
        } = Model::range(self, request)?;
        Ok(Streamed { kvs, more, count })
    }
    fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Rejection> {
        Model::read_txn(self, request)
    }
    fn count(&self, key: &[u8], range_end: &[u8]) -> i64 {
        Model::count(self, key, range_end)
    }
    fn history(&self, from: i64, revisions_max: usize) -> Result<Vec<RevisionEvents>, Rejection> {
        let mut history = Model::history(self, from)?;
        history.truncate(revisions_max);
        Ok(history)
    }
    fn previous(&self, event: &Event) -> Option<mvccpb::KeyValue> {
        Model::previous(self, event)
    }
    fn hash_kv(&self, revision: i64) -> Result<HashKv, Rejection> {
        Model::hash_kv(self, revision)
    }
    fn leases(&self) -> Vec<LeaseInfo> {
        Model::leases(self)
    }
    fn lease(&self, id: LeaseId) -> Option<LeaseInfo> {
        Model::leases(self).into_iter().find(|lease| lease.id == id)
    }
    fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        Model::lease_keys(self, id)
    }
    fn alarms(&self) -> Vec<pb::AlarmMember> {
        Model::alarms(self)
    }
    fn members(&self) -> Vec<(MemberId, MemberRecord)> {
        Model::members(self)
    }
    fn cluster_version(&self) -> Option<String> {
        Model::cluster_version(self).map(str::to_owned)
    }
    fn downgrade_target(&self) -> Option<String> {
        Model::downgrade_target(self).map(str::to_owned)
    }
    fn auth(&self) -> AuthSummary {
        Model::auth(self)
    }
    fn may(&self, caller: &Caller, right: &Action) -> Result<(), Rejection> {
        Model::may(self, caller, right)
    }
}

/// The real store, in memory or on RocksDB, together with the log of its entries.
pub struct Machine {
    machine: Option<StateMachine>,
    location: StoreLocation,
    chunk_max: usize,
    log: Vec<Entry>,
    outcomes: Vec<String>,
    pin: Option<Pin>,
}

/// Each time this many entries have been applied, the engine pins a new view (keeps a read snapshot
/// open), as a slow reader would.
const PIN_ENTRIES: usize = 16;

enum StoreLocation {
    Memory,
    Directory(PathBuf),
}

impl Machine {
    /// Creates an in-memory store that applies batches of at most `chunk_max` entries.
    pub fn in_memory(chunk_max: usize) -> Self {
        Self::new(StateMachine::in_memory(), StoreLocation::Memory, chunk_max)
    }

    /// Opens a RocksDB store that applies batches of at most `chunk_max` entries.
    pub fn in_directory(path: impl Into<PathBuf>, chunk_max: usize) -> Self {
        let path = path.into();
        Self::new(open(&path), StoreLocation::Directory(path), chunk_max)
    }

    fn new(machine: StateMachine, location: StoreLocation, chunk_max: usize) -> Self {
        Self {
            machine: Some(machine),
            location,
            chunk_max,
            log: Vec::new(),
            outcomes: Vec::new(),
            pin: None,
        }
    }

    fn machine(&self) -> &StateMachine {
        self.machine.as_ref().expect("closed only within reopen")
    }

    fn machine_mut(&mut self) -> &mut StateMachine {
        self.machine.as_mut().expect("closed only within reopen")
    }

    fn view(&self) -> Arc<ReadView> {
        self.machine().read_handle().view()
    }

    /// Applies entries in batches. Checks that the view of each batch corresponds to its results.
    fn feed(&mut self, entries: &[Entry]) -> Vec<Applied> {
        let mut outcomes = Vec::new();
        let chunk_max = self.chunk_max;
        for chunk in entries.chunks(chunk_max) {
            let digest = self.view().state_digest();
            let batch = no_fault(self.machine_mut().apply_batch(chunk));
            // A login is reported, but doesn't change the state.
            let is_persistent = |change: &StateChange| !matches!(change, StateChange::LoggedIn(_));
            let changes = |applied: &Applied| {
                applied.events.is_some() || applied.changes.iter().any(is_persistent)
            };
            assert_eq!(
                batch.outcomes.iter().any(changes),
                batch.view.state_digest() != digest,
                "the digest must change if and only if the state changes"
            );
            if let Some(last) = batch.outcomes.last() {
                assert_eq!(
                    batch.view.revision(),
                    last.revision,
                    "the view's revision differs from that of the last result"
                );
                assert_eq!(
                    batch.view.applied(),
                    Some(last.mark),
                    "the view's applied mark differs from that of the last result"
                );
            }
            let published = self.view();
            assert_eq!(
                published.applied(),
                batch.view.applied(),
                "the batch's view is not published"
            );
            assert_eq!(
                self.machine().applied(),
                batch.view.applied(),
                "the state machine and its view have different applied marks"
            );
            outcomes.extend(batch.outcomes);
        }
        outcomes
    }

    /// When entries are applied again after a crash, their results must be the same as before.
    fn check_replayed(&self, again: &[Applied]) {
        let again: Vec<String> = again.iter().map(|applied| format!("{applied:?}")).collect();
        let first = &self.outcomes[self.outcomes.len() - again.len()..];
        assert_eq!(first, again, "replaying the log gave different results");
    }
}

impl Engine for Machine {
    fn apply(&mut self, entries: &[Entry]) -> Vec<Applied> {
        let outcomes = self.feed(entries);
        self.log.extend_from_slice(entries);
        self.outcomes
            .extend(outcomes.iter().map(|applied| format!("{applied:?}")));
        if self.log.len() % PIN_ENTRIES < entries.len() {
            self.pin = Some(Pin::new(self.view()));
        }
        outcomes
    }
    fn compaction_step(&mut self, rows_max: usize) -> bool {
        let progress = no_fault(self.machine_mut().compaction_step(rows_max));
        // A step processes at least one event, which makes up to four rows obsolete.
        let rows_max = u64::try_from(rows_max.max(4)).expect("a 64-bit machine");
        assert!(
            progress.rows_deleted <= rows_max,
            "a compaction step deleted {} rows, but the limit is {rows_max}",
            progress.rows_deleted
        );
        assert_eq!(
            self.view().compaction_finished(),
            progress.done,
            "the view and the step disagree on whether the compaction has finished"
        );
        self.pin.iter().for_each(Pin::check);
        audit(&self.view());
        progress.done
    }
    fn flush(&mut self) {
        no_fault(self.machine().flusher().flush());
        self.pin.iter().for_each(Pin::check);
    }
    fn reopen(&mut self) {
        match &self.location {
            StoreLocation::Memory => {}
            StoreLocation::Directory(path) => {
                drop(self.pin.take());
                drop(self.machine.take());
                self.machine = Some(open(path));
            }
        }
        let again = self.replay();
        self.check_replayed(&again);
        audit(&self.view());
    }
    fn replay(&mut self) -> Vec<Applied> {
        let log = std::mem::take(&mut self.log);
        let outcomes = self.feed(&log);
        self.log = log;
        outcomes
    }
    fn digest(&self) -> Option<u32> {
        Some(self.view().state_digest())
    }
    fn summary(&self) -> Summary {
        let view = self.view();
        Summary {
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            keys_total: view.keys_total(),
            applied: view.applied(),
        }
    }
    fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Rejection> {
        let view = self.view();
        let answered = answer(view.range(request));
        wire::check_range(&view, request, &answered);
        answered
    }
    fn stream(&self, request: &pb::RangeRequest, keys_max: usize) -> Result<Streamed, Rejection> {
        let view = self.view();
        let streamed = drain(&mut answer(view.cursor(request))?, keys_max, usize::MAX);
        let in_small_chunks = drain(&mut answer(view.cursor(request))?, keys_max, 1);
        assert_eq!(
            in_small_chunks, streamed,
            "the streamed result depends on the chunk size"
        );
        Ok(streamed)
    }
    fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Rejection> {
        let view = self.view();
        let answered = answer(view.read_txn(request));
        wire::check_read_txn(&view, request, &answered);
        answered
    }
    fn count(&self, key: &[u8], range_end: &[u8]) -> i64 {
        no_fault(self.view().count(key, range_end))
    }
    fn history(&self, from: i64, revisions_max: usize) -> Result<Vec<RevisionEvents>, Rejection> {
        let view = self.view();
        let history = answer(view.history(from, revisions_max, usize::MAX))?;
        let mut short = answer(view.history(from, revisions_max, 1))?;
        if let Some(large) = short.last_mut().filter(|it| it.events.is_empty()) {
            large.events = read_in_parts(&view, large.revision)?;
        }
        assert!(
            history.starts_with(&short),
            "the history with a byte limit is not a prefix of the full history"
        );
        assert_eq!(
            short.is_empty(),
            history.is_empty(),
            "a history read with a byte limit makes no progress"
        );
        Ok(history)
    }
    fn previous(&self, event: &Event) -> Option<mvccpb::KeyValue> {
        no_fault(self.view().previous(event))
    }
    fn hash_kv(&self, revision: i64) -> Result<HashKv, Rejection> {
        let mut task = answer(self.view().hash_kv(revision))?;
        Ok(hash_of(&mut task, 3))
    }
    fn leases(&self) -> Vec<LeaseInfo> {
        no_fault(self.view().leases())
    }
    fn lease(&self, id: LeaseId) -> Option<LeaseInfo> {
        no_fault(self.view().lease(id))
    }
    fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        no_fault(self.view().lease_keys(id))
    }
    fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.view().alarms().to_vec()
    }
    fn members(&self) -> Vec<(MemberId, MemberRecord)> {
        self.view().members().to_vec()
    }
    fn cluster_version(&self) -> Option<String> {
        self.view().cluster_version().map(str::to_owned)
    }
    fn downgrade_target(&self) -> Option<String> {
        self.view().downgrade_target().map(str::to_owned)
    }
    fn auth(&self) -> AuthSummary {
        auth::summary(&self.view())
    }
    fn may(&self, caller: &Caller, right: &Action) -> Result<(), Rejection> {
        auth::authorize(&self.view(), caller, right)
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Machine with a log of {} entries", self.log.len())
    }
}

/// The events of a revision that is too large for one read, one at a time.
fn read_in_parts(view: &ReadView, revision: i64) -> Result<Vec<Event>, Rejection> {
    let mut events: Vec<Event> = Vec::new();
    loop {
        let next = events.last().map_or(0, |it| it.revision.sub + 1);
        let part = answer(view.revision_part(revision, next..=i64::MAX, 1))?;
        if part.is_empty() {
            return Ok(events);
        }
        events.extend(part);
    }
}

fn drain(cursor: &mut RangeCursor, keys_max: usize, bytes_max: usize) -> Streamed {
    let mut kvs = Vec::new();
    loop {
        let chunk = no_fault(cursor.next_chunk(keys_max, bytes_max));
        assert!(
            chunk.len() <= keys_max,
            "a chunk has {} keys, but the limit is {keys_max}",
            chunk.len()
        );
        if chunk.is_empty() {
            return Streamed {
                kvs,
                more: cursor.more(),
                count: cursor.count(),
            };
        }
        kvs.extend(chunk);
    }
}

/// Opens the store with small buffers, so that RocksDB flushes and compacts even a small store.
fn open(path: &std::path::Path) -> StateMachine {
    let options = crate::StorageOptions {
        block_cache_bytes: 1 << 20,
        write_buffer_bytes: 64 << 10,
        durability: crate::Durability::UnsafeNoFsync,
        ..crate::StorageOptions::at(path)
    };
    no_fault(StateMachine::open(&options))
}
