//! The files of format 1 in a timeline, and their order among the newer files.

use crate::{Backup, Name, Range, Timeline};
use std::fmt;

/// The files of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Files {
    /// The oldest first.
    pub(super) fulls: Vec<Backup>,
    pub(super) increments: Vec<Backup>,
}

impl Files {
    /// Adds a file. Full backups must be added in the order of their times.
    pub fn add(&mut self, file: Backup) {
        if file.name.is_full() {
            self.fulls.push(file)
        } else {
            self.increments.push(file)
        }
    }

    /// The increments that were written before a time.
    pub fn increments_before(&self, unix_secs: i64) -> impl Iterator<Item = &Backup> {
        self.increments
            .iter()
            .filter(move |it| it.name.unix_secs() < unix_secs)
    }

    fn names(&self) -> impl Iterator<Item = Name> {
        self.fulls
            .iter()
            .chain(&self.increments)
            .map(|file| file.name)
    }

    /// The ranges that the files restore, as far as their names show.
    fn ranges(&self) -> Vec<Range> {
        let mut names: Vec<Name> = self.names().collect();
        names.sort_unstable();
        let mut ranges: Vec<Range> = Vec::new();
        for name in names {
            match ranges.last_mut() {
                _ if name.is_full() => ranges.push(Range {
                    first: name,
                    last: name,
                }),
                Some(Range { last, .. })
                    if (name.first - 1..=name.revision).contains(&last.revision) =>
                {
                    *last = name
                }
                _ => {}
            }
        }
        ranges
    }
}

/// A new line for each restorable range.
impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ranges()
            .iter()
            .try_for_each(|range| write!(f, "\n  restorable: {range} (format 1)"))
    }
}

impl Timeline {
    /// The usable full backups of all formats, the oldest state first.
    #[must_use]
    pub fn backups(&self) -> Vec<&Backup> {
        let (mut old, mut all) = (self.legacy.fulls.iter().peekable(), Vec::new());
        for new in self.fulls.iter().map(|it| &it.backup) {
            let precedes = |it: &&Backup| {
                it.name.unix_millis <= new.name.unix_millis || it.name.revision <= new.name.revision
            };
            all.extend(std::iter::from_fn(|| old.next_if(precedes)));
            all.push(new);
        }
        all.extend(old);
        all
    }

    /// The ranges that the files of all formats restore, those of the oldest format first.
    #[must_use]
    pub fn restorable(&self) -> Vec<Range> {
        [self.legacy.ranges(), self.ranges()].concat()
    }

    /// The finished files of all formats, the full backups first.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Backup> {
        let increments = self.legacy.increments.iter().chain(&self.increments);
        self.backups()
            .into_iter()
            .chain(&self.damaged)
            .chain(increments)
    }

    /// The names of the finished files of all formats.
    pub(crate) fn all_names(&self) -> impl Iterator<Item = Name> {
        self.names().chain(self.legacy.names())
    }

    /// The full backup from which the newest state is restored.
    pub(crate) fn newest_base(&self) -> Option<&Backup> {
        if self.ends_in_format_1() {
            self.legacy.fulls.last()
        } else {
            self.fulls.last().map(|it| &it.backup)
        }
    }

    /// Keeps one full backup, and drops the files that can't continue it.
    pub(crate) fn start_at(&mut self, name: Name) {
        self.fulls.retain(|it| it.backup.name == name);
        self.legacy.fulls.retain(|it| it.name == name);
        if name.restore_point().is_none() {
            self.increments.clear();
            self.damaged.clear();
        }
    }

    /// Drops the increments of all formats.
    pub(crate) fn clear_increments(&mut self) {
        self.increments.clear();
        self.legacy.increments.clear();
    }

    /// Whether the newest state is in a file of format 1. A location may have files of both formats.
    pub(super) fn ends_in_format_1(&self) -> bool {
        let ran_until = self.heartbeat_millis().filter(|_| self.has_left_etcd());
        self.names().max().is_none_or(|newest| {
            let old = self.legacy.names();
            let mut old = old.filter(|it| Some(it.unix_millis) > ran_until);
            old.any(|old| old.revision > newest.revision && old.unix_secs() >= newest.unix_secs())
        })
    }
}
