//! Decides which backups to delete.

use crate::name::{Backup, Name};
use std::collections::BTreeMap;

/// An upload that is still incomplete after this long is considered interrupted.
pub const UPLOAD_SECS_MAX: i64 = 24 * 3600;

/// How much the clocks of the members may differ.
const CLOCK_SKEW_SECS_MAX: i64 = 3600;

/// A snapshot without a metadata file: an upload that is in progress or was interrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incomplete {
    /// The cluster ID in hexadecimal.
    pub cluster: String,
    /// The name of the backup.
    pub name: Name,
}

/// Returns the backups to delete so that each cluster is left with its `keep` newest backups. Each
/// cluster keeps at least one.
#[must_use]
pub fn expired(backups: &[Backup], keep: usize) -> Vec<Backup> {
    let mut expired = Vec::new();
    for mut own in by_cluster(backups).into_values() {
        own.sort_by_key(|backup| (backup.name.unix_secs, backup.name.revision));
        let count = own.len().saturating_sub(keep.max(1));
        expired.extend(own.into_iter().take(count).cloned());
    }
    expired
}

/// Returns the increments that are no longer needed, because they are older than every backup of
/// their cluster in `kept`.
#[must_use]
pub fn unneeded(increments: &[Backup], kept: &[Backup]) -> Vec<Backup> {
    let oldest: BTreeMap<&str, i64> = by_cluster(kept)
        .into_iter()
        .filter_map(|(cluster, own)| Some((cluster, own.iter().map(|it| it.name.unix_secs).min()?)))
        .collect();
    let is_unneeded = |increment: &&Backup| {
        let oldest = oldest.get(&*increment.cluster);
        oldest.is_some_and(|oldest| increment.name.unix_secs < oldest - CLOCK_SKEW_SECS_MAX)
    };
    increments.iter().filter(is_unneeded).cloned().collect()
}

fn by_cluster(backups: &[Backup]) -> BTreeMap<&str, Vec<&Backup>> {
    let mut clusters: BTreeMap<&str, Vec<&Backup>> = BTreeMap::new();
    for backup in backups {
        clusters.entry(&backup.cluster).or_default().push(backup);
    }
    clusters
}

/// The incomplete backups that are old enough at `now` to be considered interrupted.
#[must_use]
pub fn interrupted(incomplete: &[Incomplete], now: i64) -> Vec<Incomplete> {
    let is_old = |found: &&Incomplete| now - found.name.unix_secs > UPLOAD_SECS_MAX;
    incomplete.iter().filter(is_old).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(cluster: &str, number: i64) -> Backup {
        Backup {
            cluster: cluster.to_owned(),
            name: Name::full(1000 - number, number * 3600),
            bytes: 1,
        }
    }

    #[test]
    fn each_cluster_keeps_its_newest_backups() {
        // A restored cluster may have a lower revision than before, so backups are ordered by time.
        let mut all: Vec<Backup> = (0..300).map(|number| backup("a", number)).collect();
        all.push(backup("b", 0));
        all.reverse();
        let expired = expired(&all, 30);
        assert_eq!(expired.len(), 270);
        assert!(expired.iter().all(|old| old.cluster == "a"));
        assert!(expired.iter().all(|old| old.name.unix_secs < 270 * 3600));
    }

    #[test]
    fn the_last_backup_is_kept() {
        let all = [backup("a", 2), backup("a", 1)];
        assert_eq!(expired(&all, 0), [backup("a", 1)]);
        assert_eq!(expired(&all[..1], 0), []);
    }

    #[test]
    fn increments_older_than_all_kept_backups_are_deleted() {
        let increment = |cluster: &str, hour: i64| {
            let mut it = backup(cluster, hour);
            it.name.first = 1;
            it
        };
        let increments: Vec<Backup> = (0..9).map(|hour| increment("a", hour)).collect();
        let kept = [backup("a", 5), backup("a", 7), backup("b", 0)];
        assert_eq!(unneeded(&increments, &kept), increments[..4]);
        assert_eq!(unneeded(&increments, &kept[2..]), []);
    }

    #[test]
    fn an_upload_in_progress_is_left_alone() {
        let found = [1, 2].map(|day| Incomplete {
            cluster: "a".to_owned(),
            name: backup("a", day * 24).name,
        });
        let now = 2 * 24 * 3600 + 60;
        assert_eq!(interrupted(&found, now), found[..1]);
    }
}
