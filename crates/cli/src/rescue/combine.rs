//! Finds data for the logs whose own store can't take all their entries.
//!
//! Such a log may continue the store of another directory, a snapshot or the backups, and further
//! logs may fill its gaps. Two parts are combined only if they have the same cluster ID, if their
//! terms and indexes fit, and if their content shows no fork.

use super::{
    candidate::{Base, Candidate, Condition, Tail},
    directory::Directory,
};
use std::cmp::Reverse;
use sternpost_raft::{IntactLog, Kinship, Route};
use sternpost_storage::{Fault, LogMark};

/// The state that gets furthest into the log of the directory `head`, if that is further than the
/// directory gets alone. `own` are the directories' own states.
pub fn with_store(all: &[Directory], own: &[Candidate], head: usize) -> Option<Candidate> {
    all[head].unapplied_end()?;
    let cluster_id = all[head].identity().cluster_id;
    let related = own.iter().filter(|it| it.history.cluster_id == cluster_id);
    let stores = related.filter_map(|it| match it.base {
        Base::Store(nth) => Some((Some(nth), all[nth].state?.flushed)),
        _ => None,
    });
    let reached = all[head].state.map(|it| it.applied);
    let mut routes: Vec<_> = stores
        .chain([(None, None)])
        .filter_map(|(store, flushed)| Some((store, flushed, route(all, head, flushed)?)))
        .filter(|it| Some(it.2.end) > reached)
        .collect();
    // The later a store was flushed, the fewer entries are applied in memory.
    routes.sort_by_key(|(_, flushed, route)| Reverse((route.end, *flushed)));
    routes.into_iter().find_map(|(store, _, route)| {
        let combined = combine(all, store, route.logs);
        let name = all[head].path.display();
        let failed = |fault: &Fault| eprintln!("warning: can't apply the log of {name}: {fault}");
        combined.inspect_err(failed).ok()?
    })
}

/// Adds the logs that continue a snapshot or the backups furthest. The restore compares their
/// content.
pub fn add_tail(all: &[Directory], own: &[Candidate], archive: &mut Candidate) {
    let (history, index) = (&archive.history, archive.history.last.index);
    // A forced cluster keeps its ID.
    let has_other_timeline = |nth: usize| {
        let mut states = own.iter().filter(|it| it.is_own_of(nth));
        states.any(|it| !it.history.is_unused && it.history.timeline() != history.timeline())
    };
    let related = (0..all.len()).filter(|nth| {
        index > 0
            && all[*nth].identity().cluster_id == history.cluster_id
            && !has_other_timeline(*nth)
    });
    let after = match history.term {
        Some(term) => Some(LogMark { term, index }),
        // The backups have only committed entries, and don't record their terms.
        None => related
            .clone()
            .find_map(|nth| all[nth].log().committed_at(index)),
    };
    let heads = related.filter(|nth| after.is_some() && all[*nth].unapplied_end().is_some());
    let routes = heads.filter_map(|head| route(all, head, after));
    if let Some((after, Route { end, logs })) = after.zip(routes.max_by_key(|it| it.end)) {
        (archive.logs, archive.tail) = (logs, Some(Tail { after, end }));
    }
}

/// The logs of these directories.
pub fn logs<'a>(all: &'a [Directory], positions: &[usize]) -> Vec<&'a IntactLog> {
    positions.iter().map(|nth| all[*nth].log()).collect()
}

/// Lists these directories for a message.
pub fn log_names(all: &[Directory], positions: &[usize]) -> String {
    let names = positions
        .iter()
        .map(|nth| all[*nth].path.display().to_string());
    format!("the log of {}", Vec::from_iter(names).join(" and of "))
}

/// The way from the entry `after` into the log of `head`, with positions in `all`.
fn route(all: &[Directory], head: usize, after: Option<LogMark>) -> Option<Route> {
    let mut usable = vec![head];
    for (nth, other) in all.iter().enumerate().filter(|it| it.0 != head) {
        let agrees = |it: &usize| all[*it].log().kinship(other.log(), u64::MAX) != Kinship::Forked;
        if other.identity().cluster_id == all[head].identity().cluster_id
            && usable.iter().all(agrees)
        {
            usable.push(nth);
        }
    }
    let Route { end, logs } = IntactLog::route(&logs(all, &usable), after)?;
    let logs = logs.into_iter().map(|nth| usable[nth]).collect();
    Some(Route { end, logs })
}

/// Applies logs to the store of a directory, or to an empty one. `None` if they have forked from it.
fn combine(
    all: &[Directory],
    store: Option<usize>,
    positions: Vec<usize>,
) -> Result<Option<Candidate>, Fault> {
    let mut name = log_names(all, &positions);
    if let Some(store) = store {
        for nth in positions.iter().filter(|nth| **nth != store) {
            if !has_led_to(all[*nth].log(), &all[store])? {
                return Ok(None);
            }
        }
        name = format!("the store of {} with {name}", all[store].path.display());
    }
    let options = store.map(|nth| all[nth].store());
    let state = IntactLog::replay(&logs(all, &positions), options.as_ref())?;
    let (base, owner) = (
        store.map_or(Base::Empty, Base::Store),
        all[positions[0]].identity(),
    );
    Ok(state.map(|state| Candidate {
        logs: positions,
        ..Candidate::of_state(name, base, Condition::Combined, state, owner)
    }))
}

/// Whether a log has the history of a directory's store, as far as that can be told.
fn has_led_to(log: &IntactLog, directory: &Directory) -> Result<bool, Fault> {
    let flushed = directory
        .state
        .and_then(|it| it.flushed)
        .unwrap_or_default();
    match log.kinship(directory.log(), flushed.index) {
        Kinship::Same => Ok(true),
        Kinship::Forked => Ok(false),
        Kinship::Unknown => log.may_have_led_to(&directory.store()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rescue::history::tests::backups;
    use std::path::Path;
    use sternpost_datadir::inventory::Inventory;
    use sternpost_proto::internal::{Blank, LogEntry, LogId, log_entry::Payload};
    use sternpost_raft::{Identity, LogBuilder};
    use sternpost_storage::layout;

    const CLUSTER: u64 = 7;
    /// The last entry in the backups.
    const BACKED_UP: LogMark = LogMark { term: 1, index: 2 };

    /// A directory without a store, whose log has the last entry of the backups, and then entries of
    /// these terms.
    fn log_only(member: &Path, member_id: u64, terms: &[u64]) -> Directory {
        let identity = Identity {
            member_id,
            cluster_id: CLUSTER,
        };
        let before = LogMark { term: 1, index: 1 };
        let mut log = LogBuilder::begin(&layout::log(member, None), identity, before).unwrap();
        let entry = |(index, &term)| LogEntry {
            log_id: Some(LogId { term, index }),
            payload: Some(Payload::Blank(Blank::default())),
        };
        let entries = (BACKED_UP.index..).zip([&BACKED_UP.term].into_iter().chain(terms));
        log.append(entries.map(entry).collect()).unwrap();
        let last_term = terms[terms.len() - 1];
        log.finish(last_term, member_id, Some(BACKED_UP)).unwrap();
        let inventory = Inventory::of(member, None).unwrap();
        Directory::read(member, inventory, None).unwrap().0
    }

    #[test]
    fn of_two_logs_that_continue_the_backups_the_later_term_wins() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut all = [
            log_only(dirs[0].path(), 1, &[1, 1, 1]),
            log_only(dirs[1].path(), 2, &[2]),
        ];
        for later in [1, 0] {
            let (name, base) = ("backups".to_owned(), Base::Backups(0));
            let mut archive = Candidate::new(name, base, Condition::Backups, backups(&[1, 1]));
            archive.history.cluster_id = CLUSTER;
            add_tail(&all, &[], &mut archive);
            let tail = archive.tail.map(|it| (it.after, it.end));
            assert_eq!(tail, Some((BACKED_UP, LogMark { term: 2, index: 3 })));
            assert_eq!(archive.logs, [later]);
            all.reverse();
        }
    }
}
