//! Turns the plan for the newest state into one that passes as many past changes as it can.

use crate::{Name, Repository, RestorePlan, target::PlannedState};
use std::ops::RangeInclusive;
use sternpost_storage::terms::{Relation, compare};

impl RestorePlan {
    /// Ends the plan with the archive if only full backups follow it, as after a `backup save` that
    /// the archive hasn't caught up with. A running cluster has the revisions `live`, which must
    /// include those that are left out.
    pub async fn end_with_archive(
        self,
        repository: &Repository,
        live: RangeInclusive<i64>,
    ) -> anyhow::Result<Self> {
        let timeline = &self.timeline;
        let last = timeline.increments.iter().max_by_key(|it| it.name.index);
        let (PlannedState::Index(_), Some(newest), Some(last)) =
            (&self.goal, timeline.latest(), last)
        else {
            return Ok(self);
        };
        let end = last.name.point();
        if end.index >= newest.index || timeline.base_of(end.index).is_none() {
            return Ok(self);
        }
        if !newest.point().has_state_of(end) {
            if !live.contains(&end.revision) || !live.contains(&newest.revision) {
                return Ok(self);
            }
            // After a rollback, the archive may have writes that the cluster has lost.
            let archived = repository.increment(last).await?.history;
            let saved = timeline.history_of(repository, newest).await?;
            if archived.is_none_or(|it| compare(&saved, &it).relation != Relation::Contains) {
                return Ok(self);
            }
        }
        Ok(Self::at(self.timeline, end.index))
    }

    /// Passes over the full backups from the revision `from` on, while an earlier one can stand in.
    pub fn begin_before(&mut self, from: i64) {
        let PlannedState::Index(goal) = self.goal else {
            return;
        };
        let leads_to_goal =
            |it: &Name| it.index <= goal && self.timeline.reach(it.index, goal) == goal;
        let fulls = self.timeline.fulls.iter().map(|it| it.backup.name);
        let bases = Vec::from_iter(fulls.filter(leads_to_goal));
        let before = bases.iter().rfind(|it| it.revision < from);
        if let Some(base) = before.or(bases.first()) {
            let fulls = &mut self.timeline.fulls;
            fulls.retain(|it| it.backup.name.index <= base.index);
        }
    }
}
