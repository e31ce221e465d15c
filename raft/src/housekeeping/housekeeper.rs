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
    reclaim::{ReclaimRequest, Reclaims},
    retention::flush_entries,
};
use crate::{
    apply::{Feed, HousekeeperSignal, HousekeeperWakeups, JobSender},
    space::{Reclaiming, Volume},
    state::{Positions, Snapshots},
    status::{FULL_DISK_RETRY, FaultReporter, NodeCounters, PanicGuard},
    types::Observer as _,
};
use std::{
    io,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use sternpost_storage::{Fault, FlushPace, Flusher, ReadHandle};
use tokio::sync::mpsc;

/// The size of all memtables together that triggers a flush.
const FLUSH_MEMTABLE_BYTES: u64 = 16 << 20;

/// The amount of unflushed log that triggers a flush. If only the number of entries were limited,
/// large transactions would make the replay after a restart many times longer.
pub(super) const FLUSH_LOG_BYTES: u64 = 32 << 20;

/// A flush is due once reads have passed this many dead rows in memtables. That takes about as long
/// as the flush and its share of the later merges.
const FLUSH_SKIPPED_ROWS: u64 = 250_000;

/// The minimum time between the last flush and one for skipped rows.
const SKIPPED_ROWS_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// How often an idle housekeeper checks whether the storage engine is stalling writes. While
/// entries are being applied, it checks on every wake-up.
const IDLE_TICK: Duration = Duration::from_secs(1);

/// An applied entry stays in the log's cache for one to two such periods. A follower that lags more
/// gets it from the files.
const LOG_CACHE_PERIOD: Duration = Duration::from_secs(5);

/// The time between flushes while the log is at its limit.
const LOG_LIMIT_FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// A compaction that doesn't fit into one step of this many rows begins with a flush. Otherwise the
/// newest rows of the history would share a file with the tombstones of the oldest, and RocksDB
/// would rewrite all files in between, although most of their rows are about to be deleted. It also
/// ends with a flush, so that the space is freed without waiting for further writes. Between the two,
/// the store defers its rewrites of the history.
const LARGE_COMPACTION_ROWS: usize = 10_000;

/// When to flush, and how fast to remove compacted rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) snapshot_entries: u64,
    pub(crate) compaction_batch: usize,
    pub(crate) compaction_sleep: Duration,
}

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
    pub(crate) reclaim_requests: mpsc::Receiver<ReclaimRequest>,
    pub(crate) housekeeper_signal: HousekeeperSignal,
    pub(crate) wakes: HousekeeperWakeups,
}

impl Housekeeper {
    /// Measures the volume, so that the replay of the log is paced too, and starts the thread.
    pub(crate) fn start(self) -> io::Result<JoinHandle<()>> {
        let faults = self.faults.clone();
        // Continue a compaction that a stop or a crash has interrupted.
        let is_compacting = !self.reads.view().compaction_finished();
        let mut work = self.into_loop();
        work.compaction.wanted_since = is_compacting.then(Instant::now);
        work.measure_volume().map_err(io::Error::other)?;
        std::thread::Builder::new()
            .name("housekeeper".into())
            .spawn(move || {
                let _guard = PanicGuard(&faults, "housekeeper thread");
                if let Err(fault) = work.run() {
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
            flushed_at: None,
            cache_period: None,
            flush_wanted: false,
            is_compaction_large: false,
            removed_up_to: -1,
            has_unflushed_deletions: false,
            reclaims: Reclaims::new(&self.housekeeper_signal),
            volume: Volume::new(self.snapshots.space.clone(), self.purger.log.clone()),
            housekeeper: self,
        }
    }
}

pub(crate) struct HousekeeperLoop {
    pub(super) housekeeper: Housekeeper,
    compaction: CompactionPace,
    /// When to repeat a flush that has failed because the disk was full.
    flush_retry: Option<Instant>,
    /// When the last flush began.
    flushed_at: Option<Instant>,
    /// When the current `LOG_CACHE_PERIOD` began, and the first index that was not applied then.
    cache_period: Option<(Instant, u64)>,
    /// Whether a large compaction is about to begin or has ended; see `LARGE_COMPACTION_ROWS`.
    flush_wanted: bool,
    is_compaction_large: bool,
    /// The compact revision up to which all dead rows are deleted; -1 if unknown.
    pub(super) removed_up_to: i64,
    /// Whether dead rows were deleted since the last flush.
    pub(super) has_unflushed_deletions: bool,
    pub(super) reclaims: Reclaims,
    pub(super) volume: Volume,
}

impl HousekeeperLoop {
    fn run(mut self) -> Result<(), Fault> {
        self.resume_reclaim();
        while !self.is_ending() {
            self.housekeeper
                .counters
                .set_stalled(self.housekeeper.flusher.write_stalled());
            let is_space_wanted = self.volume.take_wanted();
            self.notice_compaction()?;
            self.measure_volume()?;
            self.flush_wanted |= self.volume.needs_flush(is_space_wanted);
            self.flush_if_due()?;
            self.housekeeper.purger.check();
            if self.next_compaction_step() == Some(Duration::ZERO) {
                self.run_compaction_step()?;
            }
            self.measure_volume()?;
            self.reclaim(is_space_wanted)?;
            self.clean_up();
            self.trim_log_cache();
            self.pause();
        }
        self.reclaims.stop(&self.housekeeper.flusher);
        Ok(())
    }

    fn measure_volume(&mut self) -> Result<(), Fault> {
        let work = match self.reclaims.state() {
            Reclaiming::Idle if self.compaction.wanted_since.is_some() => Reclaiming::Preparing,
            work => work,
        };
        let log_max = self.housekeeper.purger.log_bytes_max();
        self.volume.measure(log_max, work)
    }

    /// Checks once whether to flush and to purge, on the caller's thread.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn turn(&mut self) -> Result<(), Fault> {
        self.flush_if_due()?;
        self.housekeeper.purger.check();
        Ok(())
    }

    /// Cleans up after the installation of a snapshot.
    fn clean_up(&mut self) {
        self.housekeeper.snapshots.clean_up();
        if self.housekeeper.snapshots.take_installed() {
            // The installed state may contain dead rows.
            self.removed_up_to = -1;
            self.reclaims.has_dead_rows = true;
            self.volume.set_unreclaimed(None);
        }
    }

    fn trim_log_cache(&mut self) {
        match self.cache_period {
            Some((began, _)) if began.elapsed() < LOG_CACHE_PERIOD => return,
            Some((_, index)) => self.housekeeper.purger.log.evict_before(index),
            None => {}
        }
        let applied = self.housekeeper.positions.applied.lock().mark;
        self.cache_period = Some((Instant::now(), applied.map_or(0, |mark| mark.index + 1)));
    }

    /// Sleeps until a wake-up, or until the next step or check is due.
    fn pause(&self) {
        let due = [
            self.next_compaction_step(),
            self.reclaims.poll_interval(),
            self.volume.poll_interval(),
        ];
        let pause = due.into_iter().flatten().fold(IDLE_TICK, Duration::min);
        if !pause.is_zero() {
            self.housekeeper.wakes.sleep(pause);
        }
    }

    fn flush_if_due(&mut self) -> Result<(), Fault> {
        if !self.flush_is_due() {
            return Ok(());
        }
        // The steps of a compaction run on this thread, so its callers wait for the flush.
        let is_urgent = self.reclaims.has_callers()
            || !self.housekeeper.reclaim_requests.is_empty()
            || self.housekeeper.purger.log.is_low_on_space()
            || self
                .housekeeper
                .purger
                .needs_flush(self.housekeeper.wakes.unflushed().1)
            || self.volume.is_short();
        let pace = if is_urgent {
            FlushPace::Full
        } else {
            FlushPace::Routine
        };
        if let Some(full) = self.try_flush(pace)? {
            tracing::warn!(error = %full, "state directory: no space left on device; trying to flush again each second");
        }
        Ok(())
    }

    /// Flushes the store. Returns the error if the disk is full, which isn't fatal.
    pub(super) fn try_flush(&mut self, pace: FlushPace) -> Result<Option<Fault>, Fault> {
        match self.flush(pace) {
            Err(full @ Fault::DiskFull(_)) => Ok(Some(full)),
            result => result.map(|()| None),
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
            || entries > 0 && self.should_flush_before_rocksdb()
            || self.dead_rows_slow_down_reads()
            || entries > 0 && self.log_needs_space(bytes)
    }

    /// RocksDB's own flush of a full memtable isn't paced, so it delays the log's syncs. That is
    /// accepted during a compaction: with small memtables, flushes could leave no time for its steps.
    fn should_flush_before_rocksdb(&self) -> bool {
        self.compaction.wanted_since.is_none() && self.housekeeper.flusher.is_nearly_full()
    }

    /// Whether the log can't grow, and a flush would allow a purge.
    fn log_needs_space(&self, unflushed_bytes: u64) -> bool {
        let purger = &self.housekeeper.purger;
        purger.log.is_low_on_space() && self.last_flush_is_older(FULL_DISK_RETRY)
            || purger.needs_flush(unflushed_bytes)
                && self.last_flush_is_older(LOG_LIMIT_FLUSH_INTERVAL)
    }

    /// A large compaction flushes anyway, and more files would end the deferral of its rewrites.
    fn dead_rows_slow_down_reads(&self) -> bool {
        let flusher = &self.housekeeper.flusher;
        flusher.skipped_rows() >= FLUSH_SKIPPED_ROWS
            && flusher.unflushed_bytes() > 0
            && !self.is_compaction_large
            && self.last_flush_is_older(SKIPPED_ROWS_FLUSH_INTERVAL)
    }

    fn last_flush_is_older(&self, age: Duration) -> bool {
        self.flushed_at
            .is_none_or(|flushed| flushed.elapsed() >= age)
    }

    /// Flushes the store, so that the log can be purged up to that point. If the disk is full, the
    /// flush is repeated later.
    fn flush(&mut self, pace: FlushPace) -> Result<(), Fault> {
        let started = Instant::now();
        self.flushed_at = Some(started);
        self.flush_wanted = false;
        self.volume.prepare_work();
        let bytes = self.housekeeper.flusher.unflushed_bytes();
        self.housekeeper.wakes.begin_flush();
        // Read the position first: the flush covers it, and maybe more.
        let applied = self.housekeeper.positions.applied.lock().clone();
        let flushed = self.housekeeper.flusher.flush_at(pace);
        let must_retry = matches!(flushed, Err(Fault::DiskFull(_)));
        self.flush_retry = must_retry.then(|| Instant::now() + FULL_DISK_RETRY);
        if must_retry {
            self.housekeeper.counters.count_full_disk();
        }
        flushed?;
        self.has_unflushed_deletions = false;
        self.volume.files_changed(bytes);
        // Flushed files that wait for their merge take space, and so does the larger merge.
        let defers = self.is_compaction_large && !self.volume.is_short();
        if let Err(error) = self.housekeeper.flusher.defer_rewrites(defers) {
            tracing::warn!(%error, "can't change the options of the store; trying again after the next flush");
        }
        self.housekeeper.faults.state_flushed(started.elapsed());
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

    /// The time until the next compaction step, if one is pending and its deletions have room.
    fn next_compaction_step(&self) -> Option<Duration> {
        self.compaction.wanted_since?;
        if self.flush_retry.is_some() || self.housekeeper.snapshots.space.starves_rewrite() {
            return None;
        }
        // A step takes only a millisecond on the apply thread, and committed entries have priority.
        Some(if self.reclaims.hurries_compaction() {
            Duration::ZERO
        } else {
            self.compaction
                .due
                .saturating_duration_since(Instant::now())
        })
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
        self.has_unflushed_deletions |= step.progress.rows_deleted > 0;
        self.reclaims.has_dead_rows |= step.progress.rows_deleted > 0;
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
        self.removed_up_to = step.compact_revision;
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

    fn is_ending(&self) -> bool {
        self.housekeeper.wakes.is_stopping() || self.housekeeper.counters.has_failed()
    }
}
