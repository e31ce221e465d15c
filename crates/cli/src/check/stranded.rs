//! Logs with entries after the newest readable data, which their own member's store can't take.
//!
//! Another member's store may take them. That is only suggested, because the log of a second cluster
//! with the same flags looks alike, and would mix two histories.

use super::{directory::Directory, history::History, source::Source};
use sternpost_storage::LogMark;

/// The directories with such a log.
pub fn find<'a>(newest: &History, all: &'a [Directory]) -> Vec<&'a Directory> {
    let index = newest.last.index;
    let is_later = |end: LogMark| match newest.term {
        Some(term) => end > LogMark { term, index },
        None => end.index > index,
    };
    let related = all
        .iter()
        .filter(|it| it.identity().cluster_id == newest.cluster_id);
    related
        .filter(|it| it.unapplied_end().is_some_and(is_later))
        .collect()
}

/// Says how to get at the writes in the log of `owner`. Reads another store again to find that out.
pub fn describe(owner: &Directory, newest: &History, all: &[Source<'_>]) -> String {
    let name = owner.path.display();
    let others = all
        .iter()
        .filter(|it| it.history.timeline() == newest.timeline())
        .filter_map(|it| it.directory)
        .filter(|it| it.path != owner.path && it.inventory.has_store());
    // The later a store was flushed, the fewer entries the log must still have.
    let flushed = |it: &&Directory| Some(it.data().state.as_ref()?.points.first()?.index);
    let pair = others
        .max_by_key(flushed)
        .and_then(|it| Directory::read(&it.path, Some(&owner.inventory.wal)).ok());
    let source = pair.as_ref().and_then(|it| Source::of_directory(it, &[]));
    match source.filter(|it| it.history.contains(newest) && !newest.contains(&it.history)) {
        Some(pair) => format!(
            "The log of {name} has later entries, which take the store of {} to revision {}. Unless a second cluster was bootstrapped with the same flags, continue with `sternpost check {} --restore` instead.\n",
            pair.name, pair.history.last.revision, pair.for_check
        ),
        None => format!(
            "Keep a copy of {name}: its log has later entries, which may be acknowledged writes, but continue none of these stores.\n"
        ),
    }
}
