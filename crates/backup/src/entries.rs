//! An increment of format 2 as a checked sequence of log entries.

use crate::{Change, Name};
use anyhow::{anyhow, bail};
use sternpost_proto::internal::{ArchivedRow, EntryChanges, EntryTime, History, Increment};
use sternpost_storage::{StatePoint, terms};

/// The entries of an increment, or some of them.
#[derive(Debug)]
pub struct Entries {
    /// The state before the first entry, and after each entry.
    points: Vec<StatePoint>,
    rows: Vec<ArchivedRow>,
    changes: Vec<EntryChanges>,
    times: Vec<EntryTime>,
    history: Option<History>,
    feature_level: u32,
}

impl Entries {
    /// Checks that an increment is consistent, and is the one that its name announces.
    pub fn new(name: Name, increment: Increment) -> anyhow::Result<Self> {
        Self::checked(name, increment)
            .ok_or_else(|| anyhow!("damaged: its content doesn't match its name"))
    }

    fn checked(name: Name, increment: Increment) -> Option<Self> {
        let (first, digests) = increment.digests.split_first()?;
        let mut point = StatePoint {
            index: name.after,
            revision: name.first - 1,
            digest: *first,
        };
        let mut points = vec![point];
        let jumps = increment
            .changes
            .iter()
            .filter_map(|it| Some((it.index, it.raised_revision?)));
        let mut jumps = jumps.peekable();
        for (digest, creates_revision) in digests.iter().zip(&increment.creates_revision) {
            let index = point.index.checked_add(1)?;
            let revision = match jumps.next_if(|it| it.0 == index) {
                Some((_, raised)) => Some(raised).filter(|it| *it > point.revision)?,
                None => point.revision.checked_add(i64::from(*creates_revision))?,
            };
            point = StatePoint {
                index,
                revision,
                digest: *digest,
            };
            points.push(point);
        }
        let created = points
            .array_windows()
            .filter(|[one, next]| one.revision != next.revision);
        let Increment {
            rows,
            changes,
            entry_times: times,
            history,
            feature_level,
            ..
        } = increment;
        let revisions = rows.chunk_by(|one, next| revision_of(one) == revision_of(next));
        let is_valid = (increment.timeline, increment.after_index) == (name.timeline, name.after)
            && point == name.point()
            && revisions
                .map(|rows| revision_of(&rows[0]))
                .eq(created.map(|[_, next]| next.revision))
            && changes.is_sorted_by_key(|it| it.index)
            && changes
                .iter()
                .all(|it| name.after < it.index && it.index <= name.index)
            && times.is_sorted_by_key(|it| it.index)
            && times.last()?.index == name.index;
        is_valid.then_some(Self {
            points,
            rows,
            changes,
            times,
            history,
            feature_level,
        })
    }

    /// Keeps the entries after the state `from`, up to the index `to`. Fails unless the increment
    /// passes through that state.
    pub fn between(mut self, from: StatePoint, to: u64) -> anyhow::Result<Self> {
        self.points
            .retain(|it| (from.index..=to).contains(&it.index));
        if self.points.first() != Some(&from) {
            bail!("it continues another history");
        }
        let end = self.end();
        self.rows
            .retain(|row| from.revision < revision_of(row) && revision_of(row) <= end.revision);
        self.changes
            .retain(|it| from.index < it.index && it.index <= end.index);
        Ok(self)
    }

    /// The state after the last entry.
    #[must_use]
    pub fn end(&self) -> StatePoint {
        self.points[self.points.len() - 1]
    }

    /// When the cluster had the state after the last entry.
    #[must_use]
    pub fn end_unix_millis(&self) -> i64 {
        self.times[self.times.partition_point(|it| it.index < self.end().index)].unix_millis
    }

    /// What the increment records about the state after the last entry, besides its data.
    #[must_use]
    pub fn context(&self) -> Change {
        Change::Context {
            history: self.history.as_ref().map(|it| terms::as_of(it, self.end())),
            feature_level: self.feature_level,
        }
    }

    /// When the cluster was seen to have each revision.
    #[must_use]
    pub fn revision_times(&self) -> Change {
        let seen = self.times.iter().filter_map(|time| {
            let nth = time.index.checked_sub(self.points[0].index)?;
            Some((self.points.get(nth as usize)?.revision, time.unix_millis))
        });
        Change::Times(seen.collect())
    }

    /// All changes, in the order in which the cluster made them.
    pub fn into_changes(self) -> Vec<Change> {
        let (mut rows, mut all) = (self.rows.into_iter().peekable(), Vec::new());
        for entry in self.changes {
            let revision = self.points[(entry.index - self.points[0].index) as usize].revision;
            while let Some(row) = rows.next_if(|row| revision_of(row) <= revision) {
                all.push(Change::Row(row));
            }
            all.push(Change::Entry(Box::new(entry)));
        }
        all.extend(rows.map(Change::Row));
        all
    }

    pub(crate) fn points(&self) -> &[StatePoint] {
        &self.points
    }

    pub(crate) fn times(&self) -> &[EntryTime] {
        &self.times
    }
}

fn revision_of(row: &ArchivedRow) -> i64 {
    row.key
        .first_chunk()
        .map_or(0, |main| i64::from_be_bytes(*main))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    const START: StatePoint = StatePoint {
        index: 10,
        revision: 4,
        digest: 100,
    };

    /// A put, a change of a lease, and another put.
    fn sample() -> (Name, Increment) {
        let row = |revision: i64| ArchivedRow {
            key: revision.to_be_bytes().to_vec().into(),
            value: "v".into(),
        };
        let increment = Increment {
            timeline: 7,
            after_index: 10,
            digests: vec![100, 101, 102, 103],
            creates_revision: vec![true, false, true],
            rows: vec![row(5), row(6)],
            changes: vec![EntryChanges {
                index: 12,
                ..Default::default()
            }],
            entry_times: vec![EntryTime {
                index: 13,
                unix_millis: 5,
                is_late: false,
            }],
            ..Default::default()
        };
        (
            "Incr-00000005-00000006-7-10-13-103-1-5".parse().unwrap(),
            increment,
        )
    }

    /// `r` for each row, and `e` for the other changes of an entry.
    fn kinds(entries: Entries) -> String {
        let kind = |change| match change {
            Change::Row(_) => 'r',
            _ => 'e',
        };
        entries.into_changes().into_iter().map(kind).collect()
    }

    #[test]
    fn an_increment_continues_only_states_that_it_passes_through() {
        let between = |from, to| {
            let (name, increment) = sample();
            let entries = Entries::new(name, increment)?.between(from, to)?;
            anyhow::Ok(kinds(entries))
        };
        assert_eq!(between(START, 11).unwrap(), "r");
        assert_eq!(between(START, 99).unwrap(), "rer");
        let middle = StatePoint {
            index: 11,
            revision: 5,
            digest: 101,
        };
        assert_eq!(between(middle, 12).unwrap(), "e");
        assert!(
            between(
                StatePoint {
                    digest: 1,
                    ..middle
                },
                12
            )
            .is_err()
        );
    }

    #[test]
    fn no_changed_byte_causes_a_panic_or_loses_a_revision() {
        let (name, increment) = sample();
        let bytes = increment.encode_to_vec();
        for (at, byte) in (0..bytes.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = bytes.clone();
            changed[at] = byte;
            if let Ok(increment) = Increment::decode(&changed[..])
                && let Ok(entries) =
                    Entries::new(name, increment).and_then(|it| it.between(START, 13))
            {
                assert_eq!(entries.end(), name.point());
                assert!(entries.end_unix_millis() >= 0);
                assert_eq!(kinds(entries).matches('r').count(), 2);
            }
        }
    }
}
