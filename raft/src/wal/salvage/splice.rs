//! Joins the intact entries of several members' logs into one sequence.
//!
//! For example, a store ends with entry 4. One log has the entries up to 9, but 6 is damaged, and a
//! second log ends with entry 7. The splice takes 5 from the first log, 6 from the second, and 7 to
//! 9 from the first again.
//!
//! Only terms and indexes are compared here. They repeat in another cluster and after a revert, so
//! the caller must pass logs of one history.

use super::{Located, SalvagedLog};
use crate::types::{Entry, LogId};

/// Consecutive entries that continue a store.
pub struct Splice<'a> {
    /// Each entry, with the position of its log.
    entries: Vec<(usize, &'a Located)>,
}

/// An entry that some sequence reaches.
struct Step<'a> {
    log: usize,
    entry: &'a Located,
    /// The position of the step before it; `None` if it follows the store.
    previous: Option<usize>,
}

impl<'a> Splice<'a> {
    /// The longest sequence that leads from a store whose last entry is `applied` to an entry of
    /// the first log. The other logs fill the gaps.
    pub fn find(logs: &[&'a SalvagedLog], applied: Option<LogId>) -> Self {
        let is_committed = |id: LogId| {
            Some(id) == applied || logs.iter().any(|it| it.committed_at(id.index) == Some(id))
        };
        let (mut steps, mut end) = (Vec::<Step<'a>>::new(), None);
        // Deposed leaders leave different entries at one index, so each of them is followed.
        let mut reached = vec![None];
        let mut next = applied.map_or(Some(0), |id| id.index.checked_add(1));
        while let Some(index) = next.filter(|_| !reached.is_empty()) {
            let first = steps.len();
            for (nth, &log) in logs.iter().enumerate() {
                let entry = log.get(index).filter(|_| log.emptied_at < Some(index));
                let is_new =
                    |it: &&Located| steps[first..].iter().all(|step| step.entry.id != it.id);
                let Some(entry) = entry.filter(is_new) else {
                    continue;
                };
                let precedes = |step: &Option<usize>| {
                    match (step.map(|at| steps[at].entry.id).or(applied), entry.follows) {
                        // After a purge, a recovery may have changed the store without an entry.
                        (None, _) => !log.has_purge,
                        (Some(last), Some(follows)) => last == follows,
                        // No lost record has replaced a committed entry.
                        (Some(last), None) if is_committed(last) => entry.id > last,
                        (Some(last), None) => entry.id.leader_id == last.leader_id,
                    }
                };
                if let Some(previous) = reached.iter().copied().find(precedes) {
                    steps.push(Step {
                        log: nth,
                        entry,
                        previous,
                    });
                }
            }
            let goal = logs.first().and_then(|it| it.get(index)).map(|it| it.id);
            end = (first..steps.len())
                .find(|at| Some(steps[*at].entry.id) == goal)
                .or(end);
            reached = (first..steps.len()).map(Some).collect();
            next = index.checked_add(1);
        }
        let backwards = std::iter::successors(end, |at| steps[*at].previous);
        let mut entries = Vec::from_iter(backwards.map(|at| (steps[at].log, steps[at].entry)));
        entries.reverse();
        Self { entries }
    }

    /// The last entry.
    pub fn end(&self) -> Option<LogId> {
        self.entries.last().map(|it| it.1.id)
    }

    /// Whether any entry comes from the log at this position.
    pub fn uses(&self, log: usize) -> bool {
        self.entries.iter().any(|it| it.0 == log)
    }

    /// Reads the entries, up to the first one that has become unreadable.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        self.entries.iter().map_while(|it| it.1.read())
    }
}
