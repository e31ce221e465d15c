//! The writes that only a replaced timeline has.

use crate::{Catalog, Name, Repository, Scope, Timeline, lineage::Branch};

/// A replaced timeline with writes that the current ones may lack.
#[derive(Debug)]
pub struct LeftOut<'a> {
    /// The replaced timeline.
    pub timeline: &'a Timeline,
    /// The file with its last restorable state.
    pub last: Name,
    /// Whether only rollbacks lead from it to a current timeline, so that no operator has chosen to
    /// give up its writes.
    pub is_rolled_back: bool,
}

impl Catalog {
    /// The timelines in a scope whose writes a restore of the [current](Self::current) ones leaves out.
    pub async fn left_out(&self, repository: &Repository, scope: &Scope) -> Vec<LeftOut<'_>> {
        let (current, mut found) = (self.current(scope), Vec::new());
        let is_replaced = |it: &&Timeline| current.iter().all(|other| other.id != it.id);
        let all = self.timelines.iter().filter(|it| scope.contains(it));
        for timeline in all.filter(is_replaced) {
            let Some(last) = timeline.last_restorable() else {
                continue;
            };
            let since = current.iter().find_map(|it| it.branches_since(timeline.id));
            // A timeline that is no ancestor shares only the state that it began with.
            let (index, revision) = match since {
                Some([.., branch]) => (branch.parent_index, branch.parent_revision),
                _ => (0, timeline.lineage[0].parent_revision),
            };
            let has_keyless_writes = async || {
                let terms = timeline.history_of(repository, last).await;
                // An unreadable file of a replaced timeline must not prevent a restore.
                terms.map_or(true, |it| it.last_keyless_write > index)
            };
            if last.revision > revision || last.index > index && has_keyless_writes().await {
                let is_rollback = |it: &Branch| it.cause == "diverged";
                found.push(LeftOut {
                    timeline,
                    last,
                    is_rolled_back: since.is_some_and(|all| all.iter().all(is_rollback)),
                });
            }
        }
        found
    }
}

impl Timeline {
    /// The lineage down to the child of the timeline `id`, if that is an ancestor.
    fn branches_since(&self, id: u64) -> Option<&[Branch]> {
        let count = self.lineage.iter().position(|it| it.timeline == id)?;
        Some(&self.lineage[..count])
    }
}
