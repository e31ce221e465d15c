//! Records when revisions were created, so that a cluster can be restored to a point in time.

use parking_lot::Mutex;
use std::time::SystemTime;
use sternpost_proto::internal::RevisionTime;

/// The maximum number of timestamps waiting to be uploaded. At this limit, every second timestamp
/// is dropped.
const TIMES_MAX: usize = 50_000;

/// The times of the revisions that are not archived yet.
#[derive(Default)]
pub struct Times(Mutex<Vec<RevisionTime>>);

impl Times {
    /// Records the current time as the time at which `revision` was seen.
    pub fn observe(&self, revision: i64) {
        self.add(revision, now_millis());
    }

    /// The age of the oldest revision that is not archived, in seconds.
    pub fn lag_secs(&self) -> i64 {
        let oldest = self.0.lock().first().map(|oldest| oldest.unix_millis);
        oldest.map_or(0, |oldest| (now_millis() - oldest) / 1000)
    }

    fn add(&self, revision: i64, unix_millis: i64) {
        let mut times = self.0.lock();
        if times.last().is_some_and(|last| last.revision >= revision) {
            return;
        }
        if times.len() >= TIMES_MAX {
            let mut number = 0;
            times.retain(|_| {
                number += 1;
                number % 2 == 0
            });
        }
        times.push(RevisionTime {
            revision,
            unix_millis,
        });
    }

    /// Returns the recorded times of the revisions from `first` to `last`. If `last` has no
    /// recorded time, it gets the time of the next recorded revision, or else the current time.
    pub fn between(&self, first: i64, last: i64) -> Vec<RevisionTime> {
        let times = self.0.lock();
        let end = times.partition_point(|time| time.revision <= last);
        let begin = times.partition_point(|time| time.revision < first);
        let mut found = times[begin.min(end)..end].to_vec();
        if found.last().is_none_or(|time| time.revision < last) {
            found.push(RevisionTime {
                revision: last,
                unix_millis: times
                    .get(end)
                    .map_or_else(now_millis, |next| next.unix_millis),
            });
        }
        found
    }

    /// Drops the times of archived revisions.
    pub fn forget(&self, revision: i64) {
        self.0.lock().retain(|time| time.revision > revision);
    }
}

fn now_millis() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.map_or(0, |now| i64::try_from(now.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(times: &[RevisionTime]) -> Vec<(i64, i64)> {
        let pairs = times.iter().map(|time| (time.revision, time.unix_millis));
        pairs.collect()
    }

    #[test]
    fn the_last_revision_of_an_increment_has_a_time() {
        let times = Times::default();
        for (revision, at) in [(5, 100), (5, 300), (8, 500), (9, 700)] {
            times.add(revision, at);
        }
        assert_eq!(pairs(&times.between(1, 8)), [(5, 100), (8, 500)]);
        // Revision 7 was created between the times 300 and 500.
        assert_eq!(pairs(&times.between(6, 7)), [(7, 500)]);
        times.forget(8);
        assert_eq!(pairs(&times.between(1, 9)), [(9, 700)]);
        let future = times.between(10, 12);
        assert!(future.len() == 1 && future[0].unix_millis > 700);
    }

    #[test]
    fn times_take_little_memory_while_the_store_is_unreachable() {
        let times = Times::default();
        for revision in 0..2 * TIMES_MAX as i64 {
            times.add(revision, revision);
        }
        let kept = times.between(0, i64::MAX - 1);
        assert!(kept.len() <= TIMES_MAX + 1);
        assert_eq!(kept[kept.len() - 2].revision, 2 * TIMES_MAX as i64 - 1);
    }
}
