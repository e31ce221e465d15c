//! Keeps in memory what the backup archive needs in addition to the MVCC history: the order of the
//! recent log entries, and their changes to leases, users, roles, limits, alarms and the compact
//! revision.
//!
//! The writer records each entry. The backup thread reads slices, and trims the journal once they
//! are archived. The journal never affects the replicated state.

use crate::{Applied, AuthStore, ReadView, StateChange, cluster::ClusterState};
use prost::Message as _;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use sternpost_proto::{
    internal::{ActiveAlarms, ArchivedLease, ChangedRole, ChangedUser, EntryChanges},
    sternpostpb::LimitRules,
};

/// The most memory that a journal takes, however high its limit is. A third is for the entries, and the
/// rest for their changes. The oldest entries are dropped when either part is full.
const BYTES_MAX: usize = 48 << 20;
const STATE_BYTES: usize = size_of::<(u32, u32)>();
/// The maximum number of compactions whose rows are held back.
const VIEWS_MAX: usize = 256;
/// A slice ends once its changes have this size.
const SLICE_BYTES_MAX: usize = 2 << 20;

/// Identifies the state after a log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatePoint {
    /// The log index of the entry.
    pub index: u64,
    /// The revision after the entry.
    pub revision: i64,
    /// The state digest, which covers all changes up to the entry.
    pub digest: u32,
}

impl StatePoint {
    /// Whether no entry between the two points has changed anything.
    pub fn has_state_of(self, other: Self) -> bool {
        (self.revision, self.digest) == (other.revision, other.digest)
    }
}

/// Consecutive entries of the journal.
#[derive(Debug, Default)]
pub struct JournalSlice {
    /// The state after each entry.
    pub points: Vec<StatePoint>,
    /// The changes of those entries that changed more than keys.
    pub changes: Vec<EntryChanges>,
}

/// The recent entries. Empty unless [`crate::StorageOptions::keeps_journal`] is set, and while
/// etcd members may apply the log.
#[derive(Default)]
pub struct Journal(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// See [`Journal::limit`].
    limit_bytes: Option<usize>,
    /// The state before the first entry.
    base: Option<StatePoint>,
    /// The lower half of the revision, and the digest, after each entry.
    states: VecDeque<(u32, u32)>,
    /// The index and the whole revision of each entry that has jumped, oldest first.
    jumps: Vec<(u64, i64)>,
    changes: VecDeque<EntryChanges>,
    change_bytes: usize,
    /// The users and roles after the last entry.
    auth: Arc<AuthStore>,
    /// Views from just before compactions deleted rows that are not archived, oldest first.
    views: VecDeque<Arc<ReadView>>,
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops all entries, and continues after `base`.
    pub(crate) fn restart(&self, base: Option<StatePoint>, auth: &Arc<AuthStore>) {
        let mut entries = self.lock();
        *entries = Entries {
            limit_bytes: entries.limit_bytes,
            base,
            auth: auth.clone(),
            ..Entries::default()
        };
    }

    /// Adds an entry. `digest` and `cluster` describe the state after it.
    pub(crate) fn record(&self, applied: &Applied, digest: u32, cluster: &ClusterState) {
        let (index, revision) = (applied.mark.index, applied.revision);
        let mut entries = self.lock();
        let count = entries.states.len();
        let Some(base) = entries
            .base
            .filter(|it| it.index + count as u64 + 1 == index)
        else {
            drop(entries);
            return self.restart(
                Some(StatePoint {
                    index,
                    revision,
                    digest,
                }),
                &cluster.auth,
            );
        };
        if entries.is_filled_to(1) {
            entries.trim(base.index + count.div_ceil(16) as u64);
        }
        entries.states.push_back((revision as u32, digest));
        if let Some(changes) = entries.changes_of(applied, cluster) {
            entries.change_bytes += memory(&changes);
            entries.changes.push_back(changes);
        }
    }

    /// Keeps a new view if its compaction is about to delete rows that are not archived.
    pub(crate) fn hold(&self, view: &Arc<ReadView>) {
        let mut entries = self.lock();
        let is_needed = entries
            .base
            .is_some_and(|base| view.compact_revision() > base.revision);
        if is_needed && entries.views.len() < VIEWS_MAX {
            entries.views.push_back(view.clone());
        }
    }

    /// The oldest state that the journal can continue.
    pub fn base(&self) -> Option<StatePoint> {
        self.lock().base
    }

    /// The state after an entry, if the journal knows it.
    pub fn point(&self, index: u64) -> Option<StatePoint> {
        self.lock().point(index)
    }

    /// Returns up to `count` entries that follow the state `after`; `None` if the journal doesn't
    /// continue that state.
    pub fn slice(&self, after: StatePoint, count: u64) -> Option<JournalSlice> {
        let entries = self.lock();
        let base = entries.base?;
        // Entries before the base are known too, if they changed nothing.
        let point = |index| {
            if index < base.index {
                Some(StatePoint { index, ..base })
            } else {
                entries.point(index)
            }
        };
        point(after.index).filter(|own| *own == after)?;
        let (mut last, mut bytes, mut changes) = (after.index + count, 0, Vec::new());
        let first = entries
            .changes
            .partition_point(|it| it.index <= after.index);
        for change in entries.changes.range(first..) {
            if change.index > last {
                break;
            }
            bytes += memory(change);
            changes.push(change.clone());
            if bytes >= SLICE_BYTES_MAX {
                last = change.index;
            }
        }
        let points = (after.index + 1..=last).map_while(point).collect();
        Some(JournalSlice { points, changes })
    }

    /// Drops the entries up to `index`, which are archived.
    pub fn trim(&self, index: u64) {
        self.lock().trim(index);
    }

    /// Whether the entries should be archived now, because they hold back compacted rows or
    /// approach a limit.
    pub fn is_urgent(&self) -> bool {
        let entries = self.lock();
        !entries.views.is_empty() || entries.is_filled_to(8)
    }

    /// Limits the memory. The next entries displace those that no longer fit.
    pub fn limit(&self, bytes: usize) {
        self.lock().limit_bytes = Some(bytes.min(BYTES_MAX));
    }

    /// The memory that the entries take.
    pub fn memory_bytes(&self) -> usize {
        let entries = self.lock();
        entries.states.capacity() * STATE_BYTES + entries.change_bytes
    }

    /// The views that hold back compacted rows, oldest first.
    pub fn held_views(&self) -> Vec<Arc<ReadView>> {
        self.lock().views.iter().cloned().collect()
    }

    /// Gives up the compacted rows, so that their space can be reclaimed.
    pub fn release_views(&self) {
        self.lock().views.clear();
    }
}

impl Entries {
    /// Whether the entries or their changes have reached one part in `parts` of their maximum.
    fn is_filled_to(&self, parts: usize) -> bool {
        let third = self.limit_bytes.unwrap_or(BYTES_MAX) / 3;
        // The queue's capacity is a power of two.
        let states_max = 1 << (third / STATE_BYTES).ilog2();
        self.states.len() >= states_max / parts || self.change_bytes >= 2 * third / parts
    }

    fn point(&self, index: u64) -> Option<StatePoint> {
        let base = self.base?;
        let Some(offset) = index.checked_sub(base.index)?.checked_sub(1) else {
            return Some(base);
        };
        let (lower_half, digest) = *self.states.get(usize::try_from(offset).ok()?)?;
        let jump = self.jumps.iter().rfind(|it| it.0 <= index);
        let earlier = jump.map_or(base.revision, |it| it.1);
        let revision = earlier + i64::from(lower_half.wrapping_sub(earlier as u32));
        Some(StatePoint {
            index,
            revision,
            digest,
        })
    }

    fn trim(&mut self, index: u64) {
        let Some(old) = self.base else { return };
        let Some(base) = self.point(index.min(old.index + self.states.len() as u64)) else {
            return;
        };
        // Keep room for as many entries as there were, but not for an earlier backlog.
        self.states.shrink_to(4 * self.states.len());
        self.changes.shrink_to(4 * self.changes.len());
        self.states.drain(..(base.index - old.index) as usize);
        self.base = Some(base);
        self.jumps.retain(|it| it.0 > base.index);
        while let Some(changes) = self.changes.pop_front_if(|it| it.index <= base.index) {
            self.change_bytes -= memory(&changes);
        }
        self.views
            .retain(|view| view.compact_revision() > base.revision);
    }

    fn changes_of(&mut self, applied: &Applied, cluster: &ClusterState) -> Option<EntryChanges> {
        if applied.changes.is_empty() {
            return None;
        }
        let (mut all, auth) = (EntryChanges::default(), &cluster.auth);
        for change in &applied.changes {
            match *change {
                StateChange::LeaseGranted(lease) | StateChange::LeaseCheckpointed(lease) => {
                    all.leases.push(ArchivedLease {
                        id: lease.id.0,
                        ttl_secs: lease.ttl_secs,
                        remaining_secs: lease.remaining_secs,
                    });
                }
                StateChange::LeaseRevoked(id) => all.ended_leases.push(id.0),
                StateChange::Compacted(revision) => all.compact_revision = Some(revision),
                StateChange::Auth => {
                    let before = std::mem::replace(&mut self.auth, auth.clone());
                    all.auth_status = Some(auth.status);
                    let users = difference(before.users(), auth.users());
                    all.users
                        .extend(users.map(|(name, record)| ChangedUser { name, record }));
                    let roles = difference(before.roles(), auth.roles());
                    all.roles
                        .extend(roles.map(|(name, record)| ChangedRole { name, record }));
                }
                StateChange::Limits => {
                    let rules = cluster.limits.rules().to_vec();
                    all.limits = Some(LimitRules { rules });
                }
                StateChange::Raised(revision) => {
                    self.jumps.push((applied.mark.index, revision));
                    all.raised_revision = Some(revision);
                }
                StateChange::Alarms => {
                    let alarms = cluster.alarms.to_vec();
                    all.alarms = Some(ActiveAlarms { alarms });
                }
                // A restored cluster has new members.
                StateChange::Members | StateChange::LoggedIn(_) => {}
            }
        }
        let index = applied.mark.index;
        (all != EntryChanges::default()).then_some(EntryChanges { index, ..all })
    }
}

/// Estimates the memory that changes take.
fn memory(changes: &EntryChanges) -> usize {
    size_of::<EntryChanges>() + 2 * changes.encoded_len()
}

/// The records that differ between two lists that are sorted by name; `None` for a deleted record.
/// Unchanged records are shared, so their addresses are equal.
fn difference<'a, T: Clone + 'a>(
    before: impl Iterator<Item = (&'a str, &'a T)>,
    after: impl Iterator<Item = (&'a str, &'a T)>,
) -> std::vec::IntoIter<(String, Option<T>)> {
    let (mut before, mut changed) = (before.peekable(), Vec::new());
    for (name, record) in after {
        while let Some((deleted, _)) = before.next_if(|(old, _)| *old < name) {
            changed.push((deleted.to_owned(), None));
        }
        let old = before.next_if(|(old, _)| *old == name);
        if !old.is_some_and(|(_, old)| std::ptr::eq(old, record)) {
            changed.push((name.to_owned(), Some(record.clone())));
        }
    }
    changed.extend(before.map(|(deleted, _)| (deleted.to_owned(), None)));
    changed.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LeaseId, LogMark, Response};

    /// The revisions cross 2^32, of which the journal stores only the lower half.
    fn point(index: u64) -> StatePoint {
        StatePoint {
            index,
            revision: (1 << 32) - 12 + index as i64,
            digest: index as u32,
        }
    }

    fn journal(indexes: impl Iterator<Item = u64>, changes: &[StateChange]) -> Journal {
        fill(Journal::default(), indexes, changes)
    }

    fn fill(
        journal: Journal,
        indexes: impl Iterator<Item = u64>,
        changes: &[StateChange],
    ) -> Journal {
        let cluster = ClusterState::default();
        for index in indexes {
            let applied = Applied {
                mark: LogMark { term: 1, index },
                revision: point(index).revision,
                response: Ok(Response::Empty),
                events: None,
                omitted_events: 0,
                changes: changes.to_vec(),
            };
            journal.record(&applied, point(index).digest, &cluster);
        }
        journal
    }

    #[test]
    fn only_a_known_state_is_continued() {
        let journal = journal(10..=14, &[StateChange::Compacted(3)]);
        let slice = journal.slice(point(11), 2).unwrap();
        assert_eq!(slice.points, [point(12), point(13)]);
        assert!(slice.changes.iter().map(|it| it.index).eq([12, 13]));
        let foreign = StatePoint {
            digest: 0,
            ..point(11)
        };
        for unknown in [point(9), foreign, point(15)] {
            assert!(journal.slice(unknown, 1).is_none(), "{unknown:?}");
        }
        let unchanged = StatePoint {
            index: 9,
            ..point(10)
        };
        assert_eq!(
            journal.slice(unchanged, 2).unwrap().points,
            [point(10), point(11)]
        );
        journal.trim(13);
        assert!(journal.slice(point(12), 1).is_none());
        assert_eq!(journal.slice(point(13), 9).unwrap().points, [point(14)]);
    }

    #[test]
    fn a_jump_keeps_its_whole_revision() {
        let journal = journal(10..=11, &[]);
        let far = 1 << 50;
        for (index, revision, changes) in [
            (12, far, vec![StateChange::Raised(far)]),
            (13, far + 1, vec![]),
        ] {
            let applied = Applied {
                mark: LogMark { term: 1, index },
                revision,
                response: Ok(Response::Empty),
                events: None,
                omitted_events: 0,
                changes,
            };
            journal.record(&applied, 0, &ClusterState::default());
        }
        let revision = |index| journal.point(index).unwrap().revision;
        assert_eq!(
            [11, 12, 13].map(revision),
            [point(11).revision, far, far + 1]
        );
        journal.trim(12);
        assert_eq!([12, 13].map(revision), [far, far + 1]);
    }

    #[test]
    fn memory_is_bounded_while_nothing_is_archived() {
        const ENTRIES_MAX: usize = 2 << 20;
        const CHANGE_BYTES_MAX: usize = 32 << 20;
        let plain = journal(0..ENTRIES_MAX as u64 + 9, &[]);
        assert!(plain.is_urgent() && plain.lock().states.capacity() <= ENTRIES_MAX);
        let leases = journal(0..300_000, &[StateChange::LeaseRevoked(LeaseId(1))]);
        assert!(leases.lock().change_bytes < CHANGE_BYTES_MAX + 1000);
        let slice = leases.slice(leases.base().unwrap(), 300_000).unwrap();
        assert!(slice.points.len() == slice.changes.len() && slice.points.len() < 20_000);
    }

    #[test]
    fn a_lower_limit_holds_and_survives_a_restart() {
        for changes in [&[][..], &[StateChange::LeaseRevoked(LeaseId(1))]] {
            let journal = Journal::default();
            journal.limit(100_000);
            let bytes = fill(journal, 0..50_000, changes).memory_bytes();
            assert!((20_000..100_000).contains(&bytes), "{bytes}");
        }
    }
}
