//! Selects the files of format 1 that a restore needs.

use super::Files;
use crate::{Backup, RestoreGoal, Timeline, target::last_before};
use sternpost_proto::internal::Increment;

impl RestoreGoal {
    /// Whether a backup was taken at or before this point in time.
    fn includes(self, backup: &Backup) -> bool {
        match self {
            Self::Latest => true,
            Self::Point(_) => false,
            Self::Revision(revision) => backup.name.revision <= revision,
            // The time in the name is rounded down to seconds, so a backup from the same second may
            // have been taken after `time`.
            Self::Time(time) => backup.name.unix_secs() < time.timestamp(),
        }
    }

    /// Returns the newest revision in `increment` that is not after this point in time, if any.
    #[must_use]
    pub(crate) fn last_in(self, increment: &Increment) -> Option<i64> {
        let last = match self {
            Self::Latest => increment.last_revision,
            Self::Point(_) => return None,
            Self::Revision(revision) => revision.min(increment.last_revision),
            Self::Time(time) => {
                let times = increment.times.iter();
                let seen = times.take_while(|seen| seen.unix_millis <= time.timestamp_millis());
                seen.last()?.revision
            }
        };
        (last >= increment.first_revision.min(increment.last_revision)).then_some(last)
    }
}

/// The files that are needed to restore a cluster to a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSet {
    /// The full backup.
    pub full: Backup,
    /// The increments that may follow it, in order.
    pub increments: Vec<Backup>,
}

impl RestoreSet {
    /// Whether files of format 1 are closer to a moment than the timeline's other files.
    pub fn takes_precedence(timeline: &Timeline, moment: RestoreGoal) -> bool {
        match moment {
            RestoreGoal::Latest => timeline.ends_in_format_1(),
            RestoreGoal::Time(time) => last_before(timeline, time.timestamp_millis())
                .is_some_and(|it| it.restore_point().is_none()),
            RestoreGoal::Point(_) | RestoreGoal::Revision(_) => false,
        }
    }

    /// Reasons why the selected files may not lead to the state that the operator expects.
    pub fn warnings(found: &Files, moment: RestoreGoal) -> Vec<String> {
        let mut warnings = Vec::new();
        if !found.fulls.is_sorted_by_key(|it| it.name.revision) {
            warnings.push("the revision went back between backups of format 1, so they have several histories: append the name of a backup to the URL to choose one".to_owned());
        }
        if matches!(moment, RestoreGoal::Time(_)) {
            warnings.push(
                "backups of format 1 don't record gaps: check the time of the restored state"
                    .to_owned(),
            );
        }
        warnings
    }

    /// Selects the needed files from those of one cluster.
    pub fn select(found: &Files, moment: RestoreGoal) -> Option<Self> {
        let full = found.fulls.iter().rfind(|backup| moment.includes(backup))?;
        let is_needed = |backup: &&Backup| {
            let (name, full) = (backup.name, full.name);
            let follows = name.revision > full.revision
                || name.first > full.revision && name.unix_millis >= full.unix_millis;
            follows
                && !matches!(moment, RestoreGoal::Revision(last) if name.first.min(name.revision) > last)
        };
        let mut increments: Vec<Backup> =
            found.increments.iter().filter(is_needed).cloned().collect();
        increments.sort_by_key(|Backup { name, .. }| (name.first, name.unix_millis, name.revision));
        Some(Self {
            full: full.clone(),
            increments,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Name;
    use chrono::DateTime;
    use sternpost_proto::internal::RevisionTime;

    fn backup(cluster: &str, first: i64, revision: i64, unix_secs: i64) -> Backup {
        Backup {
            cluster: cluster.to_owned(),
            name: Name {
                first,
                ..Name::full(revision, unix_secs)
            },
            bytes: 1,
        }
    }

    fn time(unix_millis: i64) -> RestoreGoal {
        RestoreGoal::Time(DateTime::from_timestamp_millis(unix_millis).unwrap())
    }

    #[test]
    fn the_newest_backup_before_the_moment_is_taken() {
        let found = Files {
            fulls: vec![backup("a", 0, 10, 100), backup("a", 0, 30, 300)],
            increments: vec![
                backup("a", 21, 40, 310),
                backup("a", 5, 10, 90),
                backup("a", 11, 20, 200),
            ],
        };
        let revisions = |moment| {
            let needed = RestoreSet::select(&found, moment)?;
            let increments = needed.increments.iter().map(|it| it.name.revision);
            Some((needed.full.name.revision, increments.collect::<Vec<_>>()))
        };
        assert_eq!(revisions(RestoreGoal::Latest), Some((30, vec![40])));
        assert_eq!(
            revisions(RestoreGoal::Revision(29)),
            Some((10, vec![20, 40]))
        );
        assert_eq!(revisions(RestoreGoal::Revision(20)), Some((10, vec![20])));
        assert_eq!(revisions(time(299_999)), Some((10, vec![20, 40])));
        assert_eq!(revisions(RestoreGoal::Revision(9)), None);
    }

    #[test]
    fn an_increment_is_cut_at_the_target_moment() {
        let times = [(5, 1000), (7, 1200), (9, 2000)];
        let increment = Increment {
            first_revision: 5,
            last_revision: 9,
            times: times
                .map(|(revision, unix_millis)| RevisionTime {
                    revision,
                    unix_millis,
                })
                .into(),
            ..Default::default()
        };
        for (moment, last) in [
            (RestoreGoal::Latest, Some(9)),
            (RestoreGoal::Revision(4), None),
            (RestoreGoal::Revision(8), Some(8)),
            (RestoreGoal::Revision(12), Some(9)),
            (time(999), None),
            (time(1999), Some(7)),
            (time(5000), Some(9)),
        ] {
            assert_eq!(moment.last_in(&increment), last, "{moment}");
        }
    }
}
