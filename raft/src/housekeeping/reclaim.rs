//! Decides when the store's files are rewritten to free space. There are three reasons:
//!
//! - A compaction has deleted rows of the history. Dropping them lowers `dbSize`.
//! - A client has requested a defragmentation.
//! - The files have much garbage, or the volume is running short.
//!
//! The first two wait for the compaction to end, and for readers of views that still have its rows.
//! Nothing here blocks: the housekeeper calls [`HousekeeperLoop::reclaim`] on each turn.

use super::{
    housekeeper::HousekeeperLoop,
    rewrite::{Rewrites, Waiter},
};
use crate::{
    apply::{HousekeeperSignal, OldView},
    space::Reclaiming,
};
use std::time::{Duration, Instant};
use sternpost_storage::{Fault, FlushPace, Flusher};

/// How long readers of the change feed, such as watches, may hold an older view while a caller waits.
/// They then catch up from the history.
const FEED_READERS_WAIT: Duration = Duration::from_millis(500);
/// How long a physical compaction waits for readers of older views. Their rows are dropped later.
const COMPACTION_VIEWS_WAIT: Duration = Duration::from_secs(2);
/// How long a defragmentation waits for compacted rows to be archived.
const ARCHIVE_WAIT: Duration = Duration::from_secs(2);
/// How long a defragmentation waits for readers of older views.
const DEFRAGMENT_VIEWS_WAIT: Duration = Duration::from_secs(10);
/// How often the housekeeper checks whether the older views are released.
const VIEWS_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The capacity of the queue of requests. Further callers wait for a free slot.
pub(crate) const RECLAIM_REQUESTS_MAX: usize = 64;

/// A caller that waits for space to be freed.
pub(crate) enum ReclaimRequest {
    /// Until the rows that are compacted by now no longer count in `dbSize`.
    Compaction(Waiter),
    /// Until the files have no garbage.
    Defragmentation(Waiter),
}

/// The state of all rewrites.
pub(super) struct Reclaims {
    history: Requested,
    defragmentation: Requested,
    garbage: Rewrites,
    /// Whether rows were deleted that no rewrite of the history is going to drop.
    pub(super) has_dead_rows: bool,
}

/// A kind of rewrite that callers can request.
struct Requested {
    /// The callers that came after `next` was formed.
    queued: Vec<Waiter>,
    next: Option<Next>,
    rewrites: Rewrites,
}

/// A rewrite that waits for its rows to be deleted and unused.
struct Next {
    waiters: Vec<Waiter>,
    compact_revision: i64,
    /// The views from before the deletion, and since when they are awaited.
    old_views: Option<(Vec<OldView>, Instant)>,
}

impl Next {
    /// How long older views have been awaited, if one is still in use.
    fn pinned_for(&self) -> Option<Duration> {
        let (views, since) = self.old_views.as_ref()?;
        let is_pinned = views.iter().any(|view| view.strong_count() > 0);
        is_pinned.then(|| since.elapsed())
    }

    /// Whether the rewrite is about to begin.
    fn is_near(&self) -> bool {
        !self.waiters.is_empty()
            || self
                .pinned_for()
                .is_none_or(|time| time < COMPACTION_VIEWS_WAIT)
    }
}

impl Requested {
    fn new(name: &'static str, signal: &HousekeeperSignal) -> Self {
        Self {
            queued: Vec::new(),
            next: None,
            rewrites: Rewrites::new(name, signal),
        }
    }

    /// Forms the next rewrite from the queued callers, or without callers if `is_due`.
    fn gather(&mut self, compact_revision: i64, is_due: bool) {
        self.queued.retain(|waiter| !waiter.is_closed());
        let is_new = match &self.next {
            None => is_due || !self.queued.is_empty(),
            Some(next) => next.waiters.is_empty() && !self.queued.is_empty(),
        };
        if is_new && !self.rewrites.is_running() {
            self.next = Some(Next {
                waiters: std::mem::take(&mut self.queued),
                compact_revision,
                old_views: None,
            });
        }
    }

    fn is_near(&self) -> bool {
        self.next.as_ref().is_some_and(Next::is_near)
    }
}

impl Reclaims {
    pub(super) fn new(signal: &HousekeeperSignal) -> Self {
        Self {
            history: Requested::new("dropping compacted rows", signal),
            defragmentation: Requested::new("defragmentation", signal),
            garbage: Rewrites::new("dropping garbage", signal),
            has_dead_rows: false,
        }
    }

    pub(super) fn state(&self) -> Reclaiming {
        let history = &self.history;
        let is_due = self.has_dead_rows && history.next.is_none() && !history.rewrites.is_failing();
        match history.rewrites.is_running() || self.drops_garbage() {
            true => Reclaiming::Rewriting,
            _ if is_due || history.is_near() || self.defragmentation.is_near() => {
                Reclaiming::Preparing
            }
            _ if self.garbage.is_failing() => Reclaiming::Failing,
            _ => Reclaiming::Idle,
        }
    }

    /// Whether garbage is being dropped from all families.
    fn drops_garbage(&self) -> bool {
        self.garbage.is_running() || self.defragmentation.rewrites.is_running()
    }

    /// Whether a defragmentation waits for the compaction, which then takes no pauses.
    pub(super) fn hurries_compaction(&self) -> bool {
        self.defragmentation.next.is_some()
    }

    /// Whether a client waits for the compaction and the rewrite after it.
    pub(super) fn has_callers(&self) -> bool {
        [&self.history, &self.defragmentation]
            .iter()
            .any(|it| !it.queued.is_empty() || it.next.iter().any(|next| !next.waiters.is_empty()))
    }

    /// The time until the next check, if it is needed soon.
    pub(super) fn poll_interval(&self) -> Option<Duration> {
        let mut nexts = [&self.history, &self.defragmentation]
            .into_iter()
            .flat_map(|it| &it.next);
        nexts
            .any(|next| next.old_views.is_some() && next.is_near())
            .then_some(VIEWS_POLL_INTERVAL)
    }

    /// Ends all rewrites. Only a defragmentation is completed.
    pub(super) fn stop(&mut self, flusher: &Flusher) {
        self.defragmentation.rewrites.wait();
        flusher.stop_compacting();
        self.history.rewrites.wait();
        self.garbage.wait();
    }
}

impl HousekeeperLoop {
    /// Drops the rows whose deletion was flushed before the last stop.
    pub(super) fn resume_reclaim(&mut self) {
        self.start_history(Vec::new(), FlushPace::Routine);
    }

    /// Completes and starts rewrites. `is_wanted` means that a write waits for space.
    pub(super) fn reclaim(&mut self, is_wanted: bool) -> Result<(), Fault> {
        let Reclaims {
            history,
            defragmentation,
            garbage,
            has_dead_rows,
        } = &mut self.reclaims;
        let ended = [
            &mut history.rewrites,
            &mut defragmentation.rewrites,
            garbage,
        ]
        .map(Rewrites::poll);
        *has_dead_rows |= ended[0] == Some(false);
        if ended.contains(&Some(false)) {
            self.volume.set_unreclaimed(None);
        } else if ended.contains(&Some(true)) {
            self.volume.files_changed(0);
        }
        while let Ok(request) = self.housekeeper.reclaim_requests.try_recv() {
            match request {
                ReclaimRequest::Compaction(waiter) => history.queued.push(waiter),
                ReclaimRequest::Defragmentation(waiter) => defragmentation.queued.push(waiter),
            }
        }
        let may_begin = history.rewrites.may_begin(is_wanted);
        let compact_revision = self.housekeeper.reads.view().compact_revision();
        history.gather(compact_revision, *has_dead_rows && may_begin);
        defragmentation.gather(compact_revision, false);
        self.advance_history(is_wanted)?;
        self.advance_defragmentation()?;
        self.drop_garbage_if_due(is_wanted)
    }

    fn advance_history(&mut self, is_wanted: bool) -> Result<(), Fault> {
        let Some(mut next) = self.reclaims.history.next.take() else {
            return Ok(());
        };
        if next.old_views.is_none() && self.await_old_views(&mut next) {
            self.reclaims.has_dead_rows = false;
        }
        let (has_callers, pinned_for) = (!next.waiters.is_empty(), next.pinned_for());
        if (has_callers || is_wanted) && pinned_for >= Some(FEED_READERS_WAIT) {
            self.housekeeper.feed.forget();
        }
        let gives_up = has_callers && pinned_for >= Some(COMPACTION_VIEWS_WAIT);
        if next.old_views.is_none() || pinned_for.is_some() && !gives_up {
            self.reclaims.history.next = Some(next);
            return Ok(());
        }
        self.reclaims.has_dead_rows |= gives_up;
        let pace = match (is_wanted, has_callers) {
            (true, _) => FlushPace::Full,
            (false, true) => self.housekeeper.flusher.pace_for_callers(),
            (false, false) => FlushPace::Routine,
        };
        if self.has_unflushed_deletions
            && let Some(full) = self.try_flush(pace)?
        {
            self.reclaims.has_dead_rows = true;
            self.reclaims.history.rewrites.fail(next.waiters, full);
            return Ok(());
        }
        self.start_history(next.waiters, pace);
        Ok(())
    }

    fn start_history(&mut self, waiters: Vec<Waiter>, pace: FlushPace) {
        self.volume.prepare_work();
        let flusher = self.housekeeper.flusher.clone();
        let rewrites = &mut self.reclaims.history.rewrites;
        rewrites.start(waiters, move || flusher.drop_deleted_history(pace));
    }

    fn advance_defragmentation(&mut self) -> Result<(), Fault> {
        let Some(mut next) = self.reclaims.defragmentation.next.take() else {
            return Ok(());
        };
        let has_views = next.old_views.is_some() || self.await_old_views(&mut next);
        let pinned_for = next.pinned_for();
        if pinned_for >= Some(FEED_READERS_WAIT) {
            self.housekeeper.feed.forget();
        }
        if pinned_for >= Some(ARCHIVE_WAIT) {
            self.housekeeper.reads.journal().release_views();
        }
        if !has_views || pinned_for.is_some_and(|time| time < DEFRAGMENT_VIEWS_WAIT) {
            self.reclaims.defragmentation.next = Some(next);
            return Ok(());
        }
        let full = self.try_flush(FlushPace::Full)?;
        let flusher = self.housekeeper.flusher.clone();
        let rewrites = &mut self.reclaims.defragmentation.rewrites;
        match full {
            Some(full) => rewrites.fail(next.waiters, full),
            None => rewrites.start(next.waiters, move || flusher.defragment()),
        }
        Ok(())
    }

    /// Once the compaction has deleted the rows of `next`, records the views that still have them.
    /// Returns whether it has.
    fn await_old_views(&self, next: &mut Next) -> bool {
        if self.removed_up_to >= next.compact_revision
            || self.housekeeper.reads.view().compaction_finished()
        {
            let views = self.housekeeper.worker.publish_view();
            next.old_views = views.map(|views| (views, Instant::now()));
        }
        next.old_views.is_some()
    }

    fn drop_garbage_if_due(&mut self, is_wanted: bool) -> Result<(), Fault> {
        let Some((tolerated_bytes, pace)) = self.volume.garbage_to_drop(is_wanted) else {
            return Ok(());
        };
        let is_urgent = pace == FlushPace::Full;
        if self.reclaims.drops_garbage() || !self.reclaims.garbage.may_begin(is_urgent) {
            return Ok(());
        }
        if let Some(full) = self.try_flush(pace)? {
            self.reclaims.garbage.fail(Vec::new(), full);
            return Ok(());
        }
        self.volume.set_unreclaimed(Some(0));
        let flusher = self.housekeeper.flusher.clone();
        let rewrite = move || flusher.drop_garbage(tolerated_bytes, pace);
        self.reclaims.garbage.start(Vec::new(), rewrite);
        Ok(())
    }
}
