//! Decides whether one copy of a cluster's data has all acknowledged writes of another.
//!
//! The IDs of the terms decide that (docs/adr/0047). Copies without a common ID, such as etcd's, need
//! evidence in their content: a state that both had, and no difference in entries, digests or keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    ops::RangeInclusive,
};
use sternpost_backup::lineage::Branch;
use sternpost_datadir::snapshot::Keyless;
use sternpost_proto::internal as pb;
use sternpost_raft::Fingerprint;
use sternpost_storage::{
    StatePoint,
    terms::{Relation, committed_up_to, compare},
};

/// The changes of this many revisions are compared between two copies.
const COMPARED_REVISIONS: i64 = 1000;

/// The part of a history that a directory, a snapshot or the backups of one timeline hold.
#[derive(Clone, Default)]
pub struct DataCopy {
    pub cluster_id: u64,
    /// The timeline, followed by its ancestors.
    pub lineage: Vec<Branch>,
    /// The term of the last entry; `None` for backups, which have only committed entries.
    pub term: Option<u64>,
    /// The newest state. etcd's snapshots and backups of format 1 know only its revision.
    pub last: StatePoint,
    /// The newest state that is known to be committed.
    pub committed: StatePoint,
    /// The last states, if other members compute the same digests for them.
    pub points: Vec<StatePoint>,
    /// The last log entries of a directory, by index.
    pub entries: BTreeMap<u64, Fingerprint>,
    /// The compact revision.
    pub compacted: i64,
    /// Whether the cluster was founded or restored, and has never served.
    pub is_unused: bool,
    /// The changes in the [`DataCopy::compared_revisions`] of all copies; `None` for backups.
    pub changes: Option<Changes>,
    /// The users, roles and leases; `None` for backups.
    pub keyless: Option<Keyless>,
    /// The terms up to the newest state, as far as they are recorded.
    pub terms: pb::History,
    /// The states in the names of the backups, also of those behind a gap.
    pub named: Vec<StatePoint>,
}

/// The revision and a hash of some rows of the MVCC history.
#[derive(Clone, Default)]
pub struct Changes(BTreeSet<(i64, u64)>);

impl Changes {
    /// Adds a row of etcd's bucket `key`, if it is in the range. Returns whether it is.
    pub fn add(&mut self, revisions: &RangeInclusive<i64>, key: &[u8], value: &[u8]) -> bool {
        let revision = key.first_chunk().copied().map(i64::from_be_bytes);
        let Some(revision) = revision.filter(|it| revisions.contains(it)) else {
            return false;
        };
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((key, value));
        self.0.insert((revision, hash));
        true
    }
}

impl DataCopy {
    /// The ID of the timeline.
    pub fn timeline(&self) -> u64 {
        self.lineage[0].timeline
    }

    /// Sets the cluster ID of a copy without a log. The ID is also the timeline of a cluster that
    /// etcd has founded.
    pub fn set_cluster(&mut self, id: u64) {
        self.cluster_id = id;
        for branch in self.lineage.iter_mut().filter(|it| it.timeline == 0) {
            branch.timeline = id;
        }
    }

    /// The revisions in which a comparison with this copy looks at the changes.
    pub fn compared_revisions(&self) -> [RangeInclusive<i64>; 2] {
        [self.committed, self.last]
            .map(|it| (it.revision - COMPARED_REVISIONS).max(0)..=it.revision)
    }

    /// Whether a recovery from this copy keeps all writes that `other` may have acknowledged.
    pub fn contains(&self, other: &Self) -> bool {
        let is_same_timeline = self.timeline() == other.timeline();
        if std::ptr::eq(self, other)
            || self.has_origin_of(other)
            || other.is_empty() && !self.is_empty()
        {
            return true;
        }
        let own = self.known_terms();
        let found = compare(&own, &other.known_terms());
        match found.relation {
            // Only a leader of the same timeline replaces entries.
            Relation::Contains if found.replaces_tail => {
                is_same_timeline && self.has_committed_of(other)
            }
            Relation::Contains => !self.has_other_changes(other, other.last.revision),
            Relation::IsContained | Relation::Forked => false,
            Relation::Unknown if is_same_timeline => {
                !found.have_parted
                    && self.continues(other)
                    && (self.had_state(other, other.last) || self.had_state(other, other.committed))
            }
            Relation::Unknown => self.branch_from(other.timeline()).is_some_and(|branch| {
                other.last.revision <= branch.parent_revision
                    && !self.lacks_commands_after(branch, other)
                    && !self.has_other_changes(other, other.last.revision)
                    && self.had_state(other, other.last)
            }),
        }
    }

    /// The terms, with the entries that aren't known to be committed as only logged.
    fn known_terms(&self) -> pb::History {
        committed_up_to(&self.terms, self.committed)
    }

    /// Whether no client has ever written to the cluster.
    fn is_empty(&self) -> bool {
        self.last.revision <= 1
            && self.terms.last_keyless_write == 0
            && self.keyless.as_ref().is_none_or(Keyless::is_empty)
    }

    /// Whether `other` has never served, and this copy has the state that it began with.
    fn has_origin_of(&self, other: &Self) -> bool {
        let began = &other.lineage[0];
        let origin = other
            .terms
            .inherited
            .last()
            .filter(|it| it.last == began.parent_index);
        let mut own = self.terms.applied.iter().chain(&self.terms.inherited);
        // The ID of a restored cluster comes from its data.
        let is_same_restore =
            self.cluster_id == other.cluster_id && self.last.revision >= other.last.revision;
        other.is_unused
            && !self.is_unused
            && (is_same_restore
                || origin.is_some_and(|origin| {
                    own.any(|it| it.id == origin.id && it.last >= origin.last)
                }))
    }

    /// Whether the content shows that this copy has had a state of `other`.
    fn had_state(&self, other: &Self, state: StatePoint) -> bool {
        let named = self.named.iter().filter(|it| it.index <= self.last.index);
        let mut points = self.points.iter().chain(named).chain([&self.last]);
        let mut entries = other.entries.range(..=state.index);
        let last_write = entries.rfind(|it| it.1.is_write);
        let has_keyless = || Some(self.keyless.as_ref()?.includes(other.keyless.as_ref()?));
        state.index > 0 && points.any(|it| *it == state)
            || last_write.is_some_and(|(index, it)| self.entries.get(index) == Some(it))
            || self.has_change_at(other, state.revision) && has_keyless() == Some(true)
    }

    /// Whether both copies still have the change that made a revision, and it is the same.
    fn has_change_at(&self, other: &Self, revision: i64) -> bool {
        let (Some(Changes(own)), Some(Changes(theirs))) = (&self.changes, &other.changes) else {
            return false;
        };
        let mut rows = theirs
            .range((revision, 0)..=(revision, u64::MAX))
            .peekable();
        revision == 1 || rows.peek().is_some() && rows.all(|it| own.contains(it))
    }

    /// Whether this copy has the entries that `other`, on the same timeline, knows to be committed.
    pub fn has_committed_of(&self, other: &Self) -> bool {
        let point = other.committed;
        self.last.index >= point.index
            && self.last.revision >= point.revision
            && !self.has_other_entries(other)
            && !self.has_other_digest(other)
            && !self.has_other_changes(other, point.revision)
    }

    /// The number of writes at the end of the log of `other` that a later leader has replaced here.
    pub fn replaced_writes_of(&self, other: &Self) -> usize {
        let is_replaced = |(index, theirs): &(&u64, &Fingerprint)| {
            let own = self.entries.get(index);
            let mut spans = self.terms.applied.iter();
            let span = spans.find(|it| (it.first..=it.last).contains(index));
            let has_other_term = span.is_some_and(|it| it.term != theirs.term);
            let is_missing = **index > self.last.index || has_other_term;
            theirs.is_write && own.map_or(is_missing, |own| own != *theirs)
        };
        if self.timeline() == other.timeline() && self.last.index > 0 {
            other.entries.iter().filter(is_replaced).count()
        } else {
            0
        }
    }

    fn continues(&self, other: &Self) -> bool {
        let (own, theirs) = (self.last, other.last);
        match (self.term, other.term) {
            _ if own.index == 0 || theirs.index == 0 => {
                own.revision >= theirs.revision && !self.has_other_changes(other, theirs.revision)
            }
            _ if self.has_the_only_later_writes(other) => true,
            _ if other.has_the_only_later_writes(self) => false,
            _ if !self.has_committed_of(other) => false,
            // Raft's rule for elections.
            (Some(_), Some(_)) => (self.term, own.index) >= (other.term, theirs.index),
            (_, None) => !self.contradicts(theirs),
            // The backups have replaced entries that were never committed.
            (None, _) if other.contradicts(own) => own.index > other.committed.index,
            (None, _) => own.index >= theirs.index,
        }
    }

    /// Whether only this log has writes after the entries that both logs share. A later term then
    /// counts for nothing: members that have lost writes can still elect a leader.
    fn has_the_only_later_writes(&self, other: &Self) -> bool {
        let theirs = other.entries.iter();
        let common = theirs.skip_while(|(index, _)| !self.entries.contains_key(index));
        let shared = common.take_while(|(index, it)| self.entries.get(index) == Some(it));
        shared.last().is_some_and(|(shared, _)| {
            let has_writes = |it: &Self| it.entries.range(shared + 1..).any(|it| it.1.is_write);
            has_writes(self)
                && !has_writes(other)
                && self.last.revision >= other.last.revision
                && !self.has_other_changes(other, other.last.revision)
        })
    }

    /// Whether this copy had another state at the last entry of `other`, if that is committed.
    /// Earlier digests may be from a takeover, and differ between members.
    fn has_other_digest(&self, other: &Self) -> bool {
        other.points.last() == Some(&other.committed) && self.contradicts(other.committed)
    }

    fn contradicts(&self, point: StatePoint) -> bool {
        self.points
            .iter()
            .any(|it| it.index == point.index && !it.has_state_of(point))
    }

    /// Whether this log differs from `other` in a way that no later leader explains: that replaces
    /// only uncommitted entries, and only those of another term.
    fn has_other_entries(&self, other: &Self) -> bool {
        other.entries.iter().any(|(index, theirs)| {
            let own = self.entries.get(index).filter(|own| *own != theirs);
            own.is_some_and(|own| own.term == theirs.term || *index <= other.committed.index)
        })
    }

    /// Whether `parent` has committed further writes after this history had left it.
    fn lacks_commands_after(&self, branch: &Branch, parent: &Self) -> bool {
        let later = parent.entries.range(..=parent.committed.index).rev();
        branch.parent_index > 0
            && later
                .take_while(|(index, _)| **index > branch.parent_index)
                .any(|(index, it)| it.is_write && self.entries.get(index) != Some(it))
    }

    /// Where this history has left a timeline, if that is an ancestor.
    fn branch_from(&self, timeline: u64) -> Option<&Branch> {
        let branch = self
            .lineage
            .windows(2)
            .find(|it| it[1].timeline == timeline)?;
        Some(&branch[0])
    }

    /// Whether either copy has a change at or shortly before `revision` that the other never made.
    fn has_other_changes(&self, other: &Self, revision: i64) -> bool {
        !self.has_changes_of(other, revision) || !other.has_changes_of(self, revision)
    }

    /// Whether this copy has the last changes up to `revision` that `part` has. The current versions
    /// of keys remain even if `part` has compacted these revisions.
    fn has_changes_of(&self, part: &Self, revision: i64) -> bool {
        let (Some(Changes(whole)), Some(Changes(part))) = (&self.changes, &part.changes) else {
            return true;
        };
        let after = (revision - COMPARED_REVISIONS).max(self.compacted);
        let rows = part.range((after + 1, 0)..);
        rows.take_while(|it| it.0 <= revision)
            .all(|it| whole.contains(it))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use sternpost_backup::lineage;

    /// A log with one write per entry, in these terms.
    pub fn log(terms: &[u32], committed: usize) -> DataCopy {
        let point = |(index, term): (u32, &u32)| StatePoint {
            index: index.into(),
            revision: i64::from(index) + 1,
            digest: *term,
        };
        let points: Vec<_> = (1..).zip(terms).map(point).collect();
        DataCopy {
            lineage: lineage::of(&[], 7),
            term: terms.last().copied().map(u64::from),
            last: points[points.len() - 1],
            committed: points[committed - 1],
            points,
            ..DataCopy::default()
        }
    }

    pub fn backups(terms: &[u32]) -> DataCopy {
        let log = log(terms, terms.len());
        DataCopy {
            term: None,
            points: Vec::new(),
            named: log.points.clone(),
            ..log
        }
    }

    /// A stopped member whose entries change no key: a term, and the ID of a command or 0.
    pub fn stopped(entries: &[(u64, u32)], committed: u64) -> DataCopy {
        let fingerprint = |&(term, checksum): &(u64, u32)| Fingerprint {
            term,
            checksum,
            is_write: checksum > 0,
        };
        let point = |index| StatePoint {
            index,
            revision: 2,
            digest: entries[..index as usize].iter().map(|it| it.1).sum(),
        };
        DataCopy {
            lineage: lineage::of(&[], 7),
            term: entries.last().map(|it| it.0),
            last: point(entries.len() as u64),
            committed: point(committed),
            entries: (1..).zip(entries.iter().map(fingerprint)).collect(),
            ..DataCopy::default()
        }
    }

    fn restored_at(parent_revision: i64) -> DataCopy {
        let mut history = log(&[1; 9], 9);
        history.lineage.insert(
            0,
            Branch {
                timeline: 8,
                parent_revision,
                ..Branch::default()
            },
        );
        history
    }

    #[test]
    fn the_newer_copy_contains_the_older_one() {
        let deposed = || log(&[1, 1, 1, 1], 1);
        for (case, newer, older) in [
            ("a longer log", log(&[1, 1], 1), log(&[1], 1)),
            ("a later term", log(&[1, 2], 1), deposed()),
            ("backups of a later term", backups(&[1, 2]), deposed()),
            ("late backups", deposed(), backups(&[1, 1])),
            ("a late member", backups(&[1, 1]), log(&[1], 1)),
            ("a restore", restored_at(3), log(&[1, 1], 2)),
        ] {
            assert!(newer.contains(&older) && !older.contains(&newer), "{case}");
        }
    }

    #[test]
    fn a_leader_replaces_only_uncommitted_entries_of_other_terms() {
        let older = |committed| stopped(&[(1, 1), (1, 2)], committed);
        let newer = |second| stopped(&[(1, 1), second, (2, 4)], 3);
        let mut purged = newer((1, 3));
        purged.entries.retain(|index, _| *index > 2);
        for (case, newer, older, contains) in [
            ("a late follower", newer((1, 2)), older(2), true),
            ("a deposed leader", newer((2, 3)), older(1), true),
            ("no overlap", purged, older(2), false),
            ("a committed entry", newer((2, 3)), older(2), false),
            ("the same term", newer((1, 3)), older(1), false),
        ] {
            assert_eq!(newer.contains(&older), contains, "{case}");
            assert!(!older.contains(&newer), "{case}");
        }
    }

    #[test]
    fn an_election_without_writes_replaces_no_write() {
        let elected = stopped(&[(1, 1), (2, 0), (3, 0)], 3);
        for committed in [1, 2] {
            let written = stopped(&[(1, 1), (1, 2)], committed);
            assert!(written.contains(&elected) && !elected.contains(&written));
        }
    }

    #[test]
    fn a_snapshot_of_etcd_is_compared_by_its_changes() {
        let with_rows = |mut history: DataCopy, values: &[&str]| {
            history.keyless = Some(Keyless::default());
            let changes = history.changes.insert(Changes::default());
            for (revision, value) in (2_i64..).zip(values) {
                changes.add(&(0..=9), &revision.to_be_bytes(), value.as_bytes());
            }
            history
        };
        let member = with_rows(log(&[1, 1], 2), &["a", "b"]);
        for (value, contains) in [("a", true), ("x", false)] {
            let mut snapshot = with_rows(backups(&[1]), &[value]);
            (snapshot.last.index, snapshot.committed.index) = (0, 0);
            assert_eq!(member.contains(&snapshot), contains, "{value}");
        }
    }

    #[test]
    fn a_new_timeline_lacks_the_later_commands_of_its_parent() {
        let branched = |parent_index| {
            let mut history = stopped(&[(1, 1), (1, 2)], 2);
            let branch = Branch {
                timeline: 8,
                parent_index,
                parent_revision: 2,
                ..Branch::default()
            };
            history.lineage.insert(0, branch);
            history
        };
        for (case, parent_index, second, committed, contains) in [
            ("a later command", 1, 3, 2, false),
            ("a command that may be committed", 1, 3, 1, false),
            ("an election", 1, 0, 2, true),
            ("a command of both", 1, 2, 2, true),
            ("another earlier command", 2, 3, 2, false),
            ("an unknown index", 0, 3, 2, false),
        ] {
            let parent = stopped(&[(1, 1), (1, second)], committed);
            assert_eq!(branched(parent_index).contains(&parent), contains, "{case}");
        }
    }

    #[test]
    fn a_fork_without_revisions_shows_in_the_digests() {
        let (one, mut other) = (log(&[1, 1], 2), log(&[1, 1, 1], 3));
        other.points[1].digest = 9;
        assert!(!one.contains(&other) && !other.contains(&one));
    }

    #[test]
    fn digests_from_before_the_end_of_a_takeover_may_differ() {
        let (older, mut newer) = (log(&[1, 1], 1), log(&[1, 1, 1], 3));
        newer.points[0].digest = 9;
        assert!(newer.contains(&older));
    }

    #[test]
    fn without_a_common_state_nothing_is_contained() {
        let (older, mut purged) = (log(&[1], 1), log(&[1, 1, 1], 3));
        purged.points.drain(..2);
        assert!(!purged.contains(&older));
    }

    #[test]
    fn neither_of_two_histories_contains_the_other() {
        let unrelated = DataCopy {
            lineage: lineage::of(&[], 9),
            ..log(&[1], 1)
        };
        for (case, one, other) in [
            ("reverted", log(&[1, 2], 2), log(&[1, 1, 1], 3)),
            (
                "reverted, with backups",
                backups(&[1, 1]),
                log(&[1, 2, 2], 3),
            ),
            ("restored too early", restored_at(2), log(&[1, 1], 2)),
            ("founded again", unrelated, log(&[1, 1], 2)),
        ] {
            assert!(!one.contains(&other) && !other.contains(&one), "{case}");
        }
    }
}
