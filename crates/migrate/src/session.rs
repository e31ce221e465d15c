//! Runs the steps of a migration, from its first request until the copy is finished.

use crate::{
    compare::{Equal, compare},
    errors::MigrateError,
    fetch,
    follow::follow,
    journal::Journal,
    options::MigrateOptions,
    replica::Replica,
    source::SourceCluster,
    stop_signal::StopSignal,
    write_block::WriteBlock,
};
use anyhow::anyhow;
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_storage::Importer;
use tokio::runtime::Runtime;
use tokio_util::task::AbortOnDropHandle;

/// How long to wait for changes before the other periodic tasks are checked.
const JOURNAL_WAIT: Duration = Duration::from_millis(20);
/// How often the source is asked for its newest revision.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often leases, users and compactions are synchronized.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between comparisons. For a large source, each comparison downloads a new snapshot.
const COMPARE_INTERVAL: Duration = Duration::from_secs(600);
/// The final comparison is skipped if the previous comparison took longer than this. Writes are
/// stopped during the final comparison, so a slow one would prolong the outage.
const FINAL_COMPARE_MAX: Duration = Duration::from_millis(300);
/// The source counts as idle after this long without a write. The wait is skipped if this migration
/// has blocked writes on the source.
const QUIET_PERIOD: Duration = Duration::from_millis(200);
/// The copy has caught up if it is at most this many revisions behind.
const CAUGHT_UP_LAG: i64 = 1000;

/// The progress of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrateProgress {
    /// The number of bytes of the snapshot that were downloaded.
    Fetched(u64),
    /// The number of snapshot bytes imported so far, and the snapshot's total size.
    Imported(u64, u64),
    /// The newest revision of the copy, and that of the source.
    Following(i64, i64),
    /// A comparison has proved that the copy is equal to the source.
    Equal(Equal),
    /// The copy has caught up. Writers may be stopped at any time, and a stop signal now finishes
    /// the migration.
    Ready,
    /// A stop signal was received, but the source is still receiving writes. It has advanced by
    /// this many revisions.
    WritesContinue(i64),
    /// The source doesn't respond, and the request will be retried.
    Retrying(String),
    /// Changes were missed, so the copy starts again.
    Restarting(String),
}

/// The result of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The last revision of the copy.
    pub revision: i64,
    /// The last comparison.
    pub equal: Equal,
    /// The maximum number of revisions by which the copy was behind after it had caught up.
    pub lag_max: i64,
    /// The time from the stop signal until the directory was finished. If the migration blocked
    /// writes on the source, the time is measured from just before they were blocked.
    pub ending: Duration,
    /// The time since the first request.
    pub took: Duration,
    /// The number of revisions that the source has created since the copy was finished. These
    /// revisions are missing from the copy. `None` if the source no longer responds.
    pub missed: Option<i64>,
}

/// The state of a migration. It is kept if the copy has to start again from a new snapshot.
pub struct MigrationSession<'a> {
    source: Arc<SourceCluster>,
    runtime: &'a Runtime,
    options: &'a MigrateOptions,
    stop: &'a StopSignal,
    begun: Instant,
    /// The start of the final phase.
    ending: Instant,
    write_block: WriteBlock,
    revision: i64,
    equal: Option<Equal>,
    /// The duration of the last comparison.
    compare_time: Duration,
    lag_max: i64,
    caught_up: bool,
}

impl<'a> MigrationSession<'a> {
    /// A migration that has not sent any request yet.
    pub fn new(
        source: Arc<SourceCluster>,
        runtime: &'a Runtime,
        options: &'a MigrateOptions,
        stop: &'a StopSignal,
    ) -> Self {
        let now = Instant::now();
        Self {
            source,
            runtime,
            options,
            stop,
            begun: now,
            ending: now,
            write_block: WriteBlock::Off,
            revision: 0,
            equal: None,
            compare_time: Duration::ZERO,
            lag_max: 0,
            caught_up: false,
        }
    }

    /// Lets the source accept writes again, if this migration has blocked them.
    pub fn release(&mut self) -> Result<(), MigrateError> {
        let send = async |request| self.source.alarm(request).await;
        Ok(self.runtime.block_on(self.write_block.release(send))?)
    }

    /// Fills the store with all data of the source. Returns the revisions of the last finished and
    /// the last scheduled compaction.
    pub fn fill(
        &mut self,
        store: &mut Importer,
        scratch: &Path,
        on_progress: &mut dyn FnMut(MigrateProgress),
    ) -> Result<(i64, i64), MigrateError> {
        (self.equal, self.caught_up) = (None, false);
        let users = self.runtime.block_on(self.source.users())?;
        let before = self.runtime.block_on(self.source.revision())?;
        let journal = Journal::create(&scratch.join("changes"))
            .map_err(|error| anyhow!("{}: {error}", scratch.display()))?;
        let journal = Arc::new(journal);
        let following = follow(self.source.clone(), before + 1, journal.clone());
        let _following = AbortOnDropHandle::new(self.runtime.spawn(following));

        let mut fetched = |bytes| on_progress(MigrateProgress::Fetched(bytes));
        let file = fetch::snapshot(&self.source, self.runtime, scratch, &mut fetched)?;
        let (mut imported, total) = (0, file.bytes());
        let source = self.source.clone();
        let mut replica = Replica::begin(
            (&source, self.runtime),
            store,
            (&file, users),
            &mut |bytes| {
                imported += bytes as u64;
                on_progress(MigrateProgress::Imported(imported, total));
            },
        )?;
        drop(file);

        self.follow(&mut replica, &journal, scratch, on_progress)?;
        self.end(&mut replica, &journal, scratch, on_progress)?;
        self.revision = replica.revision();
        Ok(replica.compactions())
    }

    /// Follows the source until the copy has passed a comparison. Unless `auto_finish` is set, it
    /// also waits for a stop signal.
    fn follow(
        &mut self,
        replica: &mut Replica<'_>,
        journal: &Journal,
        scratch: &Path,
        on_progress: &mut dyn FnMut(MigrateProgress),
    ) -> Result<(), MigrateError> {
        let [mut polled, mut synced, mut compared] = [None; 3];
        loop {
            let changes = journal.take(JOURNAL_WAIT)?;
            let is_idle = changes.is_empty();
            tolerate_unreachable(replica.apply(changes), on_progress)?;
            if is_due(polled, POLL_INTERVAL) || is_idle && !self.caught_up {
                self.check_aborted()?;
                tolerate_unreachable(self.poll_lag(replica, on_progress), on_progress)?;
                polled = Some(Instant::now());
            }
            if !self.caught_up {
                continue;
            }
            if is_due(synced, SYNC_INTERVAL) {
                tolerate_unreachable(replica.sync_metadata(false, scratch), on_progress)?;
                replica.remove_compacted()?;
                synced = Some(Instant::now());
            }
            let every = match self.equal {
                Some(_) => COMPARE_INTERVAL.max(self.compare_time * 20),
                None => POLL_INTERVAL,
            };
            if is_due(compared, every) {
                let is_first = self.equal.is_none();
                let done = replica.sync_metadata(true, scratch);
                tolerate_unreachable(
                    done.and_then(|()| self.compare(replica, scratch, on_progress)),
                    on_progress,
                )?;
                if is_first && self.equal.is_some() {
                    on_progress(MigrateProgress::Ready);
                }
                compared = Some(Instant::now());
            }
            if self.equal.is_some() && (self.options.auto_finish || self.stop.received() > 0) {
                return Ok(());
            }
        }
    }

    /// Fails after a second stop signal, which aborts the migration.
    fn check_aborted(&self) -> Result<(), MigrateError> {
        match self.stop.received() {
            0 | 1 => Ok(()),
            _ => Err(MigrateError::Fatal(
                "stopped: the copy is incomplete".to_owned(),
            )),
        }
    }

    fn poll_lag(
        &mut self,
        replica: &Replica<'_>,
        on_progress: &mut dyn FnMut(MigrateProgress),
    ) -> Result<(), MigrateError> {
        let newest = self.runtime.block_on(self.source.revision())?;
        let lag = newest - replica.revision();
        self.caught_up |= lag <= CAUGHT_UP_LAG;
        if self.caught_up {
            self.lag_max = self.lag_max.max(lag);
        }
        on_progress(MigrateProgress::Following(replica.revision(), newest));
        Ok(())
    }

    fn compare(
        &mut self,
        replica: &mut Replica<'_>,
        scratch: &Path,
        on_progress: &mut dyn FnMut(MigrateProgress),
    ) -> Result<(), MigrateError> {
        let begun = Instant::now();
        let equal = compare(replica, scratch)?;
        self.compare_time = begun.elapsed();
        self.equal = Some(equal);
        on_progress(MigrateProgress::Equal(equal));
        Ok(())
    }

    /// Applies the last changes, and returns as soon as the source has no further changes.
    fn end(
        &mut self,
        replica: &mut Replica<'_>,
        journal: &Journal,
        scratch: &Path,
        on_progress: &mut dyn FnMut(MigrateProgress),
    ) -> Result<(), MigrateError> {
        self.ending = Instant::now();
        if self.options.stops_writes {
            // Catch up before stopping writes, to keep the write outage short.
            tolerate_unreachable(self.apply_up_to_now(replica, journal, scratch), on_progress)?;
            self.ending = Instant::now();
        }
        let mut reported_at = self.ending;
        loop {
            self.check_aborted()?;
            let before = replica.revision();
            match self.catch_up(replica, journal, scratch, on_progress) {
                Ok(0) => return Ok(()),
                Ok(_) if reported_at.elapsed() < POLL_INTERVAL => {}
                Ok(_) => {
                    on_progress(MigrateProgress::WritesContinue(replica.revision() - before));
                    reported_at = Instant::now();
                }
                done => tolerate_unreachable(done.map(|_| ()), on_progress)?,
            }
        }
    }

    /// Catches up with the source. Returns the number of revisions that the source has created in
    /// the meantime.
    fn catch_up(
        &mut self,
        replica: &mut Replica<'_>,
        journal: &Journal,
        scratch: &Path,
        on_progress: &mut dyn FnMut(MigrateProgress),
    ) -> Result<i64, MigrateError> {
        if self.options.stops_writes {
            let send = async |request| self.source.alarm(request).await;
            self.runtime.block_on(self.write_block.raise(send))?;
        }
        self.apply_up_to_now(replica, journal, scratch)?;
        let newest = self.runtime.block_on(self.source.revision())?;
        if newest == replica.revision() && self.compare_time <= FINAL_COMPARE_MAX {
            self.compare(replica, scratch, on_progress)?;
        }
        if self.write_block != WriteBlock::On {
            std::thread::sleep(QUIET_PERIOD);
        }
        // Sync users and the auth status explicitly: changes to them create no revision, so the
        // revision check below would miss them.
        replica.sync_metadata(false, scratch)?;
        let newest = self.runtime.block_on(self.source.revision())?;
        Ok(newest - replica.revision())
    }

    /// Applies everything up to the source's current revision, and makes it durable.
    fn apply_up_to_now(
        &self,
        replica: &mut Replica<'_>,
        journal: &Journal,
        scratch: &Path,
    ) -> Result<(), MigrateError> {
        let newest = self.runtime.block_on(self.source.revision())?;
        while replica.revision() < newest {
            self.check_aborted()?;
            replica.apply(journal.take(POLL_INTERVAL)?)?;
        }
        replica.sync_metadata(false, scratch)?;
        Ok(replica.store.flush()?)
    }

    /// Returns the result of the migration. Call it after the directory has been moved to its final
    /// path.
    pub fn report(&self) -> Report {
        let ending = self.ending.elapsed();
        let now = self.runtime.block_on(self.source.revision());
        Report {
            revision: self.revision,
            equal: self.equal.unwrap_or_default(),
            lag_max: self.lag_max,
            ending,
            took: self.begun.elapsed(),
            missed: now.ok().map(|now| now - self.revision),
        }
    }
}

fn is_due(last: Option<Instant>, every: Duration) -> bool {
    last.is_none_or(|last| last.elapsed() >= every)
}

/// Reports an unreachable source as progress instead of as an error, because the request is retried
/// later.
fn tolerate_unreachable(
    done: Result<(), MigrateError>,
    on_progress: &mut dyn FnMut(MigrateProgress),
) -> Result<(), MigrateError> {
    match done {
        Err(MigrateError::Unreachable(why)) => {
            on_progress(MigrateProgress::Retrying(why));
            Ok(())
        }
        done => done,
    }
}
