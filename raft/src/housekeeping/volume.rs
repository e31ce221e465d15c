//! Measures the store's volume and acts on its [`Usage`]: sizes the reserve and the log, and says when
//! space is so short that the store should be flushed or its garbage dropped.

use crate::{
    state::{EXHAUSTED, Measured, SHORT_BYTES, SPACE_PER_BYTE, Space, Usage},
    wal::LogStore,
};
use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_storage::{DiskUse, Fault, FlushPace, Flusher};

/// The time between measurements of a roomy volume, and of any other.
const ROOMY_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(50);
/// The reserve takes the space of the store's work only after a pause of this length. Jobs come in
/// series, and one that begins right after a measurement would find no space.
const IDLE_AFTER: Duration = Duration::from_millis(400);
/// The last garbage in blob files takes the most copying. So this fraction of the room may remain, up
/// to a limit.
const TOLERATED_DIVISOR: u64 = 4;
const TOLERATED_BYTES_MAX: u64 = 16 << 20;

/// The housekeeper's work that may still free space.
#[derive(Clone, Copy)]
pub(super) struct Prospects {
    /// A compaction or a rewrite is running, or about to begin.
    pub(super) is_busy: bool,
    /// A rewrite is running.
    pub(super) is_rewriting: bool,
    /// Garbage can be dropped: the last attempt hasn't just failed.
    pub(super) can_drop_garbage: bool,
}

/// The housekeeper's knowledge of the volume.
pub(super) struct Volume {
    space: Arc<Space>,
    flusher: Flusher,
    log: LogStore,
    /// The directory of the stores.
    dir: PathBuf,
    measured_at: Option<Instant>,
    /// When the store last flushed or rewrote files.
    worked_at: Instant,
    disk: Option<DiskUse>,
    /// The bytes that were flushed since garbage was last dropped. Each may have replaced one.
    unreclaimed: u64,
    has_reserve_failed: bool,
}

impl Volume {
    pub(super) fn new(space: Arc<Space>, flusher: Flusher, log: LogStore, dir: PathBuf) -> Self {
        Self {
            space,
            flusher,
            log,
            dir,
            measured_at: None,
            worked_at: Instant::now(),
            disk: None,
            unreclaimed: UNKNOWN_BYTES,
            has_reserve_failed: false,
        }
    }

    /// Whether something has waited for space since the last call.
    pub(super) fn take_wanted(&self) -> bool {
        self.space.take_wanted()
    }

    /// Makes the next turn measure the volume.
    pub(super) fn outdate(&mut self) {
        self.measured_at = None;
    }

    pub(super) fn flushed(&mut self, bytes: u64) {
        self.unreclaimed += bytes;
        self.worked_at = Instant::now();
        self.outdate();
    }

    pub(super) fn garbage_dropped(&mut self) {
        self.unreclaimed = 0;
        self.outdate();
    }

    /// Records that a snapshot has replaced the store.
    pub(super) fn store_replaced(&mut self) {
        self.unreclaimed = UNKNOWN_BYTES;
        self.outdate();
    }

    /// The time until the next measurement, if it is needed soon: writes may be waiting for room.
    pub(super) fn poll_interval(&self) -> Option<Duration> {
        match self.measured_at {
            None => Some(Duration::ZERO),
            Some(_) => self.is_short().then_some(INTERVAL),
        }
    }

    pub(super) fn is_short(&self) -> bool {
        self.usage()
            .is_some_and(|usage| usage.room_for_puts() < SHORT_BYTES)
    }

    /// Whether the deletion of compacted rows must wait: for a rewrite that is running, or for a flush.
    pub(super) fn holds_deletions(&self, is_rewriting: bool) -> bool {
        self.usage().is_some_and(|usage| {
            is_rewriting && usage.room() < 0
                || !usage.can_flush_more() && usage.unflushed >= usage.gain_min()
        })
    }

    /// Whether the memtables would become a file that exceeds a step, or take much of the room. They
    /// usually shrink in a flush, and an idle member can then keep its whole reserve.
    pub(super) fn needs_flush(&self, is_wanted: bool) -> bool {
        self.usage().is_some_and(|usage| {
            let gain = SPACE_PER_BYTE * usage.unflushed + usage.job;
            usage.unflushed >= usage.step
                || usage.unflushed >= usage.gain_min() && is_worth(&usage, gain, is_wanted)
        })
    }

    /// The garbage that may remain and the pace, if garbage should be dropped now.
    pub(super) fn garbage_to_drop(
        &self,
        is_wanted: bool,
        is_resting: bool,
    ) -> Option<(u64, FlushPace)> {
        let (usage, disk) = (self.usage()?, self.disk.as_ref()?);
        let room = usage.room_for_puts().max(0) as u64;
        let tolerated = (room / TOLERATED_DIVISOR).min(TOLERATED_BYTES_MAX);
        if is_worth(&usage, self.reclaimable(&usage), is_wanted) {
            return Some((if is_wanted { 0 } else { tolerated }, FlushPace::Full));
        }
        (disk.needs_reclaim && !is_resting).then_some((tolerated, FlushPace::Routine))
    }

    /// Measures the volume if that is due. `log_max` is the size of the log on a roomy volume.
    pub(super) fn measure(
        &mut self,
        log_max: u64,
        has_peers: bool,
        prospects: Prospects,
    ) -> Result<(), Fault> {
        let interval = match self.space.is_roomy() {
            true => ROOMY_INTERVAL,
            false => INTERVAL,
        };
        if self.measured_at.is_some_and(|at| at.elapsed() < interval) {
            return Ok(());
        }
        self.measured_at = Some(Instant::now());
        // The log may take or free a segment meanwhile. Its smaller size leaves the space for that.
        let log_bytes = || size_beside(Path::new(&self.log.path_of("")), &self.dir);
        let (before, disk) = (log_bytes(), self.flusher.disk_use()?);
        let log = before.min(log_bytes());
        self.disk = disk;
        let Some(disk) = self.disk.clone() else {
            self.log.set_limits(log_max, u64::MAX);
            self.space.publish(None);
            return Ok(());
        };
        let usage = Usage {
            available: disk.free_bytes + disk.reserve.bytes(),
            files: disk.file_bytes,
            step: disk.step_bytes,
            job: disk.job_bytes,
            unflushed: self.flusher.unflushed_bytes(),
            leased: disk.leased_bytes,
            incoming: self.space.incoming(),
            log,
            log_max,
            has_peers,
        };
        self.log.set_limits(log_max, usage.log_share());
        if prospects.is_rewriting || disk.is_compacting {
            self.worked_at = Instant::now();
        }
        self.resize_reserve(&usage);
        self.publish(usage, prospects);
        Ok(())
    }

    /// Frees the part of the reserve that a flush or a rewrite may need.
    pub(super) fn prepare_work(&mut self) {
        self.worked_at = Instant::now();
        if let Some(usage) = self.usage() {
            self.resize_reserve(&usage);
        }
    }

    fn resize_reserve(&mut self, usage: &Usage) {
        let Some(DiskUse { reserve, .. }) = &self.disk else {
            return;
        };
        let present = reserve.bytes();
        let wanted = usage.reserve(present, self.worked_at.elapsed() < IDLE_AFTER);
        if wanted != present {
            let resized = reserve.resize(wanted);
            if let (Err(error), false) = (&resized, self.has_reserve_failed) {
                tracing::warn!(dir = %self.dir.display(), %error, "can't resize the reserve of disk space");
            }
            self.has_reserve_failed = resized.is_err();
        }
    }

    fn publish(&self, usage: Usage, prospects: Prospects) {
        let may_gain = prospects.is_busy
            || prospects.can_drop_garbage && self.reclaimable(&usage) >= usage.gain_min()
            || usage.log > Some(usage.log_share()) && self.log.is_at_limit();
        let was_exhausted = self.space.is_exhausted();
        self.space.publish(Some(Measured {
            usage,
            may_gain,
            is_busy: prospects.is_busy,
            unreclaimed: self.unreclaimed.min(usage.files),
        }));
        let (dir, free_bytes) = (self.dir.display(), usage.available);
        match (was_exhausted, self.space.is_exhausted()) {
            (false, true) => tracing::warn!(%dir, free_bytes, "{EXHAUSTED}"),
            (true, false) => {
                tracing::info!(%dir, free_bytes, "the volume has space again; puts are accepted")
            }
            _ => {}
        }
    }

    fn usage(&self) -> Option<Usage> {
        self.space.now().map(|now| now.usage)
    }

    /// An upper bound on the space that a flush and dropping the garbage would free.
    fn reclaimable(&self, usage: &Usage) -> u64 {
        let blob_garbage = self.disk.as_ref().map_or(0, |disk| disk.garbage_bytes);
        self.unreclaimed.min(usage.files) + usage.unflushed + blob_garbage
    }
}

/// Stands for the writes to a store before this process opened it.
const UNKNOWN_BYTES: u64 = u64::MAX / 2;

/// Whether work that may free `gain` bytes is due: it could double the room, or a write is waiting.
fn is_worth(usage: &Usage, gain: u64, is_wanted: bool) -> bool {
    gain >= usage.gain_min() && (is_wanted || gain as i64 >= usage.room_for_puts())
}

/// The size of the files in `dir`, if it is on the same file system as `other`.
fn size_beside(dir: &Path, other: &Path) -> Option<u64> {
    if fs::metadata(dir).ok()?.dev() != fs::metadata(other).ok()?.dev() {
        return None;
    }
    let files = fs::read_dir(dir)
        .ok()?
        .flatten()
        .flat_map(|entry| entry.metadata());
    Some(
        files
            .filter(fs::Metadata::is_file)
            .map(|file| file.len())
            .sum(),
    )
}
