//! Reads a full backup and the increments that lead from it to the target state.

use super::{Backups, taken_at};
use crate::progress::progress;
use anyhow::{anyhow, bail};
use futures_util::StreamExt as _;
use std::{env, path::Path, pin::pin};
use sternpost_backup::{
    Backup, Description, Entries, FetchError, PlannedState, Replay, RestoreGoal, RestorePlan,
    Timeline, format_time, legacy, lineage,
};
use sternpost_datadir::snapshot::{self, Compactions, File};
use sternpost_proto::internal::{Increment, timeline::Cause};
use sternpost_storage::{HashKv, Importer, StatePoint};

/// The number of rows that are hashed in one step.
const HASH_STEP_ROWS: usize = 4096;

type Visit<'v, A, B> = dyn FnMut(&A, &B) -> anyhow::Result<()> + 'v;

/// A downloaded full backup, and the way from it to the target.
pub struct Recovery<'a> {
    source: &'a Backups,
    timeline: Timeline,
    goal: PlannedState,
    moment: RestoreGoal,
    file: File,
    /// The full backup.
    pub full: Backup,
    /// Its metadata.
    pub description: Description,
    /// The state that was reached. In format 1, only its revision is known.
    pub reached: StatePoint,
    reached_unix_millis: i64,
}

impl<'a> Recovery<'a> {
    /// Finds the state at a moment, and downloads the full backup for it.
    pub fn open(source: &'a Backups, moment: Option<RestoreGoal>) -> anyhow::Result<Self> {
        let RestorePlan { timeline, goal, .. } = source.target(&source.scope, moment)?;
        Self::of(
            source,
            timeline,
            goal,
            moment.unwrap_or(RestoreGoal::Latest),
        )
    }

    /// Downloads the newest intact full backup from which the goal can be reached.
    pub fn of(
        source: &'a Backups,
        mut timeline: Timeline,
        goal: PlannedState,
        moment: RestoreGoal,
    ) -> anyhow::Result<Self> {
        // The first reason, other than damage, why a backup could not be used.
        let mut obstacle = None;
        loop {
            let full = match &goal {
                PlannedState::Legacy(files) => files.full.clone(),
                PlannedState::Index(index) => {
                    let base = timeline.base_of(*index).map(|base| base.backup.clone());
                    base.ok_or_else(|| {
                        obstacle
                            .take()
                            .unwrap_or_else(|| no_backup(&timeline, moment))
                    })?
                }
            };
            match download(source, &full) {
                Ok((file, description)) => {
                    let (reached, reached_unix_millis) = (full.name.point(), full.name.unix_millis);
                    return Ok(Self {
                        source,
                        timeline,
                        goal,
                        moment,
                        file,
                        full,
                        description,
                        reached,
                        reached_unix_millis,
                    });
                }
                Err(error) if matches!(error, FetchError::Local(_)) || full.name.is_legacy() => {
                    bail!("{full}: {error}");
                }
                Err(error) => {
                    eprintln!("warning: {full}: {error}");
                    if matches!(error, FetchError::Inaccessible(_)) {
                        obstacle.get_or_insert_with(|| anyhow!("{full}: {error}"));
                    }
                }
            }
            timeline.mark_damaged(&full);
        }
    }

    /// Builds the target state in an empty store.
    pub fn restore(&mut self, store: &mut Importer) -> anyhow::Result<Compactions> {
        let mut imported = progress("restoring", self.file.bytes());
        snapshot::import_without_alarms(&self.file, store, &mut |bytes| {
            imported.add(bytes as u64)
        })?;
        let compactions = Compactions::of(&self.file)?;
        let checked = self.description.check(hash_kv(store, compactions)?);
        checked.map_err(|error| anyhow!("{} is damaged: {error}", self.full))?;
        let mut replay = Replay::new(compactions);
        match &self.goal {
            &PlannedState::Index(index) => {
                self.each_increment(index, &mut |entries| {
                    replay.apply(entries, store).map_err(anyhow::Error::from)
                })?;
                let name = format!("{}:{}", self.timeline.id, self.reached.digest);
                store.reset_digest(name.as_bytes());
            }
            PlannedState::Legacy(files) => {
                let mut replay = legacy::Replay::new(&snapshot::leases(&self.file)?);
                self.each_legacy_part(files.increments.clone(), &mut |increment, part| {
                    replay.apply(increment, *part, store)
                })?;
                replay.finish(store)?;
            }
        }
        store.lineage(lineage::branch_off(
            &self.timeline.lineage,
            self.reached,
            Cause::Restored,
        ));
        eprintln!("writing the store");
        replay.finish(store).map_err(anyhow::Error::from)
    }

    /// Calls `visit` on the rows of etcd's bucket `key`, up to the target.
    pub fn each_row(&mut self, visit: &mut Visit<'_, [u8], [u8]>) -> anyhow::Result<()> {
        self.file.each(b"key", visit)?;
        match &self.goal {
            &PlannedState::Index(index) => self.each_increment(index, &mut |entries| {
                entries
                    .rows()
                    .iter()
                    .try_for_each(|row| visit(&row.key, &row.value))
            }),
            PlannedState::Legacy(files) => {
                self.each_legacy_part(files.increments.clone(), &mut |increment, part| {
                    part.rows(increment)
                        .try_for_each(|row| visit(&row.key, &row.value))
                })
            }
        }
    }

    /// The highest revision that the backups of this cluster and its relatives have.
    pub fn highest_revision(&self) -> i64 {
        self.source.catalog.highest_revision(&self.timeline.lineage)
    }

    /// Describes the state that was reached, and how to get it again.
    pub fn summary(&self) -> String {
        let (revision, time) = (self.reached.revision, format_time(self.reached_unix_millis));
        let flags = match self.goal {
            PlannedState::Index(index) => format!("--at-point {}", self.timeline.point(index)),
            PlannedState::Legacy(_) => {
                format!("--timeline {} --at-revision {revision}", self.timeline.id)
            }
        };
        format!(
            "this is cluster {} at revision {revision} as of {time}; for the same state, pass {flags}",
            self.timeline.cluster
        )
    }

    /// Calls `visit` on the entries up to `index`. An unusable increment is replaced by others that
    /// overlap it.
    fn each_increment(
        &mut self,
        index: u64,
        visit: &mut dyn FnMut(&Entries) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let Backups {
            runtime,
            repository,
            ..
        } = self.source;
        while self.reached.index < index {
            if self.timeline.reach(self.reached.index, index) < index {
                bail!(
                    "the archive has a gap after revision {}: choose a restorable state\n{}",
                    self.reached.revision,
                    self.timeline
                );
            }
            let files: Vec<Backup> = self
                .timeline
                .chain(self.reached.index, index)
                .into_iter()
                .cloned()
                .collect();
            let mut progress = progress(
                "applying the archive",
                files.iter().map(|it| it.bytes).sum(),
            );
            let mut downloads = pin!(repository.increments(files.clone()));
            for (file, increment) in files
                .iter()
                .zip(std::iter::from_fn(|| runtime.block_on(downloads.next())))
            {
                // A missing key or a failed request is no gap.
                if let Err(error) = &increment
                    && runtime.block_on(repository.is_intact(file))?
                {
                    bail!("{file}: {error}");
                }
                let entries = match increment
                    .and_then(|it| Entries::new(file.name, it)?.between(self.reached, index))
                {
                    Ok(entries) => entries,
                    Err(error) => {
                        eprintln!("warning: {file}: {error}");
                        self.timeline.mark_damaged(file);
                        break;
                    }
                };
                visit(&entries)?;
                (self.reached, self.reached_unix_millis) =
                    (entries.end(), entries.end_unix_millis());
                progress.add(file.bytes);
            }
        }
        match self.moment {
            RestoreGoal::Revision(revision) if revision != self.reached.revision => Err(anyhow!(
                "revision {revision} is not archived\n{}",
                self.timeline
            )),
            _ => Ok(()),
        }
    }

    fn each_legacy_part(
        &mut self,
        files: Vec<Backup>,
        visit: &mut Visit<'_, Increment, legacy::RevisionRange>,
    ) -> anyhow::Result<()> {
        let Backups {
            runtime,
            repository,
            ..
        } = self.source;
        let mut position = legacy::Position::new(
            self.moment,
            self.reached.revision,
            self.description.history_id,
        );
        let mut progress = progress(
            "applying the archive",
            files.iter().map(|it| it.bytes).sum(),
        );
        let mut downloads = pin!(repository.increments(files.clone()));
        for (file, increment) in files
            .iter()
            .zip(std::iter::from_fn(|| runtime.block_on(downloads.next())))
        {
            let increment = increment.map_err(|error| anyhow!("{file}: {error}"))?;
            progress.add(file.bytes);
            if let Some(part) = position.advance(&increment) {
                visit(&increment, &part)?;
                self.reached_unix_millis = part
                    .unix_millis(&increment)
                    .unwrap_or(file.name.unix_millis);
            }
            if position.is_reached() {
                break;
            }
        }
        self.reached.revision = position.end()?;
        Ok(())
    }
}

fn no_backup(timeline: &Timeline, moment: RestoreGoal) -> anyhow::Error {
    anyhow!("no intact backup leads to {moment}: choose a restorable state\n{timeline}")
}

/// Downloads a snapshot to a file that is deleted when it is closed.
fn download(source: &Backups, full: &Backup) -> Result<(File, Description), FetchError> {
    eprintln!("reading the backup {full}, taken at {}", taken_at(full));
    let Backups {
        runtime,
        repository,
        ..
    } = source;
    let description = runtime
        .block_on(repository.describe(full))
        .map_err(|error| FetchError::Inaccessible(error.to_string()))?
        .ok_or_else(|| FetchError::Damaged("its metadata file is damaged".to_owned()))?;
    let scratch =
        tempfile::tempdir().map_err(|error| FetchError::local(&env::temp_dir(), &error))?;
    let path = scratch.path().join("snapshot");
    let mut received = progress("downloading", full.bytes);
    runtime.block_on(repository.fetch(full, &path, &mut |bytes| received.reach(bytes)))?;
    let file = open_checked(&path, full).map_err(|error| FetchError::Damaged(error.to_string()))?;
    Ok((file, description))
}

/// Opens a downloaded snapshot, and checks its SHA-256 and its origin.
fn open_checked(path: &Path, full: &Backup) -> anyhow::Result<File> {
    eprintln!("checking the SHA-256");
    let file = File::open(path)?;
    file.check()?;
    let point = snapshot::origin(&file)?.map(|origin| origin.point);
    match full.name.is_legacy() || point == Some(full.name.point()) {
        true => Ok(file),
        false => Err(anyhow!("damaged: its content doesn't match its name")),
    }
}

/// Computes the HashKV of a store that is being built. Unlike hashing the snapshot file, this
/// needs no memory for each key.
pub fn hash_kv(store: &mut Importer, compactions: Compactions) -> anyhow::Result<HashKv> {
    eprintln!("checking the HashKV");
    let view = store.view((compactions.finished, compactions.scheduled));
    let mut task = view?.hash_kv(0)?;
    loop {
        if let Some(hash) = task.step(HASH_STEP_ROWS)? {
            return Ok(hash);
        }
    }
}
