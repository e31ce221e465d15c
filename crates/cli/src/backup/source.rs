//! An open location with its timelines.

use super::runtime;
use anyhow::{anyhow, bail};
use std::collections::{HashMap, HashSet};
use sternpost_backup::{
    Backup, Catalog, Keys, LeftOut, Location, Name, Repository, RestoreGoal, RestorePlan, Scope,
    Timeline,
};
use sternpost_proto::internal::History;
use tokio::runtime::Runtime;

/// How often a command starts again because files were deleted under it.
const RESTARTS_MAX: usize = 5;

/// The backups that a URL refers to.
pub struct Backups {
    pub repository: Repository,
    pub catalog: Catalog,
    pub scope: Scope,
    pub runtime: Runtime,
}

impl Backups {
    /// Lists a location. The URL may end in a cluster ID, or in the name of a backup.
    pub fn open(url: &Location, timeline: Option<u64>, keys: Keys) -> anyhow::Result<Self> {
        let runtime = runtime()?;
        let (location, scope) = runtime.block_on(Scope::split(url))?;
        let repository = runtime
            .block_on(async { Repository::open(&location) })?
            .with_keys(keys);
        let catalog =
            runtime.block_on(Catalog::load_around(&repository, scope.cluster.as_deref()))?;
        Ok(Self {
            repository,
            catalog,
            scope: Scope { timeline, ..scope },
            runtime,
        })
    }

    /// Runs `work` on the backups that `open` lists. A running cluster prunes its backups, so work
    /// that fails after pruning starts again with a new listing.
    pub fn read<T>(
        open: impl Fn() -> anyhow::Result<Self>,
        mut work: impl FnMut(Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let (mut source, mut restarts) = (open()?, 0);
        loop {
            let listed = source.names();
            let error = match work(source) {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            source = match open() {
                Ok(now) if is_pruned(&listed, &now.names()) => now,
                _ => return Err(error),
            };
            if restarts == RESTARTS_MAX {
                bail!(
                    "backups were pruned during every attempt: raise --sternpost-backup-retention, or read a copy\nthe last attempt ended with: {error}"
                );
            }
            restarts += 1;
            eprintln!("warning: starting again, because backups were pruned meanwhile: {error}");
        }
    }

    fn names(&self) -> HashSet<Name> {
        let timelines = self.catalog.timelines.iter();
        timelines.flat_map(Timeline::names).collect()
    }

    /// The timelines that the URL and `--timeline` select.
    pub fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.catalog
            .timelines
            .iter()
            .filter(|it| self.scope.contains(it))
    }

    /// The terms up to the end of an increment; empty if it doesn't record them.
    pub fn history_in(&self, increment: &Backup) -> anyhow::Result<History> {
        let read = self.runtime.block_on(self.repository.increment(increment));
        let read = read.map_err(|error| anyhow!("{increment}: {error}"))?;
        Ok(read.history.unwrap_or_default())
    }

    /// The replaced timelines with writes that the current ones may lack.
    pub fn left_out(&self) -> Vec<LeftOut<'_>> {
        let found = self.catalog.left_out(&self.repository, &self.scope);
        self.runtime.block_on(found)
    }

    /// Prints which timelines a restore of the newest state leaves out. Returns the question to the
    /// operator, if a rollback has lost the writes of one.
    pub fn report(&self, url: &str, left_out: &[LeftOut<'_>]) -> Option<String> {
        for LeftOut { timeline, last, .. } in left_out {
            let (id, revision) = (timeline.id, last.revision);
            eprintln!(
                "warning: the replaced timeline {id} in {url} is left out, with its later writes up to revision {revision}: --timeline {id} selects it"
            );
        }
        let lost = left_out.iter().filter(|it| it.is_rolled_back);
        let lost = Vec::from_iter(lost.map(|it| it.timeline));
        let all = self.catalog.current(&self.scope);
        let list = String::from_iter(all.iter().chain(&lost).map(|it| format!("\n{it}")));
        (!lost.is_empty()).then(|| format!(
            "{url} has several histories, because a rollback of the cluster has lost archived writes: choose one with --timeline{list}"
        ))
    }

    /// Finds the state to restore, and prints the warnings about it.
    pub fn target(
        &self,
        scope: &Scope,
        moment: Option<RestoreGoal>,
    ) -> anyhow::Result<RestorePlan> {
        let mut target = self.runtime.block_on(RestorePlan::find(
            &self.repository,
            &self.catalog,
            scope,
            moment,
        ))?;
        print_warnings(&mut target);
        Ok(target)
    }
}

/// Prints the warnings that a plan has collected since the last call.
pub fn print_warnings(plan: &mut RestorePlan) {
    for warning in plan.warnings.drain(..) {
        eprintln!("warning: {warning}");
    }
}

/// Whether files have gone, but no timeline has lost its newest state.
fn is_pruned(before: &HashSet<Name>, now: &HashSet<Name>) -> bool {
    let mut ends = HashMap::new();
    for name in now {
        let end = ends.entry(name.timeline).or_insert(0);
        *end = name.index.max(*end);
    }
    let is_passed = |it: &Name| ends.get(&it.timeline).is_some_and(|end| it.index <= *end);
    !before.is_subset(now) && before.iter().all(is_passed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{IdentityFlag, MomentFlags};
    use clap::{Args as _, Command, FromArgMatches as _};
    use std::fs;

    /// Runs work that fails `failures` times, on ten files of the timeline 7 and one of the timeline 8.
    /// Each run deletes the next of `deleted`. Returns the number of runs, and the error.
    fn read(flags: &[&str], failures: usize, deleted: &[(u64, u64)]) -> (usize, Option<String>) {
        let dir = tempfile::tempdir().unwrap();
        let cluster = dir.path().join("4d5dd852dcdc9a84");
        fs::create_dir(&cluster).unwrap();
        let file = |(timeline, index)| {
            cluster.join(format!("Incr-00000002-00000002-{timeline}-0-{index}-5-1-9"))
        };
        for it in (1..=10).map(|index| (7, index)).chain([(8, 1)]) {
            fs::write(file(it), "x").unwrap();
        }
        let command = MomentFlags::augment_args(Command::new("test").no_binary_name(true));
        let moment = MomentFlags::from_arg_matches(&command.get_matches_from(flags)).unwrap();
        let (url, mut runs) = (dir.path().to_str().unwrap(), 0);
        let result = moment.read(url, &IdentityFlag::default(), |source| {
            assert_eq!(source.names().len(), 11 - runs);
            if let Some(it) = deleted.get(runs) {
                fs::remove_file(file(*it)).unwrap();
            }
            runs += 1;
            anyhow::ensure!(runs > failures, "a gap");
            Ok(())
        });
        (runs, result.err().map(|error| error.to_string()))
    }

    #[test]
    fn only_work_that_fails_after_pruning_starts_again() {
        let gap = || Some("a gap".to_owned());
        assert_eq!(read(&[], 2, &[(7, 1), (7, 2)]), (3, None));
        assert_eq!(read(&[], 0, &[(7, 1)]), (1, None));
        assert_eq!(read(&[], 9, &[]), (1, gap()));
        assert_eq!(read(&[], 9, &[(7, 1)]), (2, gap()));
    }

    #[test]
    fn no_older_state_stands_in_for_a_deleted_one() {
        let refused = (1, Some("a gap".to_owned()));
        assert_eq!(read(&[], 1, &[(7, 10)]), refused);
        assert_eq!(read(&[], 1, &[(8, 1)]), refused);
        let time = ["--at-time", "2026-12-24T10:15:00Z"];
        assert_eq!(read(&time, 1, &[(7, 1)]), refused);
        assert_eq!(read(&["--at-revision", "2"], 1, &[(7, 1)]), refused);
    }

    #[test]
    fn endless_pruning_is_named_beside_the_last_error() {
        let (runs, error) = read(&[], 9, &Vec::from_iter((1..10).map(|index| (7, index))));
        let error = error.unwrap();
        assert!(error.contains("were pruned") && error.ends_with("a gap"));
        assert_eq!(runs, RESTARTS_MAX + 1);
    }
}
