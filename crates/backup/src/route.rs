//! The way to a planned state: a full backup, and the changes that follow it.

use crate::{
    Backup, Change, Description, Repository, RestoreGoal, RestorePlan, entries::Entries,
    target::PlannedState,
};
use anyhow::bail;
use futures_util::{StreamExt as _, stream};
use std::pin::pin;
use sternpost_datadir::snapshot::File;
use sternpost_storage::StatePoint;

/// Receives changes, and the size of the file that they come from.
pub type Visit<'v> = dyn FnMut(&[Change], u64) -> anyhow::Result<()> + 'v;

/// A downloaded full backup.
pub struct Base {
    /// The stored file.
    pub backup: Backup,
    /// Its metadata.
    pub description: Description,
    /// The snapshot.
    pub file: File,
}

/// The state that a restore has reached.
#[derive(Clone, Copy, Debug)]
pub struct Reached {
    /// The state. Index and digest are 0 if the files don't record them.
    pub point: StatePoint,
    /// When the cluster had it.
    pub unix_millis: i64,
}

impl Base {
    /// The state in the snapshot.
    #[must_use]
    pub fn state(&self) -> Reached {
        Reached {
            point: self.backup.name.point(),
            unix_millis: self.backup.name.unix_millis,
        }
    }
}

impl RestorePlan {
    /// The newest usable full backup that leads to the state, and the increments after it.
    #[must_use]
    pub fn files(&self) -> Option<(&Backup, Vec<&Backup>)> {
        match &self.goal {
            &PlannedState::Index(index) => {
                let base = &self.timeline.base_of(index)?.backup;
                Some((base, self.timeline.chain(base.name.index, index)))
            }
            PlannedState::Legacy(files) => Some((&files.full, files.increments.iter().collect())),
        }
    }

    /// Stops using a full backup. Returns whether an earlier one may stand in for it.
    pub fn skip(&mut self, full: &Backup) -> bool {
        self.timeline.mark_damaged(full);
        self.files().is_none_or(|(base, _)| base != full)
    }

    /// The flags of `snapshot restore` that lead to the same state again.
    #[must_use]
    pub fn flags(&self, reached: StatePoint) -> String {
        match self.goal {
            PlannedState::Index(index) => format!("--at-point {}", self.timeline.point(index)),
            PlannedState::Legacy(_) => format!(
                "--timeline {} --at-revision {}",
                self.timeline.id, reached.revision
            ),
        }
    }

    /// Calls `visit` on the changes that lead from `base` to the state. An unusable increment adds
    /// a warning, and is replaced by others that overlap it.
    pub async fn follow(
        &mut self,
        repository: &Repository,
        base: &Base,
        visit: &mut Visit<'_>,
    ) -> anyhow::Result<Reached> {
        let index = match &self.goal {
            PlannedState::Index(index) => *index,
            PlannedState::Legacy(files) => {
                return files.follow(repository, base, self.moment, visit).await;
            }
        };
        let mut reached = base.state();
        while reached.point.index < index {
            reached = self.advance(repository, reached, index, visit).await?;
        }
        if let RestoreGoal::Revision(revision) = self.moment
            && revision != reached.point.revision
        {
            bail!("revision {revision} is not archived\n{}", self.timeline);
        }
        let name = format!("{}:{}", self.timeline.id, reached.point.digest);
        visit(&[Change::NameState(name)], 0)?;
        Ok(reached)
    }

    /// Advances to the entry `index`, or to the first damaged increment.
    async fn advance(
        &mut self,
        repository: &Repository,
        mut reached: Reached,
        index: u64,
        visit: &mut Visit<'_>,
    ) -> anyhow::Result<Reached> {
        if self.timeline.reach(reached.point.index, index) < index {
            bail!(
                "the archive has a gap after revision {}: choose a restorable state\n{}",
                reached.point.revision,
                self.timeline
            );
        }
        let files = self.timeline.chain(reached.point.index, index);
        let files: Vec<Backup> = files.into_iter().cloned().collect();
        let mut downloads = pin!(stream::iter(&files).zip(repository.increments(files.clone())));
        while let Some((file, increment)) = downloads.next().await {
            // A missing key or a failed request is no gap.
            if let Err(error) = &increment
                && repository.is_intact(file).await?
            {
                bail!("{file}: {error}");
            }
            match increment
                .and_then(|it| Entries::new(file.name, it)?.between(reached.point, index))
            {
                Ok(entries) => {
                    reached = Reached {
                        point: entries.end(),
                        unix_millis: entries.end_unix_millis(),
                    };
                    visit(&[entries.context(), entries.revision_times()], 0)?;
                    visit(&entries.into_changes(), file.bytes)?;
                }
                Err(error) => {
                    self.warnings.push(format!("{file}: {error}"));
                    self.timeline.mark_damaged(file);
                    break;
                }
            }
        }
        Ok(reached)
    }
}
