//! Measures the store's volume, sizes the reserve and the log, and says when space is so short that
//! the store should be flushed or its garbage dropped.

use super::{
    budget::{Budget, GAIN_BYTES_MIN},
    gate::Space,
};
use crate::wal::LogStore;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use sternpost_storage::{Fault, FlushPace, Reserve};

/// The time between measurements of a roomy volume, and of any other.
const ROOMY_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(50);
/// With less room, flushes and compactions aren't put off.
const SHORT_BYTES: u64 = 64 << 20;
/// The reserve takes the space of the store's work only after a pause, since jobs come in series.
const IDLE_AFTER: Duration = Duration::from_millis(400);

/// The state of the housekeeper's work to free space.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reclaiming {
    Idle,
    /// Compacted rows are being deleted, or a rewrite is about to begin.
    Preparing,
    Rewriting,
    /// Rewrites keep failing.
    Failing,
}

/// The housekeeper's knowledge of the volume.
pub(crate) struct Volume {
    space: Arc<Space>,
    log: LogStore,
    reserve: Option<Reserve>,
    measured_at: Option<Instant>,
    /// When the store last flushed or rewrote files.
    worked_at: Instant,
    /// The bytes that were flushed since garbage was last dropped, if known. Each may have replaced one.
    unreclaimed: Option<u64>,
}

impl Volume {
    pub(crate) fn new(space: Arc<Space>, log: LogStore) -> Self {
        Self {
            space,
            log,
            reserve: None,
            measured_at: None,
            worked_at: Instant::now(),
            unreclaimed: None,
        }
    }

    /// Whether something has waited for space since the last call, or any put would.
    pub(crate) fn take_wanted(&self) -> bool {
        self.space.is_wanted.swap(false, Relaxed) || self.space.room_bytes() == 0
    }

    /// Records a flush of this size, or with 0 another change of the files.
    pub(crate) fn files_changed(&mut self, bytes: u64) {
        self.set_unreclaimed(self.unreclaimed.map(|before| before + bytes));
    }

    pub(crate) fn set_unreclaimed(&mut self, bytes: Option<u64>) {
        (self.unreclaimed, self.measured_at, self.worked_at) = (bytes, None, Instant::now());
    }

    /// The time until the next measurement, if it is needed soon: writes may be waiting for room.
    pub(crate) fn poll_interval(&self) -> Option<Duration> {
        match self.measured_at {
            None => Some(Duration::ZERO),
            Some(_) => self.is_short().then_some(INTERVAL),
        }
    }

    pub(crate) fn is_short(&self) -> bool {
        self.space.room_bytes() < SHORT_BYTES
    }

    /// Whether the memtables would become a file that exceeds a step, or take room that is wanted.
    pub(crate) fn needs_flush(&self, is_wanted: bool) -> bool {
        self.space.now().is_some_and(|it| {
            it.unflushed >= it.disk.step_bytes || is_wanted && it.unflushed >= GAIN_BYTES_MIN
        })
    }

    /// The garbage that may remain and the pace, if garbage should be dropped: space is wanted, the room
    /// could double, or there is much. The last garbage in blob files takes the most copying.
    pub(crate) fn garbage_to_drop(&self, is_wanted: bool) -> Option<(u64, FlushPace)> {
        let budget = self.space.now()?;
        let room = if is_wanted { 0 } else { budget.room_for_puts() };
        let tolerated = (room / 4).min(budget.disk.step_bytes);
        if self.reclaimable(&budget) >= room.max(GAIN_BYTES_MIN) {
            Some((tolerated, FlushPace::Full))
        } else {
            (budget.disk.needs_reclaim).then_some((tolerated, FlushPace::Routine))
        }
    }

    /// Measures the volume if that is due. `log_max` is the size of the log on a roomy volume.
    pub(crate) fn measure(&mut self, log_max: u64, work: Reclaiming) -> Result<(), Fault> {
        let is_roomy = self.space.is_roomy.load(Relaxed);
        let interval = if is_roomy { ROOMY_INTERVAL } else { INTERVAL };
        if self.measured_at.is_some_and(|at| at.elapsed() < interval) {
            return Ok(());
        }
        self.measured_at = Some(Instant::now());
        let Some((disk, reserve)) = self.space.flusher.disk_use()? else {
            self.log.set_limits(log_max, u64::MAX);
            return Ok(());
        };
        let mut budget = Budget {
            disk,
            unflushed: self.space.flusher.unflushed_bytes(),
            may_gain: work != Reclaiming::Failing,
            is_rewriting: work == Reclaiming::Rewriting,
        };
        budget.may_gain &= work != Reclaiming::Idle
            || self.reclaimable(&budget) >= GAIN_BYTES_MIN
            || self.log.log_bytes_since(0) > budget.log_share();
        self.log.set_limits(log_max, budget.log_share());
        self.space.publish(budget);
        self.reserve = Some(reserve);
        if budget.is_rewriting || disk.is_compacting {
            self.prepare_work()
        } else {
            self.resize_reserve()
        }
        Ok(())
    }

    /// Frees the part of the reserve that a flush or a rewrite may need.
    pub(crate) fn prepare_work(&mut self) {
        self.worked_at = Instant::now();
        self.resize_reserve();
    }

    fn resize_reserve(&self) {
        let Some((budget, reserve)) = self.space.now().zip(self.reserve.as_ref()) else {
            return;
        };
        let is_working = self.worked_at.elapsed() < IDLE_AFTER;
        let (present, wanted) = (reserve.bytes(), budget.reserve(is_working));
        let must_yield = is_working && present > wanted.max(budget.room_for_puts());
        if (must_yield || !(wanted..=2 * wanted).contains(&present))
            && let Err(error) = reserve.resize(wanted)
        {
            tracing::debug!(%error, "can't resize the reserve of disk space");
        }
    }

    /// An upper bound on the space that a flush and dropping the garbage would free.
    fn reclaimable(&self, budget: &Budget) -> u64 {
        let replaced = self.unreclaimed.unwrap_or(u64::MAX);
        replaced.min(budget.disk.file_bytes) + budget.unflushed + budget.disk.garbage_bytes
    }
}
