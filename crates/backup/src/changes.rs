//! Turns the plan for the newest state into one that passes as many past changes as it can.

use crate::{Backup, Name, RestorePlan, target::PlannedState};

impl RestorePlan {
    /// Ends the plan with the archive if only full backups follow it, as after a `backup save` that
    /// the archive hasn't caught up with. The archive must lead to the changes that a running
    /// cluster has, which are those after the revision `compacted`. `shared` tells up to which
    /// revision an increment has that cluster's history.
    pub fn end_with_archive(
        self,
        compacted: i64,
        shared: impl FnOnce(&Backup) -> anyhow::Result<Option<i64>>,
    ) -> anyhow::Result<Self> {
        let timeline = &self.timeline;
        let last = timeline.increments.iter().max_by_key(|it| it.name.index);
        if let (PlannedState::Index(_), Some(newest), Some(last)) =
            (&self.goal, timeline.latest(), last)
            && let end = last.name.index
            && end < newest.index
            && timeline.base_of(end).is_some()
            && shared(last)? >= Some(compacted.min(newest.revision))
        {
            return Ok(Self::at(self.timeline, end));
        }
        Ok(self)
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
