//! The background thread of a member. It flushes the store, so that a restart has few entries to
//! replay and the log can be purged. It also paces the removal of dead rows (rows that a compaction
//! has made obsolete), and returns freed space to the file system.
//!
//! The applied position is read before each flush, and the log is purged up to that position only
//! after the flush has completed. So any change that the store loses in a crash is still in the
//! log.

use super::{
    compaction_pace::{CompactionPace, StepCost},
    purger::Purger,
    retention::flush_entries,
};
use crate::{
    apply::{Feed, HousekeeperSignal, HousekeeperWakeups, JobSender, OldView},
    state::{Positions, Snapshots},
    status::{FULL_DISK_RETRY, FaultReporter, NodeCounters},
    types::Observer as _,
};
use std::{
    io,
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, sync_channel},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use sternpost_storage::{Fault, FlushPace, Flusher, ReadHandle};
use tokio::sync::{mpsc, oneshot, watch};

/// The memtable size that triggers a flush.
const FLUSH_MEMTABLE_BYTES: u64 = 16 << 20;

/// The amount of unflushed log that triggers a flush. If only the number of entries were limited,
/// large transactions would make the replay after a restart many times longer.
const FLUSH_LOG_BYTES: u64 = 32 << 20;

/// Reads that skip many tombstones trigger a flush only if this much time has passed since the last
/// flush.
const TOMBSTONE_FLUSH_INTERVAL: Duration = Duration::from_secs(5);

/// How often an idle housekeeper checks whether the storage engine is stalling writes. While
/// entries are being applied, it checks on every wake-up.
const IDLE_TICK: Duration = Duration::from_secs(1);

/// How long after a failed rewrite of the files the housekeeper may begin one by itself.
const REWRITE_RETRY: Duration = Duration::from_secs(10);

/// How long a defragmentation waits for readers of older views (point-in-time snapshots) of the
/// store. If a read takes longer, the rows that it pins keep their space until the next
/// defragmentation.
const OLD_VIEWS_WAIT: Duration = Duration::from_secs(10);

/// How long a defragmentation lets readers of the change feed, such as watches, hold an older view.
const FEED_READERS_WAIT: Duration = Duration::from_millis(500);

/// How long a defragmentation waits for compacted rows to be archived.
const ARCHIVE_WAIT: Duration = Duration::from_secs(2);

/// How often the housekeeper checks whether the older views are released.
const OLD_VIEWS_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A compaction that doesn't fit into one step of this many rows begins with a flush. Otherwise the
/// newest rows of the history would share a file with the tombstones of the oldest, and RocksDB
/// would rewrite all files in between, although most of their rows are about to be deleted. It also
/// ends with a flush, so that the space is freed without waiting for further writes. Between the two,
/// the store defers its rewrites of the history.
const LARGE_COMPACTION_ROWS: usize = 10_000;

/// The capacity of the queue of defragmentation requests. Further callers wait for a free slot.
pub(crate) const DEFRAGMENT_WAITERS_MAX: usize = 64;

/// When to flush, and how fast to remove compacted rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) snapshot_entries: u64,
    pub(crate) compaction_batch: usize,
    pub(crate) compaction_sleep: Duration,
}

/// Receives the result of a defragmentation.
pub(crate) type DefragmentWaiter = oneshot::Sender<Result<(), Fault>>;

/// The handles and settings of the housekeeper.
pub(crate) struct Housekeeper {
    pub(crate) rules: Rules,
    pub(crate) flusher: Flusher,
    pub(crate) reads: ReadHandle,
    pub(crate) feed: Feed,
    pub(crate) worker: JobSender,
    pub(crate) positions: Arc<Positions>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) purger: Purger,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) faults: FaultReporter,
    pub(crate) defragments: mpsc::Receiver<DefragmentWaiter>,
    /// The compact revision up to which all dead rows are removed.
    pub(crate) removed_up_to: watch::Sender<i64>,
    pub(crate) housekeeper_signal: HousekeeperSignal,
    pub(crate) wakes: HousekeeperWakeups,
}

impl Housekeeper {
    /// Starts the thread.
    pub(crate) fn start(self) -> io::Result<JoinHandle<()>> {
        std::thread::Builder::new()
            .name("housekeeper".into())
            .spawn(move || {
                let _guard = self.faults.guard("housekeeper");
                let faults = self.faults.clone();
                if let Err(fault) = self.into_loop().run() {
                    faults.raise(&fault.to_string());
                }
            })
    }

    /// Creates the state of the thread's loop.
    pub(crate) fn into_loop(self) -> HousekeeperLoop {
        HousekeeperLoop {
            compaction: CompactionPace::new(
                self.rules.compaction_batch,
                self.rules.compaction_sleep,
            ),
            flush_retry: None,
            blob_check: Some(Instant::now()),
            flushed_at: None,
            flush_wanted: false,
            is_compaction_large: false,
            defragmenting: None,
            housekeeper: self,
        }
    }
}

/// A defragmentation in progress, and the callers that wait for it.
struct Defragmenting {
    begun: Instant,
    /// The thread that rewrites the files. It sends the result before it wakes the housekeeper.
    thread: JoinHandle<()>,
    result: Receiver<Result<(), Fault>>,
    waiters: Vec<DefragmentWaiter>,
}

pub(crate) struct HousekeeperLoop {
    housekeeper: Housekeeper,
    compaction: CompactionPace,
    /// When to repeat a flush that has failed because the disk was full.
    flush_retry: Option<Instant>,
    /// When to check whether the blob files need a rewrite. Their garbage shows only some time after a
    /// flush. `None` from a rewrite until the next flush, so that one without effect isn't repeated.
    blob_check: Option<Instant>,
    /// When the last flush began.
    flushed_at: Option<Instant>,
    /// Whether a large compaction is about to begin or has ended; see `LARGE_COMPACTION_ROWS`.
    flush_wanted: bool,
    is_compaction_large: bool,
    defragmenting: Option<Defragmenting>,
}

impl HousekeeperLoop {
    fn run(mut self) -> Result<(), Fault> {
        // Continue a compaction that a stop or a crash has interrupted.
        self.compaction.wanted_since =
            (!self.housekeeper.reads.view().compaction_finished()).then(Instant::now);
        while !self.is_ending() {
            self.housekeeper
                .counters
                .set_stalled(self.housekeeper.flusher.write_stalled());
            self.notice_compaction()?;
            self.flush_if_due()?;
            self.housekeeper.purger.check();
            if self.compaction_is_due() {
                self.run_compaction_step()?;
            }
            self.defragment()?;
            self.clean_up();
            self.pause();
        }
        self.finish_defragmenting(true);
        Ok(())
    }

    /// Checks once whether to flush and to purge, on the caller's thread.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn turn(&mut self) -> Result<(), Fault> {
        self.flush_if_due()?;
        self.housekeeper.purger.check();
        Ok(())
    }

    /// Cleans up after the installation of a snapshot.
    fn clean_up(&self) {
        self.housekeeper.snapshots.clean_up();
        if self.housekeeper.snapshots.take_installed() {
            // Reset the progress of compaction, because the installed state may contain dead rows.
            // -1 means unknown, until a view of that state has been checked.
            self.housekeeper.removed_up_to.send_replace(-1);
        }
    }

    /// Sleeps until a wake-up, or until the next compaction step is due.
    fn pause(&self) {
        let pause = match self.compaction.wanted_since {
            Some(_) => self
                .compaction
                .due
                .saturating_duration_since(Instant::now()),
            None => IDLE_TICK,
        };
        if !pause.is_zero() {
            self.housekeeper.wakes.sleep(pause);
        }
    }

    fn flush_if_due(&mut self) -> Result<(), Fault> {
        if !self.flush_is_due() {
            return Ok(());
        }
        // The steps of a compaction run on this thread, so they wait for the flush.
        let is_urgent =
            self.compaction.wanted_since.is_some() || self.housekeeper.purger.log.is_low_on_space();
        let pace = match is_urgent {
            true => FlushPace::Full,
            false => FlushPace::Routine,
        };
        match self.flush(pace) {
            Err(full @ Fault::DiskFull(_)) => {
                tracing::warn!(error = %full, "state directory: no space left on device; trying to flush again each second");
                Ok(())
            }
            result => result,
        }
    }

    fn flush_is_due(&self) -> bool {
        if let Some(retry) = self.flush_retry {
            return retry <= Instant::now();
        }
        let (entries, bytes) = self.housekeeper.wakes.unflushed();
        self.flush_wanted
            || entries >= flush_entries(self.housekeeper.rules.snapshot_entries)
            || bytes >= FLUSH_LOG_BYTES
            || self.housekeeper.flusher.unflushed_bytes() >= FLUSH_MEMTABLE_BYTES
            || self.tombstones_slow_down_reads()
            || entries > 0 && self.log_needs_space()
    }

    /// Whether the disk has no space for the log, and a flush would allow a purge.
    fn log_needs_space(&self) -> bool {
        let is_recent = |flushed: Instant| flushed.elapsed() < FULL_DISK_RETRY;
        self.housekeeper.purger.log.is_low_on_space() && !self.flushed_at.is_some_and(is_recent)
    }

    /// Whether a flush is due because reads have to skip tombstones. A flush is the first step in
    /// removing the tombstones.
    fn tombstones_slow_down_reads(&self) -> bool {
        self.housekeeper.wakes.tombstones_were_hit()
            && self.housekeeper.flusher.unflushed_bytes() > 0
            && self
                .flushed_at
                .is_none_or(|flushed| flushed.elapsed() >= TOMBSTONE_FLUSH_INTERVAL)
    }

    /// Flushes the store, so that the log can be purged up to that point. If the disk is full, the
    /// flush is repeated later.
    fn flush(&mut self, pace: FlushPace) -> Result<(), Fault> {
        let started = Instant::now();
        self.flushed_at = Some(started);
        self.flush_wanted = false;
        self.housekeeper.wakes.begin_flush();
        // Read the position first: the flush covers it, and maybe more.
        let applied = self.housekeeper.positions.applied.lock().clone();
        let flushed = self.housekeeper.flusher.flush_at(pace);
        let must_retry = matches!(flushed, Err(Fault::DiskFull(_)));
        self.flush_retry = must_retry.then(|| Instant::now() + FULL_DISK_RETRY);
        flushed?;
        let flusher = &self.housekeeper.flusher;
        flusher.defer_rewrites(self.is_compaction_large);
        self.housekeeper.faults.state_flushed(started.elapsed());
        self.blob_check.get_or_insert(started);
        let mut flushed = self.housekeeper.positions.flushed.lock();
        // A snapshot with a later position may have been installed meanwhile.
        if flushed.mark < applied.mark {
            *flushed = applied;
        }
        Ok(())
    }

    /// Schedules the removal of dead rows if a client has requested a compaction.
    fn notice_compaction(&mut self) -> Result<(), Fault> {
        let is_wanted = self.housekeeper.wakes.take_compaction_wanted();
        if is_wanted && self.compaction.wanted_since.is_none() {
            self.compaction.wanted_since = Some(Instant::now());
            let view = self.housekeeper.reads.view();
            self.is_compaction_large = !view.plan_compaction(LARGE_COMPACTION_ROWS)?.is_last();
            self.flush_wanted |= self.is_compaction_large;
        }
        Ok(())
    }

    fn compaction_is_due(&self) -> bool {
        self.compaction.wanted_since.is_some() && self.compaction.due <= Instant::now()
    }

    /// Runs one compaction step. This thread finds the dead rows, so that no write waits while the
    /// history is read. The apply thread only deletes them.
    fn run_compaction_step(&mut self) -> Result<(), Fault> {
        let since = *self
            .compaction
            .wanted_since
            .get_or_insert_with(Instant::now);
        let (begun, view) = (Instant::now(), self.housekeeper.reads.view());
        let plan = view.plan_compaction(self.compaction.rows)?;
        let reading = begun.elapsed();
        drop(view);
        let Some(step) = self.housekeeper.worker.compaction_step(plan) else {
            return Ok(());
        };
        let cost = StepCost {
            reading,
            deleting: step.took,
            rows_deleted: step.progress.rows_deleted,
        };
        let is_stalled = self.housekeeper.counters.is_stalled();
        self.compaction.pace(cost, is_stalled);
        if !step.progress.done {
            return Ok(());
        }
        self.housekeeper
            .removed_up_to
            .send_replace(step.compact_revision);
        if self.housekeeper.reads.view().compaction_finished() {
            self.compaction.wanted_since = None;
            self.housekeeper.faults.compaction_finished(since.elapsed());
            // Publish a new view, because readers of the feed still hold views from before the
            // removal.
            self.housekeeper.worker.publish_view();
            if std::mem::take(&mut self.is_compaction_large) {
                self.flush_wanted = true;
                self.housekeeper.housekeeper_signal.wake();
            }
        }
        Ok(())
    }

    /// Starts and completes defragmentations, one at a time. A separate thread rewrites the files,
    /// while the housekeeper continues to flush and purge.
    fn defragment(&mut self) -> Result<(), Fault> {
        self.finish_defragmenting(false);
        if self.defragmenting.is_some() {
            return Ok(());
        }
        let mut waiters = Vec::new();
        while let Ok(waiter) = self.housekeeper.defragments.try_recv() {
            waiters.push(waiter);
        }
        if waiters.is_empty() {
            if self.blob_gc_is_due()? {
                self.rewrite(Instant::now(), waiters, Flusher::compact_values);
            }
            return Ok(());
        }
        let begun = Instant::now();
        self.finish_compaction()?;
        self.drop_old_views()?;
        match self.flush(FlushPace::Full) {
            Err(full @ Fault::DiskFull(_)) => {
                answer(waiters, &Err(full));
                return Ok(());
            }
            result => result?,
        }
        self.rewrite(begun, waiters, Flusher::compact_files);
        Ok(())
    }

    fn blob_gc_is_due(&mut self) -> Result<bool, Fault> {
        if self.blob_check.is_none_or(|due| Instant::now() < due) {
            return Ok(false);
        }
        let is_due = self.housekeeper.flusher.needs_blob_gc()?;
        self.blob_check = (!is_due).then(|| Instant::now() + IDLE_TICK);
        Ok(is_due)
    }

    /// Starts a thread that rewrites files.
    fn rewrite(
        &mut self,
        begun: Instant,
        waiters: Vec<DefragmentWaiter>,
        rewrite: fn(&Flusher) -> Result<(), Fault>,
    ) {
        let (flusher, housekeeper_signal) = (
            self.housekeeper.flusher.clone(),
            self.housekeeper.housekeeper_signal.clone(),
        );
        let (done, result) = sync_channel(1);
        let thread = std::thread::Builder::new()
            .name("defragment".into())
            .spawn(move || {
                let _ = done.send(rewrite(&flusher));
                housekeeper_signal.wake();
            });
        match thread {
            Ok(thread) => {
                self.defragmenting = Some(Defragmenting {
                    begun,
                    thread,
                    result,
                    waiters,
                })
            }
            Err(error) => answer(
                waiters,
                &Err(Fault::Backend(format!("can't start a thread: {error}"))),
            ),
        }
    }

    /// Answers the waiting callers if the files have been rewritten. If `wait` is true, as it is at
    /// shutdown, first blocks until the rewrite has ended.
    fn finish_defragmenting(&mut self, wait: bool) {
        let Some(running) = &self.defragmenting else {
            return;
        };
        let is_cancelled = wait && running.waiters.is_empty();
        if is_cancelled {
            self.housekeeper.flusher.stop_compacting();
        }
        let result = match wait {
            true => running
                .result
                .recv()
                .map_err(|_| TryRecvError::Disconnected),
            false => running.result.try_recv(),
        };
        let result = match result {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Disconnected) => {
                Err(Fault::Backend("the defragment thread panicked".into()))
            }
        };
        let Some(Defragmenting {
            begun,
            thread,
            waiters,
            ..
        }) = self.defragmenting.take()
        else {
            return;
        };
        let _ = thread.join();
        if result.is_err() {
            self.blob_check = Some(Instant::now() + REWRITE_RETRY);
        }
        if !is_cancelled {
            log_rewrite(!waiters.is_empty(), begun.elapsed(), &result);
        }
        answer(waiters, &result);
    }

    /// Removes all rows that are dead at the current compact revision. No pauses are needed between
    /// the steps, because a step takes only a millisecond on the apply thread, which gives committed
    /// entries priority over steps.
    fn finish_compaction(&mut self) -> Result<(), Fault> {
        let target = self.housekeeper.reads.view().compact_revision();
        while !self.housekeeper.reads.view().compaction_finished()
            && *self.housekeeper.removed_up_to.borrow() < target
            && !self.is_ending()
        {
            self.run_compaction_step()?;
            self.flush_if_due()?;
        }
        Ok(())
    }

    /// Waits until no reader holds a view from before the dead rows were removed. After
    /// `FEED_READERS_WAIT`, the change feed drops the changes that slow readers have not taken,
    /// because those changes hold views. Such readers then catch up from the MVCC history.
    fn drop_old_views(&mut self) -> Result<(), Fault> {
        let Some(older) = self.housekeeper.worker.publish_view() else {
            return Ok(());
        };
        let begun = Instant::now();
        let is_held = |view: &OldView| view.strong_count() > 0;
        while older.iter().any(is_held) && begun.elapsed() < OLD_VIEWS_WAIT && !self.is_ending() {
            if begun.elapsed() >= FEED_READERS_WAIT {
                self.housekeeper.feed.forget();
            }
            if begun.elapsed() >= ARCHIVE_WAIT {
                self.housekeeper.reads.journal().release_views();
            }
            std::thread::sleep(OLD_VIEWS_POLL_INTERVAL);
            self.flush_if_due()?;
        }
        Ok(())
    }

    fn is_ending(&self) -> bool {
        self.housekeeper.wakes.is_stopping() || self.housekeeper.counters.has_failed()
    }
}

fn log_rewrite(was_requested: bool, took: Duration, result: &Result<(), Fault>) {
    match (was_requested, result) {
        (true, Ok(())) => tracing::info!(?took, "defragmented"),
        (true, Err(error)) => {
            tracing::warn!(?took, %error, "defragmentation failed; space was not reclaimed");
        }
        (false, Ok(())) => tracing::info!(?took, "rewrote the .blob files"),
        (false, Err(error)) => {
            tracing::warn!(?took, %error, "cannot rewrite the .blob files; trying again later");
        }
    }
}

fn answer(waiters: Vec<DefragmentWaiter>, result: &Result<(), Fault>) {
    for waiter in waiters {
        let result = match result {
            Ok(()) => Ok(()),
            Err(Fault::DiskFull(text)) => Err(Fault::DiskFull(text.clone())),
            Err(Fault::Backend(text)) => Err(Fault::Backend(text.clone())),
            Err(fault) => Err(Fault::Backend(fault.to_string())),
        };
        let _ = waiter.send(result);
    }
}
