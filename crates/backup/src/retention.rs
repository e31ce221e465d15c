//! Decides which files of a timeline to delete.

use crate::{Backup, Reason, Timeline};
use std::time::Duration;

/// An upload that is still incomplete after this long is considered interrupted.
pub const UPLOAD_SECS_MAX: i64 = 24 * 3600;

/// How much the clocks of the members may differ.
const CLOCK_SKEW_SECS_MAX: i64 = 3600;

/// Which backups to keep. A backup stays if either the count or the period needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of full backups; at least one is kept. Repairs don't count.
    pub count: usize,
    /// How far back restores must be possible.
    pub period: Duration,
    /// Whether the backups of `backup save` count, and may be deleted.
    pub includes_manual: bool,
}

impl Retention {
    /// The files to delete at the time `now_secs`: the full backups first.
    pub(crate) fn expired(self, timeline: &Timeline, now_secs: i64) -> Vec<Backup> {
        let fulls = self.ordered_fulls(timeline);
        let counted = fulls
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, (_, counts))| *counts);
        let mut oldest = counted
            .map(|(at, _)| at)
            .nth(self.count.max(1) - 1)
            .unwrap_or(0);
        if !self.period.is_zero() {
            // The period begins in the archive of the last backup before it.
            let begin = now_secs.saturating_sub_unsigned(self.period.as_secs());
            let period = begin..=now_secs + CLOCK_SKEW_SECS_MAX;
            let first = fulls
                .iter()
                .position(|(it, _)| period.contains(&it.name.unix_secs()));
            let earlier = &fulls[..first.unwrap_or(fulls.len())];
            oldest = oldest.min(
                earlier
                    .iter()
                    .rposition(|(it, _)| it.name.unix_secs() < begin)
                    .unwrap_or(0),
            );
        }
        // After a rollback, the backup that was taken last is not the one with the highest index.
        let past = (0..fulls.len())
            .filter(|at| fulls[*at].0.name.unix_secs() <= now_secs + CLOCK_SKEW_SECS_MAX);
        let last_taken = past.max_by_key(|at| fulls[*at].0.name.unix_millis);
        oldest = oldest.min(last_taken.unwrap_or(oldest));
        let base = timeline.newest_base();
        let base = fulls.iter().position(|(it, _)| Some(*it) == base);
        oldest = oldest.min(base.unwrap_or(oldest));
        let (expired, kept) = fulls.split_at(oldest);
        let kept = || kept.iter().map(|(it, _)| it.name);
        let index = kept().find_map(|it| it.restore_point()).map(|it| it.index);
        let archive = timeline.damaged.iter().chain(&timeline.increments);
        let archive = archive.filter(|it| Some(it.name.index) <= index);
        let secs = kept().map(|it| it.unix_secs() - CLOCK_SKEW_SECS_MAX).min();
        expired
            .iter()
            .map(|(it, _)| *it)
            .filter(|it| !timeline.ends_a_history(it))
            .chain(archive)
            .chain(timeline.legacy.increments_before(secs.unwrap_or(i64::MIN)))
            .cloned()
            .collect()
    }

    /// The full backups, oldest first, and whether each counts.
    fn ordered_fulls(self, timeline: &Timeline) -> Vec<(&Backup, bool)> {
        let counts = |backup: &Backup| {
            let full = timeline.fulls.iter().find(|it| it.backup == *backup);
            match full.map(|it| it.description.reason) {
                Some(Reason::Schedule) | None => true,
                Some(Reason::Manual) => self.includes_manual,
                Some(Reason::Repair) => false,
            }
        };
        timeline
            .backups()
            .into_iter()
            .map(|it| (it, counts(it)))
            .collect()
    }
}
