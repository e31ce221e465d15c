//! An open location with its timelines.

use super::runtime;
use sternpost_backup::{
    Catalog, Keys, LeftOut, Location, Repository, RestoreGoal, RestorePlan, Scope, Timeline,
};
use tokio::runtime::Runtime;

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
