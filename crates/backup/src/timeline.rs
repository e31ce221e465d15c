//! The files of one timeline, and the ranges of states that they restore.

use crate::{
    Backup, Description, Heartbeat, Name, RestorePoint, TimelineEnd, format_time, legacy,
    lineage::Branch,
};
use std::fmt;

/// For this long, a cluster that was restored at other addresses may be a trial.
const TRIAL_MILLIS: i64 = 24 * 3600 * 1000;

/// Hosts that mean another machine on each machine.
const LOCAL: [&str; 3] = ["://localhost:", "://127.0.0.1:", "://[::1]:"];

/// A full backup with its metadata.
#[derive(Clone, Debug)]
pub struct Full {
    /// The snapshot.
    pub backup: Backup,
    /// The metadata.
    pub description: Description,
}

impl Full {
    /// Whether the file is encrypted, which makes it a little longer than its metadata says.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.backup.bytes > self.description.bytes
    }
}

/// The files of a timeline.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// The cluster ID in hexadecimal.
    pub cluster: String,
    /// The ID of the timeline.
    pub id: u64,
    /// This timeline, followed by its ancestors.
    pub lineage: Vec<Branch>,
    /// The timelines that this one has replaced; `None` before its first full backup.
    pub supersedes: Option<Vec<TimelineEnd>>,
    /// The usable full backups, sorted by log index.
    pub fulls: Vec<Full>,
    /// The usable increments, sorted by their first entry.
    pub increments: Vec<Backup>,
    /// Files that are known to be unusable. They still show that the cluster had their state.
    pub damaged: Vec<Backup>,
    /// Unfinished uploads.
    pub incomplete: Vec<Backup>,
    /// The last heartbeat of the cluster on this timeline.
    pub heartbeat: Option<Heartbeat>,
    /// Files of format 1. They belong to the timeline whose ID is the cluster ID.
    pub(crate) legacy: legacy::Files,
}

/// Consecutive states that can be restored: from the end of one file to the end of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// A full backup.
    pub first: Name,
    /// The last file.
    pub last: Name,
}

impl Timeline {
    /// The names of all finished files of format 2.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        let fulls = self.fulls.iter().map(|full| &full.backup);
        fulls
            .chain(&self.increments)
            .chain(&self.damaged)
            .map(|file| file.name)
    }

    /// Whether any upload has left data.
    #[must_use]
    pub fn has_data(&self) -> bool {
        self.all_names().next().is_some() || self.incomplete.iter().any(|file| file.bytes > 0)
    }

    /// Whether this is the timeline `id`, or one of its descendants.
    pub(crate) fn descends_from(&self, id: u64) -> bool {
        self.lineage.iter().any(|it| it.timeline == id)
    }

    /// Whether there is no trace of a full backup, so that the timeline restores nothing and its
    /// origin is unknown.
    #[must_use]
    pub fn is_unfinished(&self) -> bool {
        let mut names = self.all_names();
        !names.any(|it| it.is_full()) && self.incomplete.iter().all(|file| file.bytes == 0)
    }

    /// The hosts in `--sternpost-join` of the servers that took these backups.
    pub fn join_hosts(&self) -> impl Iterator<Item = &String> {
        self.fulls.iter().flat_map(|it| &it.description.join_hosts)
    }

    /// Whether a server that joins one of `hosts` took these backups; `None` if that is unknown.
    #[must_use]
    pub fn was_taken_at(&self, hosts: &[String]) -> Option<bool> {
        let named = self.join_hosts().filter(|_| !hosts.is_empty());
        named.map(|host| hosts.contains(host)).max()
    }

    pub(crate) fn end(&self) -> TimelineEnd {
        let times = self.all_names().map(|it| it.unix_millis);
        TimelineEnd {
            timeline: self.id,
            index: self.names().map(|it| it.index).max().unwrap_or(0),
            unix_millis: times.max().unwrap_or(0),
            heartbeat_unix_millis: self.heartbeat_millis(),
        }
    }

    /// Whether `newer` has taken this timeline's place.
    pub(crate) fn is_replaced_by(&self, newer: &Self) -> bool {
        self.has_ended_before(newer) && !newer.may_be_trial_of(self)
    }

    /// A cluster that is down, or writes no heartbeat, is silent during a trial too. So its silence
    /// isn't enough: the other cluster must run where its clients are, or outlast any trial.
    pub(crate) fn may_be_trial_of(&self, older: &Self) -> bool {
        let is_place =
            |url: &&String| url.starts_with("http") && !LOCAL.iter().any(|host| url.contains(host));
        let mut places = self.peer_urls().filter(is_place);
        let is_in_its_place = self.cluster == older.cluster
            || places.any(|url| older.peer_urls().any(|it| it == url))
            || self
                .join_hosts()
                .any(|host| older.join_hosts().any(|it| it == host));
        let since = self.lineage[0].began_unix_millis.max(older.last_millis());
        let is_young = self.last_millis().saturating_sub(since) < TRIAL_MILLIS;
        // A description may lack the URLs.
        self.peer_urls().next().is_some() && !is_in_its_place && is_young
    }

    /// The last sign of life.
    fn last_millis(&self) -> i64 {
        self.end()
            .unix_millis
            .max(self.heartbeat_millis().unwrap_or(0))
    }

    fn peer_urls(&self) -> impl Iterator<Item = &String> {
        self.fulls.iter().flat_map(|it| &it.description.peer_urls)
    }

    /// Whether `newer` has superseded this timeline, and this one hasn't gone on since.
    pub(crate) fn has_ended_before(&self, newer: &Self) -> bool {
        let mut ends = newer.supersedes.iter().flatten();
        let Some(then) = ends.find(|it| it.timeline == self.id) else {
            return false;
        };
        let now = self.end();
        // A description may lack the heartbeat.
        let is_silent = match then.heartbeat_unix_millis {
            Some(then) => now.heartbeat_unix_millis == Some(then),
            None => now.heartbeat_unix_millis <= Some(newer.lineage[0].began_unix_millis),
        };
        is_silent && now.index <= then.index && now.unix_millis <= then.unix_millis
    }

    /// The name of the state at a log index.
    #[must_use]
    pub fn point(&self, index: u64) -> RestorePoint {
        RestorePoint {
            timeline: self.id,
            index,
        }
    }

    /// Stops using a file.
    pub fn mark_damaged(&mut self, file: &Backup) {
        self.fulls.retain(|full| full.backup.name != file.name);
        self.increments.retain(|it| it.name != file.name);
        self.damaged.push(file.clone());
    }

    /// The fewest increments that lead from the index `from` to `to`, or to the first gap.
    #[must_use]
    pub fn chain(&self, mut from: u64, to: u64) -> Vec<&Backup> {
        let (mut rest, mut chain) = (&self.increments[..], Vec::new());
        while from < to {
            let begun;
            (begun, rest) = rest.split_at(rest.partition_point(|it| it.name.after <= from));
            let longest = begun.iter().max_by_key(|it| it.name);
            let Some(next) = longest.filter(|it| it.name.index > from) else {
                break;
            };
            from = next.name.index;
            chain.push(next);
        }
        chain
    }

    /// The index, at most `to`, up to which increments continue the state at `from`.
    #[must_use]
    pub fn reach(&self, from: u64, to: u64) -> u64 {
        self.chain(from, to)
            .last()
            .map_or(from, |last| last.name.index.min(to))
    }

    /// The newest full backup from which the state at `index` can be restored.
    #[must_use]
    pub fn base_of(&self, index: u64) -> Option<&Full> {
        let full = self
            .fulls
            .iter()
            .rfind(|it| it.backup.name.index <= index)?;
        (self.reach(full.backup.name.index, index) == index).then_some(full)
    }

    /// The ranges that the files of format 2 restore, in order. There is a gap between any two.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        for first in self.fulls.iter().map(|full| full.backup.name) {
            let last = || {
                self.chain(first.index, u64::MAX)
                    .last()
                    .map_or(first, |it| it.name)
            };
            match ranges.last_mut() {
                Some(range) if first.index < range.last.index => {}
                Some(range) if first.point().has_state_of(range.last.point()) => {
                    range.last = range.last.max(last());
                }
                _ => ranges.push(Range {
                    first,
                    last: last(),
                }),
            }
        }
        ranges
    }

    /// The file with the newest state that can be restored, in any format.
    #[must_use]
    pub fn last_restorable(&self) -> Option<Name> {
        let ends = self.restorable().into_iter().map(|it| it.last);
        ends.max_by_key(|it| (it.revision, it.index))
    }

    /// The file with the newest state; `None` if that state can't be restored.
    #[must_use]
    pub fn latest(&self) -> Option<Name> {
        let (last, newest) = (self.ranges().pop()?.last, self.names().max()?);
        last.point().has_state_of(newest.point()).then_some(last)
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        let [from, to] = [first, last].map(|it| format_time(it.unix_millis));
        write!(
            f,
            "revisions {} to {}, {from} to {to}",
            first.revision, last.revision
        )
    }
}

/// Describes the origin, the restorable ranges and the gaps, in several lines.
impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "timeline {} of cluster {}", self.id, self.cluster)?;
        if let Some(own) = self
            .lineage
            .first()
            .filter(|own| own.began_unix_millis != 0)
        {
            write!(
                f,
                ", {} at {}",
                own.cause,
                format_time(own.began_unix_millis)
            )?;
        }
        if let [own, parent, ..] = &self.lineage[..] {
            match own.parent_revision {
                0 => write!(f, ", from timeline {}", parent.timeline)?,
                revision => write!(
                    f,
                    ", from revision {revision} of timeline {}",
                    parent.timeline
                )?,
            }
        }
        for file in self.incomplete.iter().filter(|file| file.bytes > 0) {
            write!(f, "\n  unfinished, or its .json file is lost: {file}")?;
        }
        write!(f, "{}", self.legacy)?;
        for (number, range) in self.ranges().iter().enumerate() {
            if number > 0 {
                f.write_str("\n  gap")?;
            }
            write!(
                f,
                "\n  restorable: {range} (ends --at-point {})",
                self.point(range.last.index)
            )?;
        }
        if let Some(newest) = self.names().max().filter(|_| self.latest().is_none()) {
            write!(
                f,
                "\n  gap up to revision {}, {}",
                newest.revision,
                format_time(newest.unix_millis)
            )?;
        }
        self.damaged
            .iter()
            .try_for_each(|file| write!(f, "\n  unusable: {file}"))
    }
}
