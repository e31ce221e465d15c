//! Reads a full backup and the increments that lead from it to the target state.

use super::{Backups, source::print_warnings, taken_at};
use crate::progress::progress;
use anyhow::{anyhow, bail};
use chrono::Utc;
use prost::Message as _;
use std::path::Path;
use sternpost_backup::{
    Backup, Base, Change, Context, FetchError, Reached, Replay, RestoreGoal, RestorePlan, Timeline,
    format_time, lineage,
};
use sternpost_datadir::snapshot::{self, Compactions, File, NoSpace};
use sternpost_process::scratch::Scratch;
use sternpost_proto::{
    internal::{History, timeline::Cause},
    mvccpb::KeyValue,
};
use sternpost_storage::{HashKv, Importer, StatePoint};

/// The number of rows that are hashed in one step.
const HASH_STEP_ROWS: usize = 4096;

/// A downloaded full backup, and the way from it to the target.
pub struct Recovery<'a> {
    source: &'a Backups,
    plan: RestorePlan,
    /// The full backup.
    pub base: Base,
    /// The state that was reached.
    pub reached: StatePoint,
    /// When the cluster reached that state.
    pub reached_unix_millis: i64,
    /// The context of that state, after [`Self::restore`].
    pub context: Context,
}

impl<'a> Recovery<'a> {
    /// Finds the state at a moment, and downloads the full backup for it.
    pub fn open(source: &'a Backups, moment: Option<RestoreGoal>) -> anyhow::Result<Self> {
        if let Some(moment) = moment {
            // The members' clocks may be ahead of this host's.
            let files = source.timelines().flat_map(Timeline::names);
            let now_millis = Utc::now().timestamp_millis();
            moment.check_is_past(files.map(|it| it.unix_millis).fold(now_millis, i64::max))?;
        }
        Self::of(source, source.target(&source.scope, moment)?)
    }

    /// Downloads the newest intact full backup from which the goal can be reached.
    pub fn of(source: &'a Backups, mut plan: RestorePlan) -> anyhow::Result<Self> {
        // The first reason, other than damage, why a backup could not be used.
        let mut obstacle = None;
        while let Some(full) = plan.files().map(|(full, _)| full.clone()) {
            let error = match download(source, &full) {
                Ok(base) => {
                    return Ok(Self {
                        source,
                        plan,
                        base,
                        reached: full.name.point(),
                        reached_unix_millis: full.name.unix_millis,
                        context: Context::default(),
                    });
                }
                Err(error) => error,
            };
            if matches!(error, FetchError::Local(_)) || !plan.skip(&full) {
                bail!("{full}: {error}");
            }
            eprintln!("warning: {full}: {error}");
            if matches!(error, FetchError::Inaccessible(_)) {
                obstacle.get_or_insert_with(|| anyhow!("{full}: {error}"));
            }
        }
        let (moment, timeline) = (plan.moment, plan.timeline);
        Err(obstacle.unwrap_or_else(|| {
            anyhow!("no intact backup leads to {moment}: choose a restorable state\n{timeline}")
        }))
    }

    /// Builds the target state in an empty store.
    pub fn restore(&mut self, store: &mut Importer) -> anyhow::Result<Compactions> {
        let file = &self.base.file;
        let mut imported = progress("restoring", file.bytes());
        snapshot::import_without_alarms(file, store, &mut |bytes| imported.add(bytes as u64))?;
        let compactions = Compactions::of(file)?;
        let checked = self.base.description.check(hash_kv(store, compactions)?);
        checked.map_err(|error| anyhow!("{} is damaged: {error}", self.base.backup))?;
        let (mut replay, mut context) = (Replay::new(compactions), Context::of(file)?);
        self.follow(|changes| {
            changes.iter().for_each(|it| context.note(it));
            replay.apply(changes, store)
        })?;
        store.inherit(&context.history);
        self.context = context;
        let parent = &self.plan.timeline.lineage;
        store.lineage(lineage::branch_off(parent, self.reached, Cause::Restored));
        eprintln!("writing the store");
        replay.finish(store).map_err(anyhow::Error::from)
    }

    /// Calls `visit` on each put and deletion up to the target, with its time if the archive has
    /// that. A deletion has version 0.
    pub fn each_change(
        &mut self,
        visit: &mut impl FnMut(KeyValue, Option<i64>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut row = |row: &[u8], value: &[u8], times: &[(i64, i64)]| {
            let Some(changed) = change_of(row, value)? else {
                return Ok(());
            };
            let seen = times.partition_point(|(revision, _)| *revision < changed.mod_revision);
            visit(changed, times.get(seen).map(|(_, millis)| *millis))
        };
        let file = &self.base.file;
        file.each(b"key", &mut |key: &[u8], value: &[u8]| row(key, value, &[]))?;
        let mut times = Vec::new();
        self.follow(|changes| {
            changes.iter().try_for_each(|change| match change {
                Change::Row(it) => row(&it.key, &it.value, &times),
                Change::Times(next) => {
                    times.clone_from(next);
                    Ok(())
                }
                _ => Ok(()),
            })
        })
    }

    /// The terms that the last file on the way to the target records.
    pub fn history(&self) -> anyhow::Result<History> {
        let last = self.plan.files().and_then(|(_, mut after)| after.pop());
        match last {
            Some(last) => self.source.history_in(last),
            None => Ok(Context::of(&self.base.file)?.history),
        }
    }

    /// The highest revision that the backups of this cluster and its relatives have.
    pub fn highest_revision(&self) -> i64 {
        self.source
            .catalog
            .highest_revision(&self.plan.timeline.lineage)
    }

    /// Describes the state that was reached, and how to get it again.
    pub fn summary(&self) -> String {
        let (revision, time) = (self.reached.revision, format_time(self.reached_unix_millis));
        let (cluster, flags) = (&self.plan.timeline.cluster, self.plan.flags(self.reached));
        format!(
            "this is cluster {cluster} at revision {revision} as of {time}; for the same state, pass {flags}"
        )
    }

    /// Calls `visit` on the archived changes up to the target.
    fn follow(
        &mut self,
        mut visit: impl FnMut(&[Change]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let files = self.plan.files().into_iter().flat_map(|(_, after)| after);
        let mut progress = progress("applying the archive", files.map(|it| it.bytes).sum());
        let mut visit = |changes: &[Change], bytes| visit(changes).map(|()| progress.add(bytes));
        let followed = self
            .plan
            .follow(&self.source.repository, &self.base, &mut visit);
        let followed = self.source.runtime.block_on(followed);
        print_warnings(&mut self.plan);
        let Reached { point, unix_millis } = followed?;
        (self.reached, self.reached_unix_millis) = (point, unix_millis);
        Ok(())
    }
}

/// Decodes a row of etcd's bucket `key`. The row without a key only records that a restore has
/// raised the revision.
fn change_of(row: &[u8], value: &[u8]) -> anyhow::Result<Option<KeyValue>> {
    let mut changed = KeyValue::decode(value)?;
    changed.mod_revision = row.first_chunk().map_or(0, |it| i64::from_be_bytes(*it));
    // The suffix `t` marks a tombstone.
    if row.get(17) == Some(&b't') {
        changed.version = 0;
    }
    Ok(Some(changed).filter(|it| !it.key.is_empty()))
}

/// Downloads a snapshot to a file that is deleted when it is closed.
fn download(source: &Backups, full: &Backup) -> Result<Base, FetchError> {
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
    let scratch = Scratch::new().map_err(|error| FetchError::Local(error.to_string()))?;
    let path = scratch.path().join("snapshot");
    let mut received = progress("downloading", full.bytes);
    runtime.block_on(repository.fetch(full, &path, &mut |bytes| received.reach(bytes)))?;
    let file = open_checked(&path, full).map_err(|error| {
        if error.is::<NoSpace>() {
            FetchError::Local(error.to_string())
        } else {
            FetchError::Damaged(error.to_string())
        }
    })?;
    Ok(Base {
        backup: full.clone(),
        description,
        file,
    })
}

/// Opens a downloaded snapshot, and checks its SHA-256 and its origin.
fn open_checked(path: &Path, full: &Backup) -> anyhow::Result<File> {
    eprintln!("checking the SHA-256");
    let file = File::open(path)?;
    file.check()?;
    let point = snapshot::origin(&file)?.map(|origin| origin.point);
    if full.name.restore_point().is_none() || point == Some(full.name.point()) {
        Ok(file)
    } else {
        Err(anyhow!("damaged: its content doesn't match its name"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tombstone_has_version_zero_and_a_raised_revision_is_no_change() {
        let decoded = |key: &'static [u8], suffix: &[u8]| {
            let kv = KeyValue {
                key: key.into(),
                version: 3,
                ..KeyValue::default()
            };
            let row = [&7_i64.to_be_bytes()[..], &[0; 9], suffix].concat();
            let changed = change_of(&row, &kv.encode_to_vec()).unwrap();
            changed.map(|it| (it.mod_revision, it.version))
        };
        assert_eq!(decoded(b"k", b""), Some((7, 3)));
        assert_eq!(decoded(b"k", b"t"), Some((7, 0)));
        assert_eq!(decoded(b"", b""), None);
    }
}
