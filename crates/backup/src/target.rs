//! Finds the one state that a revision or a time means. Times only select a state; they never
//! decide which files are combined.

use crate::{
    Backup, Catalog, Name, Reason, Repository, RestoreGoal, Scope, Timeline, entries::Entries,
    format_time, legacy::RestoreSet,
};
use anyhow::{anyhow, bail};

/// A file that is this much older than its predecessor shows a jump of the clock.
const CLOCK_SKEW_MILLIS_MAX: i64 = 5000;

/// The state to restore.
#[derive(Debug)]
pub struct RestorePlan {
    /// The timeline that contains the state.
    pub timeline: Timeline,
    /// The state within the timeline.
    pub(crate) goal: PlannedState,
    /// The state as the operator has named it.
    pub moment: RestoreGoal,
    /// Reasons why the state may not be the one that the operator expects.
    pub warnings: Vec<String>,
}

/// A state within a timeline.
#[derive(Debug, PartialEq, Eq)]
pub enum PlannedState {
    /// The state after the log entry with this index.
    Index(u64),
    /// The state that files of format 1 lead to.
    Legacy(RestoreSet),
}

impl RestorePlan {
    /// The state after the log entry `index` of a timeline.
    #[must_use]
    pub fn at(timeline: Timeline, index: u64) -> Self {
        Self {
            goal: PlannedState::Index(index),
            moment: RestoreGoal::Point(timeline.point(index)),
            timeline,
            warnings: Vec::new(),
        }
    }

    /// Chooses a timeline, and searches it and its ancestors. Without a `moment`, the target is the
    /// backup that the scope names, or else the newest state.
    pub async fn find(
        repository: &Repository,
        catalog: &Catalog,
        scope: &Scope,
        moment: Option<RestoreGoal>,
    ) -> anyhow::Result<Self> {
        let is_backup_alone = moment.is_none() && scope.backup.is_some();
        let moment = moment.unwrap_or(RestoreGoal::Latest);
        let chosen = match moment {
            RestoreGoal::Point(point) => {
                let found = catalog.get(point.timeline);
                found.ok_or_else(|| {
                    anyhow!(
                        "there is no timeline {}: `backup list` shows them",
                        point.timeline
                    )
                })?
            }
            _ => catalog.choose(scope, moment)?,
        };
        let (mut timeline, index_max) = match scope.backup {
            Some(name) => {
                let mut timeline = chosen.clone();
                timeline.start_at(name);
                (timeline, u64::MAX)
            }
            None => ancestor_at(catalog, chosen, moment),
        };
        if is_backup_alone {
            timeline.clear_increments();
            timeline.damaged.retain(|it| Some(it.name) == scope.backup);
        }
        let mut search = Search {
            repository,
            timeline,
            warnings: Vec::new(),
        };
        let goal = search.goal(moment, index_max).await?;
        let Search {
            timeline,
            mut warnings,
            ..
        } = search;
        let Some(goal) = goal else {
            let holders = others_with(repository, catalog, scope, timeline.id, moment).await;
            return Err(not_found(moment, &timeline, &holders));
        };
        let replaces = |it: &&Timeline| chosen.has_ended_before(it);
        if let Some(newer) = catalog
            .timelines
            .iter()
            .rfind(replaces)
            .filter(|_| moment == RestoreGoal::Latest)
        {
            warnings.push(format!(
                "the newer timeline {} of cluster {} has replaced this one",
                newer.id, newer.cluster
            ));
        }
        Ok(Self {
            timeline,
            goal,
            moment,
            warnings,
        })
    }
}

/// The error for a moment that `timeline` can't restore, but the `holders` can.
fn not_found(moment: RestoreGoal, timeline: &Timeline, holders: &[&Timeline]) -> anyhow::Error {
    let Some(first) = holders.first() else {
        return anyhow!(
            "{moment} is not archived, or lies in or behind a gap: choose a restorable state\n{timeline}"
        );
    };
    let list = String::from_iter(holders.iter().map(|it| format!("\n{it}")));
    anyhow!(
        "{moment} is not in timeline {}, but in another one: choose that, as with --timeline {}{list}",
        timeline.id,
        first.id
    )
}

/// The timelines other than `searched` that can restore `moment`, if that is a revision. A range also
/// spans the revisions that a restore has skipped, so only a search shows that.
async fn others_with<'a>(
    repository: &Repository,
    catalog: &'a Catalog,
    scope: &Scope,
    searched: u64,
    moment: RestoreGoal,
) -> Vec<&'a Timeline> {
    let mut found = Vec::new();
    if !matches!(moment, RestoreGoal::Revision(_)) {
        return found;
    }
    for timeline in &catalog.timelines {
        if timeline.id == searched || !scope.contains(timeline) {
            continue;
        }
        let mut search = Search {
            repository,
            timeline: timeline.clone(),
            warnings: Vec::new(),
        };
        if let Ok(Some(_)) = search.goal(moment, u64::MAX).await {
            found.push(timeline);
        }
    }
    found
}

/// The timeline in the lineage of `chosen` that contains a moment, and the highest index in that
/// timeline that the moment may mean.
fn ancestor_at(catalog: &Catalog, chosen: &Timeline, moment: RestoreGoal) -> (Timeline, u64) {
    let (mut found, mut index_max) = (chosen, u64::MAX);
    for (branch, parent) in chosen.lineage.iter().zip(&chosen.lineage[1..]) {
        let (own, parent) = (catalog.get(branch.timeline), catalog.get(parent.timeline));
        let is_earlier = match moment {
            RestoreGoal::Revision(revision) => {
                let has = |own: &Timeline| {
                    own.fulls
                        .iter()
                        .any(|it| it.backup.name.revision <= revision)
                };
                revision <= branch.parent_revision && !own.is_some_and(has)
            }
            RestoreGoal::Time(time) => {
                let millis = time.timestamp_millis();
                let seen = |it: Option<&Timeline>| Some(last_before(it?, millis)?.unix_millis);
                // The files count too, in case the clock was ahead when the timeline began.
                millis < branch.began_unix_millis && seen(own) <= seen(parent)
            }
            RestoreGoal::Latest | RestoreGoal::Point(_) => false,
        };
        if !is_earlier {
            break;
        }
        if let Some(parent) = parent {
            found = parent;
            if matches!(moment, RestoreGoal::Revision(_)) {
                index_max = branch.parent_index;
            }
        }
    }
    (found.clone(), index_max)
}

/// The file whose time is closest to `millis`, but not later.
pub fn last_before(timeline: &Timeline, millis: i64) -> Option<Name> {
    timeline
        .all_names()
        .filter(|it| it.unix_millis <= millis)
        .max_by_key(|it| (it.unix_millis, it.index))
}

/// A search in one timeline. Its methods return `None` for a state that can't be restored.
struct Search<'a> {
    repository: &'a Repository,
    timeline: Timeline,
    warnings: Vec<String>,
}

impl Search<'_> {
    async fn goal(
        &mut self,
        moment: RestoreGoal,
        index_max: u64,
    ) -> anyhow::Result<Option<PlannedState>> {
        let index = match moment {
            _ if RestoreSet::takes_precedence(&self.timeline, moment) => {
                return Ok(self.legacy(moment));
            }
            RestoreGoal::Point(point) => Some(point.index),
            RestoreGoal::Latest => self.latest().await?,
            RestoreGoal::Revision(revision) => match self.at_revision(revision).await? {
                Some(index) if index_max > 0 => Some(index.min(index_max)),
                _ => return Ok(self.legacy(moment)),
            },
            RestoreGoal::Time(time) => match last_before(&self.timeline, time.timestamp_millis()) {
                Some(file) => self.at_time(file, time.timestamp_millis()).await?,
                None => None,
            },
        };
        Ok(index
            .filter(|index| self.timeline.base_of(*index).is_some())
            .map(PlannedState::Index))
    }

    async fn latest(&self) -> anyhow::Result<Option<u64>> {
        let Some(latest) = self.timeline.latest() else {
            return Ok(None);
        };
        self.timeline
            .newest_history(self.repository, latest)
            .await?;
        Ok(Some(latest.index))
    }

    fn legacy(&mut self, moment: RestoreGoal) -> Option<PlannedState> {
        let files = &self.timeline.legacy;
        self.warnings.extend(RestoreSet::warnings(files, moment));
        RestoreSet::select(files, moment).map(PlannedState::Legacy)
    }

    async fn at_revision(&mut self, revision: i64) -> anyhow::Result<Option<u64>> {
        loop {
            let mut ranges = self.timeline.ranges().into_iter();
            let Some(range) =
                ranges.rfind(|it| (it.first.revision..=it.last.revision).contains(&revision))
            else {
                return Ok(None);
            };
            if range.last.revision == revision {
                return Ok(Some(range.last.index));
            }
            let creates_next = |Backup { name, .. }: &&Backup| {
                name.index <= range.last.index
                    && (name.first..=name.revision).contains(&(revision + 1))
            };
            let Some(file) = self.timeline.increments.iter().rfind(creates_next).cloned() else {
                return Ok(None);
            };
            if let Some(entries) = self.read(&file).await? {
                let last = entries.points().iter().rfind(|it| it.revision == revision);
                return Ok(last.map(|it| it.index));
            }
        }
    }

    /// Advances from the end of a file to the last entry that was seen by the time `millis`.
    async fn at_time(&mut self, from: Name, millis: i64) -> anyhow::Result<Option<u64>> {
        let is_misplaced = |it: Name| {
            if it.index > from.index {
                it.unix_millis < from.unix_millis - CLOCK_SKEW_MILLIS_MAX
            } else {
                it.index < from.index && it.unix_millis - CLOCK_SKEW_MILLIS_MAX > millis
            }
        };
        if self.timeline.names().any(is_misplaced) {
            self.warnings.push("a clock has jumped across this time, which may mean several states: check the revision".to_owned());
        }
        // Different tasks and members stamp the files, so their times are only nearly in order.
        let recent = from.unix_millis - CLOCK_SKEW_MILLIS_MAX..=millis;
        let mut end = self
            .timeline
            .names()
            .filter(|it| recent.contains(&it.unix_millis))
            .max()
            .unwrap_or(from);
        while let Some(&file) = self
            .timeline
            .chain(end.index, end.index.saturating_add(1))
            .first()
        {
            let file = file.clone();
            let Some(entries) = self.read(&file).await? else {
                continue;
            };
            let mut index = end.index;
            for time in entries.times().iter().filter(|it| it.index > end.index) {
                if time.unix_millis > millis {
                    if time.is_late {
                        self.warnings.push(format!(
                            "a member restarted, so the changes up to --at-point {} have no exact time, and may be missing",
                            self.timeline.point(time.index)
                        ));
                    }
                    return Ok(Some(index));
                }
                index = time.index;
            }
            end = file.name;
        }
        Ok(self.lasts_until(end, millis).then_some(end.index))
    }

    /// Whether the last state of a range stands for a later time.
    fn lasts_until(&mut self, end: Name, millis: i64) -> bool {
        let timeline = &self.timeline;
        let next = timeline.names().filter(|it| it.index > end.index).min();
        let Some(next) =
            next.filter(|it| !it.point().has_state_of(end.point()) && millis > end.unix_millis)
        else {
            return true;
        };
        // Without an archive, full backups are all that the operator expects.
        let is_planned = timeline
            .fulls
            .iter()
            .any(|it| it.backup.name == next && it.description.reason != Reason::Repair);
        let [from, to] = [end, next].map(|it| format_time(it.unix_millis));
        self.warnings.push(format!(
            "the changes between the backups of {from} and {to} are not archived"
        ));
        is_planned
            && timeline
                .names()
                .all(|it| it.is_full() || it.after >= end.index)
    }

    /// Downloads an increment. A damaged one is no longer used.
    async fn read(&mut self, file: &Backup) -> anyhow::Result<Option<Entries>> {
        let error = match self
            .repository
            .increment(file)
            .await
            .and_then(|it| Entries::new(file.name, it))
        {
            Ok(entries) => return Ok(Some(entries)),
            Err(error) => format!("{file}: {error}"),
        };
        // A wrong key or a failed request must not change which state is meant.
        if self.repository.is_intact(file).await? {
            bail!(error);
        }
        self.warnings.push(error);
        self.timeline.mark_damaged(file);
        Ok(None)
    }
}
