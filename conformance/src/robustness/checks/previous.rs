//! `prev_kv` is the key as it was at the revision before the event. It may be missing only if that
//! earlier revision was compacted.

use super::super::change_log::ChangeLog;
use super::super::watch::Watch;
use super::compactions::Compactions;
use crate::history::event::{key, revision};
use std::collections::BTreeMap;
use sternpost_proto::mvccpb::KeyValue;

/// Finds events with a wrong or missing `prev_kv`. It checks all watches at once, so that the
/// history is replayed only once.
#[must_use]
pub fn check(
    watches: &[Watch],
    change_log: &ChangeLog,
    compactions: &Compactions<'_>,
) -> Vec<String> {
    let before = all_before(change_log);
    let mut wrong = Vec::new();
    for watch in watches.iter().filter(|watch| watch.options.previous) {
        for response in &watch.responses {
            for event in &response.events {
                let at = revision(event);
                let expected = before.get(&(at, key(event).to_vec()));
                let actual = event.prev_kv.as_ref();
                // A compaction at the event's revision removes the previous version of the key.
                // etcd also omits it while a watch is cancelled or the member stops.
                let may_lack = || watch.is_from_etcd || compactions.may_be(at, response.at);
                let gone = actual.is_none() && may_lack();
                if actual != expected && !gone {
                    let who = &watch.who;
                    wrong.push(format!("{who}: expected prev_kv {expected:?}: {event:?}"));
                }
            }
        }
    }
    wrong
}

/// The previous version of the key for every event, by revision and key.
fn all_before(change_log: &ChangeLog) -> BTreeMap<(i64, Vec<u8>), KeyValue> {
    let mut before = BTreeMap::new();
    change_log.replay_changes(|at, keys, events| {
        let versions = events.iter().filter_map(|event| keys.get(key(event)));
        before.extend(versions.map(|was| ((at, was.key.to_vec()), was.clone())));
    });
    before
}
