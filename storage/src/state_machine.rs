//! The only writer of the store.
//!
//! The apply thread of the raft crate passes committed log entries to
//! [`StateMachine::apply_batch`]. Their changes are written atomically, together with the *applied
//! mark*, the position of the last applied entry. Then a new view (a consistent snapshot of the
//! store) is published to readers. Between batches, the thread calls
//! [`StateMachine::execute_compaction`] to delete compacted rows.
//!
//! After a crash, the store is in the state of its last flush. The raft log is
//! replayed from there, and entries up to the applied mark are skipped.

use crate::{
    apply::{self, Applied, Entry},
    backend::{self, Backend, DiskUse, FlushPace, Reclaim, WriteBatch, get_owned},
    error::Fault,
    failpoint,
    ids::LogMark,
    mvcc::{
        compaction::{self, CompactionPlan, CompactionProgress},
        writer::Writer,
    },
    read::{PublishedState, ReadHandle, ReadView, StateDigest},
    schema::{Family, meta},
    snapshot::{Checkpoint, StoreSummary},
    volume::Reserve,
};
use bytes::Bytes;
use std::sync::{Arc, atomic::AtomicU64};

/// The replicated state machine. Only the apply thread uses it.
pub struct StateMachine {
    writer: Writer,
    shared: Arc<PublishedState>,
    /// Bytes written since the last measurement of `dbSize`.
    unmeasured_bytes: u64,
    /// The results of a batch that is applied in memory, but not written yet.
    incomplete_results: Vec<Applied>,
    returned: apply::SharedValues,
    /// Set after a fault, when the state in memory may contain only some of an entry's changes.
    faulted: bool,
    keeps_journal: bool,
}

/// The result of a batch of entries. Its view has already been published.
pub struct AppliedBatch {
    /// The results of the entries, in order. Entries up to the applied mark are
    /// skipped and have no result.
    pub outcomes: Vec<Applied>,
    /// The state after the batch.
    pub view: Arc<ReadView>,
}

/// Once the pending changes reach this size, they are written before the next entry is applied.
/// This limits the memory that a batch uses. The changes of a single entry are never split across
/// writes.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Once the events of a batch take this much memory, later entries omit theirs. The size of the
/// requests doesn't limit the events of deletions and of copied values.
const EVENT_BYTES_MAX: usize = 16 << 20;

/// `dbSize` is measured after this many bytes of writes, or after `dbSize / MEASURE_DIVISOR` bytes
/// if that is more. This is often enough to enforce a quota as small as a few pages, and costs no
/// noticeable CPU time.
const MEASURE_BYTES: u64 = 4 << 10;
const MEASURE_DIVISOR: u64 = 512;

impl StateMachine {
    /// Opens or creates the store. Fails if its data is damaged or has a newer format.
    pub fn open(options: &crate::options::StorageOptions) -> Result<Self, Fault> {
        let mut machine = Self::on(backend::open(options)?)?;
        machine.keeps_journal = options.keeps_journal;
        machine.restart_journal();
        Ok(machine)
    }

    /// Nothing is archived while etcd members may apply the log. Nothing would trim the journal, and
    /// its digests would differ from those in other members' snapshots.
    fn records_entries(&self) -> bool {
        self.keeps_journal && self.writer.cluster.etcd_members == crate::EtcdMembers::None
    }

    fn restart_journal(&self) {
        if self.keeps_journal {
            let applied = self.applied().filter(|_| self.records_entries());
            let base = applied.map(|_| self.shared.view().point());
            self.shared.journal.restart(base, &self.writer.cluster.auth);
        }
    }

    /// Creates an in-memory store, for simulations and for the model tests.
    #[cfg(feature = "testing")]
    pub fn in_memory() -> Self {
        Self::on(Arc::new(crate::backend::Memory::default()))
            .expect("an empty store in memory opens")
    }

    /// Opens a store on any engine.
    pub(crate) fn on(backend: Arc<dyn Backend>) -> Result<Self, Fault> {
        let mut writer = Writer::open(backend.clone())?;
        // Not for an import, whose rows can be ahead of its stored revision.
        writer.counts.loaded_at(writer.state.revision);
        let live_views = Arc::new(AtomicU64::new(0));
        let view = Arc::new(ReadView::of(&writer, &live_views));
        let shared = Arc::new(PublishedState::new(backend, view, live_views));
        let machine = Self {
            writer,
            shared,
            unmeasured_bytes: 0,
            incomplete_results: Vec::new(),
            returned: apply::SharedValues::default(),
            faulted: false,
            keeps_journal: false,
        };
        machine.record_digest();
        Ok(machine)
    }

    /// Sets the memory from which deletions are spilled to files.
    #[cfg(test)]
    pub(crate) fn spill_at(&mut self, bytes: usize) {
        self.writer.spill_bytes = bytes;
    }

    /// Returns a handle for readers, which is cheap to clone.
    pub fn read_handle(&self) -> ReadHandle {
        ReadHandle::new(self.shared.clone())
    }

    /// The last applied entry, `None` on a new store.
    pub fn applied(&self) -> Option<LogMark> {
        self.writer.state.applied
    }

    /// The current membership: an encoded `internal::StoredMembership`.
    pub fn membership(&self) -> Option<Bytes> {
        self.writer.cluster.membership.clone()
    }

    /// If this store was installed from another member's snapshot, returns the last entry of that
    /// snapshot.
    pub fn installed(&self) -> Result<Option<LogMark>, Fault> {
        get_owned(&*self.writer.backend, Family::Meta, meta::INSTALLED)?
            .map(|row| meta::decode_installed(&row))
            .transpose()
    }

    /// Returns a summary of the store. Fails if nothing has been applied yet.
    pub fn describe(&self) -> Result<StoreSummary, Fault> {
        StoreSummary::read(&*self.writer.backend)
    }

    /// Records durably that this store was installed from a snapshot.
    pub(crate) fn mark_installed(&mut self, mark: LogMark) -> Result<(), Fault> {
        let mut batch = WriteBatch::default();
        batch.put(Family::Meta, meta::INSTALLED, &meta::installed(mark));
        self.writer.backend.write(&batch)?;
        self.writer.backend.flush()
    }

    /// Copies an in-memory store to files.
    #[cfg(feature = "testing")]
    pub(crate) fn copy_to(&self, dir: &std::path::Path) -> Result<(), Fault> {
        self.writer.backend.checkpoint(dir)
    }

    /// Replaces this store with `other`, for the writer and for all existing
    /// handles and flushers. The new view is published before this returns.
    /// Views that are still in use continue to read the old store.
    pub fn switch_to(&mut self, other: Self) -> ReplacedStore {
        let wait_for_space = std::mem::replace(&mut self.writer.on_disk_full, Box::new(|_| false));
        let old = std::mem::replace(&mut self.writer, other.writer);
        // A rewrite of the old files would only delay their removal.
        old.backend.stop_compacting();
        self.writer.on_disk_full = wait_for_space;
        self.faulted = other.faulted;
        self.unmeasured_bytes = 0;
        self.incomplete_results.clear();
        self.shared.set_backend(self.writer.backend.clone());
        self.shared.digests().clear();
        self.record_digest();
        self.publish();
        self.shared.measure();
        self.restart_journal();
        ReplacedStore {
            backend: old.backend,
        }
    }

    /// Sets the function to call when the disk is full. The function waits as
    /// long as necessary, and returns whether to retry. If none is set, a full
    /// disk is a fault.
    pub fn on_disk_full(&mut self, wait: impl FnMut(&Fault) -> bool + Send + 'static) {
        self.writer.on_disk_full = Box::new(wait);
    }

    /// Applies a batch of entries. Writes their changes together with the applied mark and the
    /// state digest (a rolling checksum of all changes), then publishes one view. The result is
    /// deterministic. After a fault, the store must be reopened. The reopened store never contains
    /// a partially applied entry.
    pub fn apply_batch(&mut self, entries: &[Entry]) -> Result<AppliedBatch, Fault> {
        self.guarded(|machine| {
            let outcomes = machine.apply_in_memory(entries)?;
            if !outcomes.is_empty() {
                machine.write_out()?;
            }
            Ok(machine.applied_batch(outcomes))
        })
    }

    /// Like [`Self::apply_batch`], but never waits for the engine or for disk
    /// space. Returns `None` if it would have to wait. The caller must then
    /// complete the batch by calling [`Self::apply_batch`] with the same
    /// entries.
    ///
    /// Two kinds of batches are written in parts, and can wait nevertheless: those that change
    /// several MiB, and those with a transaction that reads at an old revision.
    pub fn try_apply_batch(&mut self, entries: &[Entry]) -> Result<Option<AppliedBatch>, Fault> {
        self.guarded(|machine| {
            let outcomes = machine.apply_in_memory(entries)?;
            if !outcomes.is_empty() && !machine.try_write_out()? {
                machine.incomplete_results = outcomes;
                return Ok(None);
            }
            Ok(Some(machine.applied_batch(outcomes)))
        })
    }

    /// Applies entries in memory. If an earlier call left the batch incomplete, the results of that
    /// call are returned too. Changes are written to the engine only when they reach
    /// `BATCH_BYTES_MAX`; the caller must write the rest.
    fn apply_in_memory(&mut self, entries: &[Entry]) -> Result<Vec<Applied>, Fault> {
        let mut outcomes = std::mem::take(&mut self.incomplete_results);
        outcomes.reserve(entries.len());
        let mut event_bytes = 0;
        for entry in entries {
            if self
                .applied()
                .is_some_and(|applied| entry.mark.index <= applied.index)
            {
                continue;
            }
            let mut applied = apply::entry(&mut self.writer, entry)?;
            if let Ok(response) = &mut applied.response {
                self.returned.share(response);
            }
            if event_bytes >= EVENT_BYTES_MAX {
                applied.omit_events();
            }
            event_bytes += applied.events.as_ref().map_or(0, |it| it.bytes());
            outcomes.push(applied);
            self.writer.state.applied = Some(entry.mark);
            self.record_digest();
            if let Some(applied) = outcomes.last().filter(|_| self.records_entries()) {
                let Writer { state, cluster, .. } = &self.writer;
                self.shared.journal.record(applied, state.digest, cluster);
            }
            if self.writer.has_spilled() {
                self.write_out()?;
                self.shared.measure();
            } else if self.writer.overlay.changes().bytes() >= BATCH_BYTES_MAX {
                self.write_out()?;
            }
        }
        self.returned.end_batch();
        Ok(outcomes)
    }

    /// Stores the digest after the last entry, for comparison with other members.
    fn record_digest(&self) {
        if let Some(mark) = self.writer.state.applied {
            self.shared.digests().record(StateDigest {
                index: mark.index,
                digest: self.writer.state.digest,
            });
        }
    }

    /// Publishes a new view if any entry was applied.
    fn applied_batch(&mut self, outcomes: Vec<Applied>) -> AppliedBatch {
        let before = self.shared.view();
        if outcomes.is_empty() {
            return AppliedBatch {
                outcomes,
                view: before,
            };
        }
        self.assert_continues(&before, &outcomes);
        drop(before);
        let view = self.publish();
        AppliedBatch { outcomes, view }
    }

    /// Checks the state after a batch against the last published one, before any reader sees it.
    fn assert_continues(&self, before: &ReadView, outcomes: &[Applied]) {
        let state = &self.writer.state;
        let index = |mark: Option<LogMark>| mark.map(|it| it.index);
        assert!(
            index(state.applied) > index(before.applied()),
            "each entry is applied once"
        );
        assert!(
            state.revision >= before.revision(),
            "the revision never falls"
        );
        assert!(
            state.compact_revision >= before.compact_revision(),
            "a compaction is never undone"
        );
        assert!(
            state.compact_revision <= state.revision.max(before.compact_revision()),
            "only the past is compacted"
        );
        let first_events = outcomes.iter().find_map(|it| it.events.as_ref());
        assert!(
            first_events.is_none_or(|it| it.revision > before.revision()),
            "a published revision gets no further events"
        );
    }

    /// Plans and executes a step that deletes up to `rows_max` rows. A `rows_max` below four is
    /// raised to four, because one event can make four rows obsolete.
    pub fn compaction_step(&mut self, rows_max: usize) -> Result<CompactionProgress, Fault> {
        let Writer { backend, state, .. } = &self.writer;
        let plan = compaction::plan(&**backend, state, rows_max)?;
        self.execute_compaction(plan)
    }

    /// Deletes the obsolete rows that [`ReadView::plan_compaction`] has found, and publishes a view.
    /// Call this between batches until the result says `done`.
    ///
    /// If [`Self::try_apply_batch`] has left a batch incomplete, this step also writes that batch's
    /// changes. They aren't published until the batch is complete and its results are returned.
    pub fn execute_compaction(
        &mut self,
        plan: CompactionPlan,
    ) -> Result<CompactionProgress, Fault> {
        self.guarded(|machine| {
            let before = machine.writer.state;
            let progress = compaction::execute(&mut machine.writer, plan)?;
            // Don't publish a view while a batch is incomplete. The view would reveal that batch's
            // changes before its events are delivered.
            if machine.writer.state != before && machine.incomplete_results.is_empty() {
                machine.publish();
            }
            Ok(progress)
        })
    }

    /// Rejects all calls after a fault, because the state in memory may differ from the state on
    /// disk.
    fn guarded<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T, Fault>) -> Result<T, Fault> {
        if self.faulted {
            return Err(Fault::Backend(
                "the store must be reopened after an earlier failure".to_owned(),
            ));
        }
        let result = run(self);
        self.faulted = result.is_err();
        result
    }

    /// Returns a handle for the housekeeping thread, which flushes while the writer continues.
    pub fn flusher(&self) -> Flusher {
        Flusher {
            shared: self.shared.clone(),
        }
    }

    fn write_out(&mut self) -> Result<(), Fault> {
        self.unmeasured_bytes += self.writer.overlay.changes().bytes() as u64;
        self.writer.write_out()
    }

    fn try_write_out(&mut self) -> Result<bool, Fault> {
        let bytes = self.writer.overlay.changes().bytes() as u64;
        let is_written = self.writer.try_write_out()?;
        self.unmeasured_bytes += u64::from(is_written) * bytes;
        Ok(is_written)
    }

    /// Publishes the current state. Called after every write, because the previous view holds an
    /// engine snapshot that keeps obsolete rows alive.
    fn publish(&mut self) -> Arc<ReadView> {
        let view = Arc::new(ReadView::of(&self.writer, self.shared.live_views()));
        if self.keeps_journal && view.compact_revision() > self.shared.view().compact_revision() {
            self.shared.journal.hold(&view);
        }
        self.shared.publish(view.clone());
        if self.unmeasured_bytes >= MEASURE_BYTES.max(self.shared.db_bytes() / MEASURE_DIVISOR) {
            self.unmeasured_bytes = 0;
            self.shared.measure();
        }
        view
    }
}

/// A store of at most this size is rewritten at full pace if a client waits. The disk is then busy
/// for a second or two, and scripts wait no longer than for etcd.
const UNPACED_BYTES_MAX: u64 = 512 << 20;

/// Flushes and compacts the files while the writer continues. Used by the housekeeping thread.
#[derive(Clone)]
pub struct Flusher {
    shared: Arc<PublishedState>,
}

impl Flusher {
    /// Flushes all memtables. On return, everything that was applied before the call is durable. To
    /// know which entries that covers, read the applied mark before the call.
    pub fn flush(&self) -> Result<(), Fault> {
        self.flush_at(FlushPace::Full)
    }

    /// Like [`Self::flush`], at the given pace.
    pub fn flush_at(&self, pace: FlushPace) -> Result<(), Fault> {
        failpoint!("stateBeforeFlush", Fault::Backend);
        self.shared.backend().flush_at(pace)?;
        failpoint!("stateAfterFlush");
        self.shared.measure();
        Ok(())
    }

    /// Tells the store whether a compaction is about to delete many more rows, so that it rewrites
    /// their files only once. Must be called again after each flush.
    pub fn defer_rewrites(&self, is_wanted: bool) -> Result<(), Fault> {
        self.shared.backend().defer_rewrites(is_wanted)
    }

    /// Rewrites files to reclaim the space of all deleted rows. Reads and writes
    /// continue. Should be called after the MVCC compaction has finished and
    /// old views have been dropped.
    pub fn defragment(&self) -> Result<(), Fault> {
        failpoint!("defragBeforeCopy", Fault::Backend);
        self.drop_garbage(0, self.pace_for_callers())?;
        failpoint!("defragAfterCopy");
        self.shared.forget_peak();
        Ok(())
    }

    /// The pace of a rewrite that a client waits for.
    pub fn pace_for_callers(&self) -> FlushPace {
        if self.shared.db_bytes() <= UNPACED_BYTES_MAX {
            FlushPace::Full
        } else {
            FlushPace::Routine
        }
    }

    /// Does the work of [`Self::defragment`], but may leave this much garbage in blob files.
    pub fn drop_garbage(&self, tolerated_bytes: u64, pace: FlushPace) -> Result<(), Fault> {
        self.reclaim(Reclaim::Garbage { tolerated_bytes }, pace)
    }

    /// Rewrites the tables of the history that have flushed deletions. That makes `dbSize` exact,
    /// although blob files keep the deleted values as garbage.
    pub fn drop_deleted_history(&self, pace: FlushPace) -> Result<(), Fault> {
        self.reclaim(Reclaim::History, pace)
    }

    fn reclaim(&self, goal: Reclaim, pace: FlushPace) -> Result<(), Fault> {
        let result = self.shared.backend().reclaim(goal, pace);
        self.shared.measure();
        result
    }

    /// Measures the files and their volume. `None` if there are none.
    pub fn disk_use(&self) -> Result<Option<(DiskUse, Reserve)>, Fault> {
        self.shared.backend().disk_use()
    }

    /// Cancels all file rewrites and rejects new ones. Called before the store is closed.
    pub fn stop_compacting(&self) {
        self.shared.backend().stop_compacting();
    }

    /// Creates an independent copy of the store in `dir`, which must not exist.
    /// It contains everything that was applied before the call, and possibly
    /// later entries; the result describes its state and its files.
    ///
    /// The copy shares its files with this store, so it takes space only for
    /// data that this store deletes later. Nothing is synced. After a fault,
    /// `dir` may be incomplete.
    pub fn checkpoint(&self, dir: &std::path::Path) -> Result<Checkpoint, Fault> {
        self.shared.backend().checkpoint(dir)?;
        self.shared.measure();
        Checkpoint::read(dir)
    }

    /// Bytes that are applied but not flushed yet.
    pub fn unflushed_bytes(&self) -> u64 {
        self.shared.backend().unflushed_bytes()
    }

    /// Whether a memtable is nearly full. The store flushes a full one on its own, at full pace.
    pub fn is_nearly_full(&self) -> bool {
        self.shared.backend().is_nearly_full()
    }

    /// Roughly how many dead rows reads have passed that a flush would drop.
    pub fn skipped_rows(&self) -> u64 {
        self.shared.backend().skipped_rows()
    }

    /// Whether the engine delays or blocks writes.
    pub fn write_stalled(&self) -> bool {
        self.shared.backend().write_stalled()
    }
}

/// The store that [`StateMachine::switch_to`] has replaced. Dropping this value
/// closes the store, unless a view still reads from it. Closing may take a
/// while.
pub struct ReplacedStore {
    backend: Arc<dyn Backend>,
}

impl ReplacedStore {
    /// Whether a view or a running flush still uses the store. Once this returns false, it stays
    /// false. The caller can then drop the `ReplacedStore` and delete the files.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.backend) > 1 || self.backend.snapshots_held() > 0
    }
}

#[cfg(test)]
mod tests;
