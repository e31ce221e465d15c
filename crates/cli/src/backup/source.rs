//! An open location with its timelines.

use super::runtime;
use anyhow::bail;
use std::collections::HashSet;
use sternpost_backup::{
    Catalog, Keys, LeftOut, Location, Name, Repository, RestoreGoal, RestorePlan, Scope, Timeline,
};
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
    /// that fails after a listed file has gone starts again with a new listing.
    pub fn read<T>(
        open: impl Fn() -> anyhow::Result<Self>,
        mut work: impl FnMut(Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut source = open()?;
        for _ in 0..=RESTARTS_MAX {
            let listed = source.names();
            let error = match work(source) {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            source = match open() {
                Ok(now) if !listed.is_subset(&now.names()) => now,
                _ => return Err(error),
            };
            eprintln!("backups were deleted while they were read: listing them again");
        }
        bail!(
            "backups are deleted faster than they can be read: raise --sternpost-backup-retention, or read a copy"
        )
    }

    fn names(&self) -> HashSet<Name> {
        self.timelines().flat_map(Timeline::names).collect()
    }

    /// The timelines that the URL and `--timeline` select.
    pub fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.catalog
            .timelines
            .iter()
            .filter(|it| self.scope.contains(it))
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Runs work that fails `failures` times, and deletes one of ten files in its first `deletions`
    /// runs. Returns the result, which is the number of listed files, and the number of runs.
    fn read(failures: usize, deletions: usize) -> (Result<usize, String>, usize) {
        let dir = tempfile::tempdir().unwrap();
        let cluster = dir.path().join("4d5dd852dcdc9a84");
        fs::create_dir(&cluster).unwrap();
        let file = |nth: usize| cluster.join(format!("Incr-00000002-00000002-7-{nth}-99-5-1-9"));
        (1..=10).for_each(|nth| fs::write(file(nth), "x").unwrap());
        let url = Location::parse(dir.path().to_str().unwrap()).unwrap();
        let mut runs = 0;
        let open = || Backups::open(&url, None, Keys::default());
        let result = Backups::read(open, |source| {
            runs += 1;
            fs::write(file(10 + runs), "x").unwrap();
            if runs <= deletions {
                fs::remove_file(file(runs)).unwrap();
            }
            anyhow::ensure!(runs > failures, "a gap");
            Ok(source.names().len())
        });
        (result.map_err(|error| error.to_string()), runs)
    }

    #[test]
    fn only_work_that_fails_after_a_deletion_starts_again() {
        assert_eq!(read(2, 2), (Ok(10), 3));
        assert_eq!(read(0, 1), (Ok(10), 1));
        assert_eq!(read(9, 0), (Err("a gap".to_owned()), 1));
        assert_eq!(read(9, 1), (Err("a gap".to_owned()), 2));
    }

    #[test]
    fn endless_pruning_is_named_as_the_cause() {
        let (result, runs) = read(9, 9);
        assert!(result.unwrap_err().contains("deleted faster"));
        assert_eq!(runs, RESTARTS_MAX + 1);
    }
}
