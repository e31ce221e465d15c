//! Makes RocksDB's background jobs follow the member's [`DiskPace`], unless something waits for them.
//!
//! RocksDB's auto-tuned limiter isn't used: it follows the jobs' demand, not the disk's latency.

#![expect(unsafe_code, reason = "the rocksdb crate lacks a safe interface")]

use super::pace::{DiskPace, Job};
use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};
use std::{
    ffi::c_void,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

/// Jobs hand their files to the disk in pieces of this size, which cloud volumes count as one request.
/// Only the last MiB of a file reaches the disk at once.
pub(super) const PIECE_BYTES: usize = 256 << 10;

/// From this number of unmerged files on, rewrites are not paced. RocksDB slows writes down at 20.
const BEHIND_FLUSHED_FILES: u64 = 12;
// Files whose merge is deferred on purpose don't count as a backlog.
const _: () = assert!(BEHIND_FLUSHED_FILES > super::rocks::FLUSHED_FILES_MAX);

// Defined in `disk_rate.cc`.
unsafe extern "C" {
    fn sternpost_disk_rate_create(
        state: *const c_void,
        wait: unsafe extern "C" fn(*const c_void, bool, usize),
        release: unsafe extern "C" fn(*const c_void),
        piece: usize,
    ) -> *mut ffi::rocksdb_ratelimiter_t;
}

/// Whether a flush or a rewrite may be spread out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushPace {
    /// As fast as the disk allows, because something waits for it.
    Full,
    /// Slowly enough not to delay writes to the raft log.
    Routine,
}

/// The rate limiter of one database.
#[derive(Default)]
pub(super) struct DiskRate {
    pub(super) pace: Arc<DiskPace>,
    /// RocksDB's own flushes aren't routine: they begin only when a memtable is full.
    routine_flushes: AtomicUsize,
    urgent_flushes: AtomicUsize,
    urgent_rewrites: AtomicUsize,
    is_behind: AtomicBool,
}

impl DiskRate {
    pub(super) fn new(pace: Arc<DiskPace>) -> Arc<Self> {
        Arc::new(Self {
            pace,
            ..Self::default()
        })
    }

    /// Makes a database use this limiter.
    pub(super) fn apply_to(self: &Arc<Self>, options: &mut Options) {
        let state = Arc::into_raw(self.clone()).cast();
        // SAFETY: the limiter owns `state` until it calls `release`. The options keep their own
        // reference to the limiter.
        unsafe {
            let limiter = sternpost_disk_rate_create(state, wait, release, PIECE_BYTES);
            ffi::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), limiter);
            ffi::rocksdb_ratelimiter_destroy(limiter);
        }
    }

    /// Runs `flush` at this pace. Flushes run one at a time, so the full pace applies to all.
    pub(super) fn flushing<T>(&self, pace: FlushPace, flush: impl FnOnce() -> T) -> T {
        let running = match pace {
            FlushPace::Full => &self.urgent_flushes,
            FlushPace::Routine => &self.routine_flushes,
        };
        running.fetch_add(1, Ordering::Relaxed);
        let result = flush();
        running.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Runs `rewrite` at this pace. Rewrites run one at a time, so the full pace applies to all.
    pub(super) fn rewriting<T>(&self, pace: FlushPace, rewrite: impl FnOnce() -> T) -> T {
        let urgent = usize::from(pace == FlushPace::Full);
        self.urgent_rewrites.fetch_add(urgent, Ordering::Relaxed);
        let result = rewrite();
        self.urgent_rewrites.fetch_sub(urgent, Ordering::Relaxed);
        result
    }

    /// Reports the largest number of flushed files that wait for their merge in any family.
    pub(super) fn set_flushed_files(&self, files: u64) {
        let is_behind = files >= BEHIND_FLUSHED_FILES;
        self.is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// The job that a flush or a compaction counts as, if it is paced.
    fn paced_job(&self, is_flush: bool) -> Option<Job> {
        if is_flush {
            let is_routine = self.routine_flushes.load(Ordering::Relaxed) > 0
                && self.urgent_flushes.load(Ordering::Relaxed) == 0;
            return is_routine.then_some(Job::Flush);
        }
        let is_urgent = self.urgent_rewrites.load(Ordering::Relaxed) > 0;
        (!is_urgent && !self.is_behind.load(Ordering::Relaxed)).then_some(Job::Rewrite)
    }
}

unsafe extern "C" fn wait(state: *const c_void, is_flush: bool, bytes: usize) {
    // SAFETY: `state` comes from `apply_to`, and hasn't been released.
    let rate = unsafe { &*state.cast::<DiskRate>() };
    if let Some(job) = rate.paced_job(is_flush) {
        rate.pace.wait(job, bytes);
    }
}

unsafe extern "C" fn release(state: *const c_void) {
    // SAFETY: `state` comes from `apply_to`, and this is its last use.
    drop(unsafe { Arc::from_raw(state.cast::<DiskRate>()) });
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::DB;

    #[test]
    fn rocksdb_asks_the_pace_except_for_urgent_work() {
        type Work = fn(&DiskRate, &DB);
        let works: [(bool, Work); 6] = [
            (true, |rate, db| {
                rate.flushing(FlushPace::Routine, || flush(db))
            }),
            (false, |rate, db| {
                rate.flushing(FlushPace::Full, || flush(db))
            }),
            (false, |_, db| flush(db)),
            (true, |rate, db| {
                rate.rewriting(FlushPace::Routine, || merge(db))
            }),
            (false, |rate, db| {
                rate.rewriting(FlushPace::Full, || merge(db))
            }),
            (false, |rate, db| {
                rate.set_flushed_files(BEHIND_FLUSHED_FILES);
                merge(db);
            }),
        ];
        for (case, (is_paced, work)) in works.into_iter().enumerate() {
            let (dir, rate) = (tempfile::tempdir().unwrap(), DiskRate::new(Arc::default()));
            let mut options = Options::default();
            options.create_if_missing(true);
            rate.apply_to(&mut options);
            let db = DB::open(&options, dir.path()).unwrap();
            work(&rate, &db);
            assert_eq!(rate.pace.has_work(), is_paced, "case {case}");
            drop((db, options));
            assert_eq!(Arc::strong_count(&rate), 1);
        }
    }

    fn flush(db: &DB) {
        // Files with only one key would be moved instead of merged.
        db.put("a", "value").unwrap();
        db.put("z", "value").unwrap();
        db.flush().unwrap();
    }

    fn merge(db: &DB) {
        flush(db);
        flush(db);
        db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    #[test]
    fn no_flush_is_paced_during_an_urgent_one_whichever_begins_first() {
        let rate = DiskRate::default();
        let (full, routine) = (FlushPace::Full, FlushPace::Routine);
        for (first, second) in [(routine, full), (full, routine)] {
            let job = || rate.flushing(second, || rate.paced_job(true));
            assert!(rate.flushing(first, job).is_none(), "{first:?}");
        }
    }
}
