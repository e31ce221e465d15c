//! The point in time to restore a cluster to, and the files needed for the restore.

use crate::{name::Backup, repository::Listing};
use chrono::{DateTime, SecondsFormat, Utc};
use std::fmt;
use sternpost_proto::internal::Increment;

/// A point in a cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The newest revision that is archived.
    Latest,
    /// A revision.
    Revision(i64),
    /// The newest revision as of a wall-clock time.
    Time(DateTime<Utc>),
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("the newest revision"),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(time) => f.write_str(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
        }
    }
}

impl Moment {
    /// Whether a backup was taken at or before this point in time.
    fn includes(self, backup: &Backup) -> bool {
        match self {
            Self::Latest => true,
            Self::Revision(revision) => backup.name.revision <= revision,
            // The time in the name is rounded down to seconds, so a backup from the same second may
            // have been taken after `time`.
            Self::Time(time) => backup.name.unix_secs < time.timestamp(),
        }
    }

    /// Returns the newest revision in `increment` that is not after this point in time, if any.
    #[must_use]
    pub fn last_in(self, increment: &Increment) -> Option<i64> {
        let last = match self {
            Self::Latest => increment.last_revision,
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
    /// Selects the needed files from a location's listing. If `cluster` is `None`, uses the cluster
    /// that has the newest backup.
    pub fn select(found: &Listing, cluster: Option<&str>, moment: Moment) -> Result<Self, String> {
        let of = |backup: &&Backup| cluster.is_none_or(|cluster| backup.cluster == cluster);
        let Some(newest) = found.complete.iter().rfind(of) else {
            return Err("there is no backup".to_owned());
        };
        let own = |backup: &&Backup| backup.cluster == newest.cluster;
        let mut backups = found.complete.iter().filter(own);
        let Some(full) = backups.rfind(|backup| moment.includes(backup)) else {
            return Err(format!(
                "there is no backup from before {moment}: `backup list` shows them"
            ));
        };
        let follows = |backup: &&Backup| {
            let (name, full) = (backup.name, full.name);
            name.revision > full.revision
                || name.first > full.revision && name.unix_secs >= full.unix_secs
        };
        let increments = found.increments.iter().filter(own).filter(follows);
        let mut increments: Vec<Backup> = increments.cloned().collect();
        increments.sort_by_key(|Backup { name, .. }| (name.first, name.unix_secs, name.revision));
        Ok(Self {
            full: full.clone(),
            increments,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Name;
    use sternpost_proto::internal::RevisionTime;

    fn backup(cluster: &str, first: i64, revision: i64, unix_secs: i64) -> Backup {
        Backup {
            cluster: cluster.to_owned(),
            name: Name {
                first,
                revision,
                unix_secs,
            },
            bytes: 1,
        }
    }

    fn time(unix_millis: i64) -> Moment {
        Moment::Time(DateTime::from_timestamp_millis(unix_millis).unwrap())
    }

    #[test]
    fn the_newest_backup_before_the_moment_is_taken() {
        let found = Listing {
            complete: vec![
                backup("a", 0, 10, 100),
                backup("a", 0, 30, 300),
                backup("b", 0, 5, 400),
            ],
            increments: vec![
                backup("a", 21, 40, 310),
                backup("a", 5, 10, 90),
                backup("a", 11, 20, 200),
            ],
            ..Listing::default()
        };
        let select = |cluster, moment| RestoreSet::select(&found, cluster, moment);
        let revisions = |cluster, moment| {
            let needed: RestoreSet = select(cluster, moment).unwrap();
            let increments = needed.increments.iter().map(|it| it.name.revision);
            (needed.full.name.revision, increments.collect::<Vec<_>>())
        };
        assert_eq!(revisions(None, Moment::Latest), (5, vec![]));
        assert_eq!(revisions(Some("a"), Moment::Latest), (30, vec![40]));
        assert_eq!(
            revisions(Some("a"), Moment::Revision(29)),
            (10, vec![20, 40])
        );
        assert_eq!(revisions(Some("a"), time(299_999)), (10, vec![20, 40]));
        let early = select(Some("a"), Moment::Revision(9)).unwrap_err();
        assert!(early.contains("before revision 9"), "{early}");
        assert!(select(Some("c"), Moment::Latest).is_err());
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
            (Moment::Latest, Some(9)),
            (Moment::Revision(4), None),
            (Moment::Revision(8), Some(8)),
            (Moment::Revision(12), Some(9)),
            (time(999), None),
            (time(1999), Some(7)),
            (time(5000), Some(9)),
        ] {
            assert_eq!(moment.last_in(&increment), last, "{moment}");
        }
    }
}
