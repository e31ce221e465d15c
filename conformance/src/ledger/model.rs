//! Computes the expected state of the store from the watch events, and finds the operation that
//! created each revision.

use super::action::{Change, Row, Rows};
use super::{Ack, Action, Entry, Outcome};
use crate::history::changes::Changes;
use crate::history::event::change;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use sternpost_proto::mvccpb::Event;

/// A lease with at least this TTL, in seconds, outlives the run. Leases with a shorter TTL are
/// expected to expire.
pub const LONG_TTL: i64 = 10_000;

/// The known state of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    /// The granted TTL in seconds.
    pub ttl: i64,
    /// When the last acknowledged renewal was sent, or when the grant was sent if there was no
    /// renewal.
    pub renewed: Instant,
    /// Whether the lease must still exist. If `false`, it may have expired or been revoked.
    pub must_exist: bool,
}

/// The expected state of the store.
#[derive(Default)]
pub struct Model {
    /// All keys.
    pub rows: Rows,
    /// The leases that may exist.
    pub leases: BTreeMap<i64, Lease>,
    /// The last revision that has been applied.
    pub revision: i64,
}

/// Statistics of a replay.
#[derive(Debug, Default)]
pub struct ReplayStats {
    /// Acknowledged writes found at their revision.
    pub acked: usize,
    /// Operations without a response that were applied.
    pub unknown_done: usize,
    /// Leases whose expiry deleted keys.
    pub expired: usize,
}

/// A revision that no acknowledged write accounts for. `candidates` holds the unanswered operations
/// that may have created it.
struct Orphan<'a> {
    revision: i64,
    changes: &'a Changes,
    candidates: BTreeSet<usize>,
    lease: Option<i64>,
    received_at: Instant,
}

impl Model {
    /// An empty store.
    #[must_use]
    pub fn new() -> Self {
        Self {
            revision: 1,
            ..Self::default()
        }
    }

    /// Removes the leases that no longer exist on the server. Of the other leases, those with a TTL
    /// of at least `LONG_TTL` must exist from now on.
    pub fn settle_leases(&mut self, existing: &BTreeSet<i64>) {
        self.leases.retain(|id, _| existing.contains(id));
        for lease in self.leases.values_mut() {
            lease.must_exist = lease.ttl >= LONG_TTL;
        }
    }

    /// Applies all changes up to revision `to`, and finds the operation that created each revision.
    pub fn replay(
        &mut self,
        entries: &[Entry],
        history: &BTreeMap<i64, (Changes, Instant)>,
        to: i64,
        violations: &mut Vec<String>,
    ) -> ReplayStats {
        let mut found = ReplayStats::default();
        self.begin_leases(entries);
        let by_revision = self.group_acked(entries, to, violations);
        let mut orphans = Vec::new();
        self.check_no_ops(&by_revision, self.revision, entries, violations);
        for revision in self.revision + 1..=to {
            let Some((changes, at)) = history.get(&revision) else {
                violations.push(format!(
                    "revision {revision} is missing from the watch events"
                ));
                return found;
            };
            let made: Vec<Change> = changes.iter().map(change_of).collect();
            match by_revision.get(&(revision, true)).map(Vec::as_slice) {
                Some([number]) => {
                    found.acked += 1;
                    self.check_acked(&entries[*number], revision, &made, violations);
                }
                Some(more) => violations.push(format!(
                    "revision {revision} was acknowledged for several operations: {more:?}"
                )),
                None => orphans.push(Orphan {
                    revision,
                    changes,
                    candidates: self.candidates(entries, &made),
                    lease: self.ended_lease(&made),
                    received_at: *at,
                }),
            }
            for event in changes {
                self.apply_event(event, violations);
            }
            self.revision = revision;
            self.check_no_ops(&by_revision, revision, entries, violations);
        }
        self.end_leases(entries, &mut orphans, &mut found, violations);
        assign(orphans, &mut found, violations);
        found
    }

    /// Groups the acknowledged writes by the revision in their response, and by whether they
    /// created that revision.
    fn group_acked(
        &self,
        entries: &[Entry],
        to: i64,
        violations: &mut Vec<String>,
    ) -> BTreeMap<(i64, bool), Vec<usize>> {
        let mut all: BTreeMap<(i64, bool), Vec<usize>> = BTreeMap::new();
        for (number, entry) in entries.iter().enumerate() {
            let (Action::Write(_), Outcome::Acked(ack)) = (&entry.action, &entry.outcome) else {
                continue;
            };
            if ack.revision > to {
                violations.push(format!(
                    "acknowledged write lost, the store is at revision {to}: {entry:?}"
                ));
            } else if ack.revision < self.revision || (ack.made && ack.revision == self.revision) {
                violations.push(format!("a revision was assigned twice: {entry:?}"));
            } else {
                all.entry((ack.revision, ack.made))
                    .or_default()
                    .push(number);
            }
        }
        all
    }

    /// Checks that a revision contains exactly the changes of the write that was acknowledged for
    /// it.
    fn check_acked(
        &self,
        entry: &Entry,
        revision: i64,
        made: &[Change],
        violations: &mut Vec<String>,
    ) {
        let (Action::Write(write), Outcome::Acked(ack)) = (&entry.action, &entry.outcome) else {
            return;
        };
        let expected = write.changes(&self.rows);
        if expected != made {
            violations.push(format!(
                "revision {revision}: expected {expected:?}, found {made:?}: {entry:?}"
            ));
        }
        self.condition(write.succeeds(&self.rows), *ack, entry, violations);
    }

    fn condition(&self, holds: bool, ack: Ack, entry: &Entry, violations: &mut Vec<String>) {
        if holds != ack.succeeded {
            violations.push(format!(
                "wrong result of a condition, expected {holds}: {entry:?}"
            ));
        }
    }

    /// Checks the writes that were acknowledged at this revision without having changed anything.
    fn check_no_ops(
        &self,
        by_revision: &BTreeMap<(i64, bool), Vec<usize>>,
        revision: i64,
        entries: &[Entry],
        violations: &mut Vec<String>,
    ) {
        for number in by_revision.get(&(revision, false)).into_iter().flatten() {
            let entry = &entries[*number];
            if let (Action::Write(write), Outcome::Acked(ack)) = (&entry.action, &entry.outcome) {
                let changes = write.changes(&self.rows);
                if !changes.is_empty() {
                    violations.push(format!(
                        "no changes acknowledged at {revision}, expected {changes:?}: {entry:?}"
                    ));
                }
                self.condition(write.succeeds(&self.rows), *ack, entry, violations);
            }
        }
    }

    /// The operations without a response that would make exactly these changes to the current
    /// state.
    fn candidates(&self, entries: &[Entry], made: &[Change]) -> BTreeSet<usize> {
        let makes = |entry: &Entry| match (&entry.action, &entry.outcome) {
            (Action::Write(write), Outcome::Unknown) => write.changes(&self.rows) == made,
            (Action::Revoke(id), Outcome::Unknown) => self.ended_lease(made) == Some(*id),
            _ => false,
        };
        let numbers = entries.iter().enumerate();
        numbers
            .filter(|(_, entry)| makes(entry))
            .map(|(number, _)| number)
            .collect()
    }

    /// Returns the lease whose expiry or revocation would explain these changes. The changes must
    /// delete exactly the lease's keys, in key order.
    fn ended_lease(&self, made: &[Change]) -> Option<i64> {
        let lease = self.rows.get(&made.first()?.0)?.lease;
        let its_keys = self.keys_of(lease).into_iter().map(|key| (key, None));
        (lease != 0 && its_keys.eq(made.iter().cloned())).then_some(lease)
    }

    /// The keys attached to a lease.
    #[must_use]
    pub fn keys_of(&self, lease: i64) -> Vec<String> {
        let its = self.rows.iter().filter(|(_, row)| row.lease == lease);
        its.map(|(key, _)| key.clone()).collect()
    }

    /// Applies an event. Its version and creation revision must follow from the earlier events.
    fn apply_event(&mut self, event: &Event, violations: &mut Vec<String>) {
        let kv = event.kv.clone().unwrap_or_default();
        let (key, put) = change_of(event);
        let before = self.rows.remove(&key);
        let Some((value, lease)) = put else {
            if before.is_none() {
                violations.push(format!("delete event for a missing key: {event:?}"));
            }
            return;
        };
        let row = Row {
            value,
            lease,
            created: before.as_ref().map_or(kv.mod_revision, |row| row.created),
            modified: kv.mod_revision,
            version: before.as_ref().map_or(1, |row| row.version + 1),
        };
        if (kv.create_revision, kv.version) != (row.created, row.version) {
            violations.push(format!(
                "wrong version or creation revision: {event:?}, expected {row:?}"
            ));
        }
        self.rows.insert(key, row);
    }

    fn begin_leases(&mut self, entries: &[Entry]) {
        for entry in entries {
            match (&entry.action, &entry.outcome) {
                (Action::Grant(id, ttl), Outcome::Acked(_) | Outcome::Unknown) => {
                    let must_exist = *ttl >= LONG_TTL && entry.outcome != Outcome::Unknown;
                    let lease = Lease {
                        ttl: *ttl,
                        renewed: entry.at,
                        must_exist,
                    };
                    self.leases.insert(*id, lease);
                }
                (Action::KeepAlive(id), Outcome::Acked(_)) => {
                    if let Some(lease) = self.leases.get_mut(id) {
                        lease.renewed = lease.renewed.max(entry.at);
                    }
                }
                _ => {}
            }
        }
    }

    /// Removes revoked and expired leases from the model. Attributes at most one revision to the
    /// end of each lease, and reports a lease that expired before its TTL had passed.
    fn end_leases(
        &mut self,
        entries: &[Entry],
        orphans: &mut Vec<Orphan<'_>>,
        found: &mut ReplayStats,
        violations: &mut Vec<String>,
    ) {
        let mut revoked = BTreeSet::new();
        for entry in entries {
            match (&entry.action, &entry.outcome) {
                (Action::Revoke(id), Outcome::Acked(_)) => {
                    revoked.insert(*id);
                }
                (Action::Revoke(id), Outcome::Unknown) => {
                    if let Some(lease) = self.leases.get_mut(id) {
                        lease.must_exist = false;
                    }
                }
                _ => {}
            }
        }
        // Several revisions may delete exactly the keys of a lease. The lease ended in the last of
        // them, because no key can be attached to a lease that has ended. In the earlier ones, a
        // client deleted the keys.
        let lasts = orphans
            .iter()
            .filter_map(|orphan| Some((orphan.lease?, orphan.revision)));
        let lasts: BTreeMap<i64, i64> = lasts.collect();
        orphans.retain(|orphan| {
            let last = orphan
                .lease
                .filter(|id| lasts.get(id) == Some(&orphan.revision));
            let Some((id, lease)) = last.and_then(|id| Some((id, *self.leases.get(&id)?))) else {
                return true;
            };
            if revoked.contains(&id) {
                self.leases.remove(&id);
                return false;
            }
            if lease.ttl >= LONG_TTL || !orphan.candidates.is_empty() {
                return true;
            }
            let lived = orphan.received_at - lease.renewed;
            if lived < Duration::from_secs(lease.ttl.unsigned_abs()) {
                violations.push(format!(
                    "lease {id} expired early: {lived:?} after its last renewal"
                ));
            }
            found.expired += 1;
            self.leases.remove(&id);
            false
        });
        for id in &revoked {
            self.leases.remove(id);
            // A key that is still attached to a revoked lease should have been deleted with it.
            let left = self.keys_of(*id);
            if !left.is_empty() {
                violations.push(format!(
                    "lease {id} was revoked but still has keys: {left:?}"
                ));
            }
        }
    }
}

/// Matches each revision that is still unexplained with an operation that got no response. Starts
/// with the revisions that only one such operation could have created.
fn assign(mut orphans: Vec<Orphan<'_>>, found: &mut ReplayStats, violations: &mut Vec<String>) {
    for choices in [1, usize::MAX] {
        while let Some(at) = orphans
            .iter()
            .position(|orphan| (1..=choices).contains(&orphan.candidates.len()))
        {
            let orphan = orphans.swap_remove(at);
            let candidate = orphan.candidates.first().copied().expect("there is one");
            for other in &mut orphans {
                other.candidates.remove(&candidate);
            }
            found.unknown_done += 1;
        }
    }
    for orphan in orphans {
        violations.push(format!(
            "no operation explains revision {}: {:?}",
            orphan.revision, orphan.changes
        ));
    }
}

/// The key and, for a put, its value and lease.
fn change_of(event: &Event) -> Change {
    let lease = event.kv.as_ref().map_or(0, |kv| kv.lease);
    let (key, value) = change(event);
    (key, value.map(|value| (value, lease)))
}
